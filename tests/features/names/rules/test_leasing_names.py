"""A name comes and goes with the lease of its address (docs/leased-names.md)."""

import pytest
from name_worlds import (
    POOLS,
    add,
    apply,
    begin,
    claim,
    done,
    end,
    holders,
    lease,
    refused,
    remove,
    with_pools,
    with_set,
)
from support.holders import leased
from support.verbs import answer, cut_off

from ringipam.api.cluster import RemovePeers
from ringipam.api.leases import Allocate, AllocateBlock, Release
from ringipam.api.views import Why
from ringipam.errors import InUseError, NoSpaceError, NotFoundError, OutOfRangeError
from ringipam.features.names.requests import ChooseAddress, NameLease, ShowLeasedNames
from ringipam.model.address import Range, parse_address


@pytest.mark.parametrize("holder", ["user:db7", "db7"])
def test_an_id_keeps_its_name_until_it_is_released(holder: str) -> None:
    world = with_set()

    first = done(world, "h1", lease(holder))
    name, offset = first["name"], int(first["lease"]["address"].rpartition(".")[2]) - 64

    assert (name, first["lease"]["prefix_len"]) == (f"web-{offset:03}", 26)
    assert first["lease"]["class"] == ("user" if ":" in holder else "static")
    assert done(world, "h1", lease(holder)) == done(world, "h1", claim(name, holder)) == first
    taken = refused(world, "h2", claim(name, "user:db8"))
    assert (type(taken), taken.details["holder"]["id"]) == (InUseError, holder)
    assert taken.message.startswith(f"{name} is taken: ")
    assert f"in use by {holder} on h1" in taken.message

    done(world, "h1", Release(holder))
    world.run_for(500)
    assert done(world, "h2", claim(name, "user:db8"))["lease"]["address"] == first["lease"]["address"]
    assert holders(world, "h3") == {name: "user:db8"}


def test_both_sides_of_a_partition_lease_until_they_are_refused() -> None:
    world = with_set(2, "web-[0-1][0-9]")
    done(world, "h1", lease("one"))
    done(world, "h2", lease("two"))
    world.run_for(2_000)  # no grant is under way
    cut_off(world, "h2")
    got: dict[str, list[str]] = {"h1": [], "h2": []}

    for host, names in got.items():
        for number in range(20):
            if not isinstance(found := end(world, begin(world, host, lease(f"{host}-{number}"))), dict):
                break
            names.append(found["name"])
        assert isinstance(found, NoSpaceError)
        assert found.message.startswith("the set web has no free name")

    assert all(got.values())
    assert len({*got["h1"], *got["h2"]}) == len(got["h1"] + got["h2"]) == 16
    world.heal()
    world.run_for(10_000)
    assert list(holders(world)) == [f"web-{number:02}" for number in range(2, 20)]


def test_a_name_survives_the_removal_of_its_host() -> None:
    world = with_set()
    name, local = (done(world, "h3", lease(holder))["name"] for holder in ("user:db7", "local"))
    world.run_for(1_000)
    world.hosts["h3"].wanted = False
    world.crash("h3")
    world.run_for(15_000)

    done(world, "h1", RemovePeers(("h3",), 30_000, off=True))
    world.run_for(500)

    assert holders(world, "h2") == {name: "user:db7", local: "local"}
    assert done(world, "h2", lease("user:db7"))["name"] == name
    assert isinstance(refused(world, "h1", claim(name, "other")), InUseError)
    assert isinstance(refused(world, "h1", claim(local, "other")), InUseError)
    assert done(world, "h2", claim(local, "local"))["name"] == local


def test_every_lease_in_the_pool_has_its_name_but_no_block() -> None:
    world = with_pools()
    before = leased(answer(world, "h2", Allocate("container", None, 5_000, pool="servers")))
    leased(answer(world, "h2", AllocateBlock("block", 30, None, 5_000, pool="servers")))

    done(world, "h1", add())

    name = f"web-{before.at % 64:03}"
    assert holders(world) == {name: "container"}
    assert done(world, "h3", Why(before.at))["name"] == name
    assert "name" not in done(world, "h3", Why(parse_address("10.0.0.200")))
    assert done(world, "h1", ShowLeasedNames(own=True))["names"] == []
    (shown,) = done(world, "h3", ShowLeasedNames("web"))["sets"]
    assert (shown["names"], shown["held"], shown["pool"]) == (61, 1, "servers")


def test_a_request_that_cannot_get_a_name_says_why_and_leases_nothing() -> None:
    world = with_set()
    done(world, "h1", add("db", "db[0-9]", "others"))

    for verb, kind, cause in [
        (lease("x", "nope"), NotFoundError, "there is no set nope"),
        (claim("web-1", "x"), NotFoundError, "no set has the name web-1"),
        (lease("x", "db", "web-007"), NotFoundError, "whose pattern is db[0-9]"),
        (claim("web-064", "x"), OutOfRangeError, "end with web-063"),
        *((claim(f"web-{at:03}", "x"), OutOfRangeError, "never leased") for at in (0, 1, 63)),
    ]:
        error = refused(world, "h2", verb)
        assert (type(error), cause in error.message) == (kind, True), error
    assert holders(world) == {}


def test_an_address_beyond_the_pattern_has_no_name() -> None:
    world = with_set(pattern="web-[0-9]")
    span = Range(parse_address("10.0.0.100"), parse_address("10.0.0.101"))
    leased(answer(world, "h1", Allocate("x", None, 5_000, span=span, pool="servers")))

    assert "`ringipam release x 10.0.0.100`" in refused(world, "h1", lease("x")).message

    done(world, "h1", claim("web-7", "x"))
    assert done(world, "h1", lease("x"))["name"] == "web-7"
    done(world, "h1", Release("x", parse_address("10.0.0.71")))
    done(world, "h2", remove())


def test_a_change_of_the_pool_renames_nothing() -> None:
    world = with_set()
    done(world, "h1", claim("web-007", "user:a"))

    apply(world, {"grown": {"cidr": "10.0.0.0/25"}})
    assert done(world, "h2", lease("user:a"))["name"] == "web-007"
    assert done(world, "h2", claim("web-008", "b"))["lease"]["address"] == "10.0.0.72"
    assert done(world, "h3", lease("c"))["lease"]["prefix_len"] == 25
    assert done(world, "h3", add(pool="grown"))["cidr"] == "10.0.0.64/26"

    apply(world, {"others": POOLS["others"]})
    assert "no pool has 10.0.0.64/26" in refused(world, "h1", lease("d")).message
    assert holders(world)["web-007"] == "user:a"


def test_ipv6_addresses_have_names() -> None:
    world = with_set(address_range="fd00::/48", pools={"servers": {"cidr": "fd00:0:0:1::/64"}})

    assert done(world, "h2", claim("web-255", "user:a"))["lease"]["address"] == "fd00:0:0:1::ff"
    assert int(done(world, "h3", lease("b"))["name"][4:]) in range(1, 1_000)


@pytest.mark.parametrize("is_replaced", [False, True])
def test_no_name_is_told_if_its_set_was_removed_while_the_request_waited(is_replaced: bool) -> None:
    world = with_set()
    choice = done(world, "h2", ChooseAddress("web", "web-007", "late", {}, 5_000))
    done(world, "h1", remove())
    if is_replaced:
        done(world, "h1", add(pool="others"))
        done(world, "h1", claim("web-007", "new"))

    error = refused(world, "h2", NameLease(choice.set, done(world, "h2", choice.verb).lease))

    assert error.message.endswith("late has 10.0.0.71 without a name: `ringipam release late 10.0.0.71` releases it")


@pytest.mark.feature("dns")
def test_dns_follows_the_sets() -> None:
    from ringipam.features.dns.requests import ServeNames

    world = with_pools()
    lookups = done(world, "h1", ServeNames("ringipam.internal")).lookups
    early = [leased(answer(world, "h2", Allocate(one, None, 5_000, pool="servers"))) for one in ("c", "user:u")]
    world.run_for(2_000)

    done(world, "h3", add())
    done(world, "h3", claim("web-007", "late"))
    world.run_for(2_000)
    assert [{*lookups.names(one.at)} - {"c", "u"} for one in early] == [{f"web-{one.at % 64:03}"} for one in early]
    assert lookups.addresses("web-007") == {parse_address("10.0.0.71")}

    done(world, "h3", Release("late"))
    world.run_for(2_000)
    assert lookups.addresses("web-007") == set()


@pytest.mark.feature("page")
def test_the_search_of_the_page_finds_names_on_all_hosts() -> None:
    from ringipam.features.page.requests import Find

    world = with_set()
    for name, holder in ("web-007", "user:a"), ("web-008", "long-id"), ("web-020", "web-008x"):
        done(world, "h2", claim(name, holder))
    world.run_for(1_000)

    found = done(world, "h1", Find("WEB-008"))

    assert [one["id"] for one in found["leases"]] == ["long-id", "web-008x"]
    assert found["names"] == {"10.0.0.72": "web-008", "10.0.0.84": "web-020"}
    assert done(world, "h1", Find("b-00"))["matches"] == 3
