"""Sets are added and removed with all members, so that no name belongs to two addresses (features/names/changes.py)."""

import pytest
from name_worlds import (
    GOSSIP,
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
    states,
    until_state,
    with_pools,
    with_set,
)
from support.holders import leased
from support.verbs import answer, cut_off, submit, until
from support.worlds import world_of

from ringipam.api.leases import Allocate, Release
from ringipam.core.wire.gossip import CompareRegister, StoreDocuments
from ringipam.core.wire.leases import StoreLasting
from ringipam.errors import InUseError, NotFoundError, NotReadyError
from ringipam.features.names.pattern import parse_pattern
from ringipam.features.names.sets import SETS_MAX, NameSet, read_set
from ringipam.model.address import parse_cidr
from sim.assembly import World

RIVAL = add("rival", "web-0[0-9a-f]{2}", "others")


def documents(world: World) -> list[str]:
    return [name for host in world.hosts.values() for name in host.disk.durable.documents if name.startswith("names/")]


def interrupt(world: World, host: str, verb: object, state: str) -> None:
    """The caller goes away as soon as the host has written the state."""
    request = world.ask(host, verb)
    until_state(world, host, state)
    world.cancel(request)


def test_a_set_is_removed_once_no_name_is_held() -> None:
    world = with_set()
    assert [states(world, host) for host in world.hosts] == [{"web": "active"}] * 3
    assert done(world, "h2", add(pattern="web-[0-9][0-9]{2}"))["state"] == "active"

    for holder in "c", "user:u":
        done(world, "h2", claim("web-007", holder))
        error = refused(world, "h1", remove())
        assert type(error) is InUseError
        assert error.message.startswith(f"{holder} on h2 still holds web-007")
        assert states(world) == {"web": "active"}
        done(world, "h2", Release(holder))

    done(world, "h1", remove())
    assert [states(world, host) for host in world.hosts] == [{}] * 3
    assert type(refused(world, "h1", remove())) is NotFoundError
    done(world, "h3", add(pool="others"))
    assert done(world, "h1", claim("web-007", "c"))["lease"]["address"] == "10.0.0.199"


def test_a_set_that_does_not_fit_is_refused_without_asking_anybody() -> None:
    world = with_set(pools=POOLS | {"routed": {"cidr": "10.9.0.0/28", "unique_by": "routes"}})
    cut_off(world, "h1")

    for verb, cause in [
        (RIVAL, "shares names such as web-000 with the set web"),
        (add("db", "db[0-9]"), "10.0.0.64/26 belongs to the set web"),
        (add(pattern="db[0-9]"), "cannot be changed"),
        (add(pool="others"), "cannot be changed"),
        (add("db", "db[0-9]", "nope"), "there is no pool 'nope'"),
        (add("db", "db", "others"), "issues none of the addresses"),
        (add("db", "db[0-9]", "routed"), "unique by routes"),
    ]:
        assert cause in refused(world, "h1", verb).message
    assert set(documents(world)) == {"names/web"}


def test_the_number_of_sets_is_limited() -> None:
    pools = {f"p{number}": {"cidr": f"10.0.{number}.0/24"} for number in range(1, SETS_MAX + 2)}
    world = with_pools(1, pools, address_range="10.0.0.0/16")
    *allowed, last = (add(name, f"{name}-[0-9]", name) for name in pools)
    for verb in allowed:
        done(world, "h1", verb)

    assert "64 sets already" in refused(world, "h1", last).message
    done(world, "h1", remove("p1"))
    done(world, "h1", last)


def test_two_sides_of_a_partition_add_overlapping_patterns() -> None:
    world = with_pools()
    cut_off(world, "h3")

    assert "no answer from h3" in refused(world, "h1", add()).message
    assert "no answer from h1, h2" in refused(world, "h3", RIVAL).message
    assert documents(world) == []

    world.heal()
    world.run_for(10_000)
    done(world, "h3", RIVAL)
    assert "with the set rival" in refused(world, "h1", add()).message


@pytest.mark.parametrize("is_parted", [False, True])
def test_of_two_overlapping_proposals_at_most_one_becomes_active(is_parted: bool) -> None:
    world = with_pools(2)
    leased(answer(world, "h1", Allocate("old", None, 5_000, pool="others")))
    world.network.slow("h1", "h2", 100)
    world.network.slow("h2", "h1", 100)
    both = begin(world, "h1", add()), begin(world, "h2", RIVAL)
    until_state(world, "h1", "proposed")
    until_state(world, "h2", "proposed", "rival")
    if is_parted:
        cut_off(world, "h2")

    assert all("stays proposed" in end(world, one).message for one in both)
    world.heal()
    world.run_for(20_000)
    assert "`ringipam names remove rival`" in refused(world, "h1", add()).message
    assert "`ringipam names add web 'web-[0-9]{3}' --pool servers`" in refused(world, "h2", lease("x")).message
    assert (states(world), holders(world)) == ({"rival": "proposed", "web": "proposed"}, {})

    done(world, "h1", remove("rival"))  # its pool has a lease, which never had a name
    done(world, "h1", add())
    assert states(world, "h2") == {"web": "active"}


def test_a_host_writes_nothing_while_a_member_has_other_sets() -> None:
    world = with_pools()
    world.network.unsaid = GOSSIP
    interrupt(world, "h2", add(), "proposed")
    world.network.unsaid = {*GOSSIP, StoreDocuments}
    world.run_for(4_000)
    world.network.unsaid = GOSSIP

    assert "not the same on h2" in refused(world, "h1", RIVAL).message
    assert set(documents(world)) == {"names/web"}


def test_a_set_counts_as_used_if_its_activation_has_lost_against_a_removal() -> None:
    fields = "web", parse_pattern("web-[0-9]"), parse_cidr("10.0.0.0/28")
    closed, active = NameSet(*fields, "closed"), NameSet(*fields, "active", True)

    assert read_set("web", [closed.document(), active.document()]) == NameSet(*fields, "closed", True)
    assert read_set("web", [closed.document(), "", "{", '{"pattern": 1}']) == closed


def test_a_name_that_is_leased_while_its_set_is_being_closed_keeps_the_set() -> None:
    world = with_set(copies=0)  # or the claim would wait for its copy until the set is closed on h2, too
    done(world, "h2", claim("web-007", "early"))
    done(world, "h2", Release("early"))
    world.network.slow("h1", "h2", 300)
    world.network.slow("h3", "h2", 300)
    removal = begin(world, "h1", remove())
    until_state(world, "h1", "closed")
    done(world, "h2", claim("web-007", "late"))

    assert "late on h2 still holds web-007" in end(world, removal).message
    assert (states(world, "h3"), holders(world)) == ({"web": "closed"}, {"web-007": "late"})
    assert "which is closed" in refused(world, "h3", RIVAL).message
    assert "the set web is closed" in refused(world, "h3", lease("x")).message
    done(world, "h3", add())
    assert done(world, "h2", lease("late"))["name"] == "web-007"


def test_a_closed_set_is_proposed_again_before_it_is_active() -> None:
    """Another host may be deleting it. Its names would then be free for a new set."""
    world = with_set(2)
    interrupt(world, "h1", remove(), "closed")
    world.run_for(1_000)
    adding = begin(world, "h2", add())
    contents, closed = world.hosts["h2"].peer.shared.contents, world.hosts["h1"].peer.shared.contents["names/web"]
    until(world, lambda: contents["names/web"] != closed, 1_000)
    cut_off(world, "h2")

    assert "the set web is proposed" in refused(world, "h2", lease("x")).message
    assert type(end(world, adding)) is NotReadyError


def test_a_removal_starts_again_if_the_set_has_changed_during_its_question() -> None:
    world = with_set()
    interrupt(world, "h1", remove(), "closed")
    world.run_for(1_000)
    world.network.slow("h3", "h1", 600)
    removal = begin(world, "h1", remove())
    world.run_for(700)

    done(world, "h2", add())
    done(world, "h2", claim("web-007", "c"))

    assert type(end(world, removal)) is InUseError
    assert states(world) == {"web": "active"}


def test_a_removal_sees_the_name_of_a_user_that_its_host_has_not_heard_of() -> None:
    world = with_set(copies=1)
    done(world, "h2", claim("web-007", "early"))
    done(world, "h2", Release("early"))
    world.network.unsaid = {*GOSSIP, CompareRegister}
    cut_off(world, "h1")
    done(world, "h2", claim("web-007", "user:u"))
    world.network.unsaid |= {StoreLasting}
    world.network.mend_all()

    assert "user:u on h2 still holds" in refused(world, "h1", remove()).message
    assert not world.hosts["h1"].peer.register.of("user:u")


def test_a_removal_waits_for_a_member_that_only_another_host_knows() -> None:
    world = with_set()
    newcomer = world.add_host("h4", "observer", ["h2", "h3"])
    world.cut("h4", "h1")
    for other in "h2", "h3":
        world.cut(other, "h1", both=False)
    newcomer.start()
    until(world, lambda: "names/web" in newcomer.peer.shared.contents, 1_000)
    world.network.unsaid = GOSSIP
    cut_off(world, "h4")
    for other in "h2", "h3":
        world.mend(other, "h1")

    assert "h2, h3 cannot tell yet who holds names" in refused(world, "h1", remove()).message
    assert states(world, "h4") == states(world) == {"web": "active"}


@pytest.mark.parametrize(("verb", "state"), [(add(), "proposed"), (remove(), "closed")], ids=["add", "remove"])
def test_a_command_can_be_repeated_after_its_host_has_crashed(verb: object, state: str) -> None:
    world = with_pools() if state == "proposed" else with_set()
    submit(world, "h1", verb)
    until_state(world, "h2", state)
    world.crash("h1")
    assert "no answer from h1" in refused(world, "h2", verb).message

    world.restart("h1")
    world.run_for(5_000)
    done(world, "h1", verb)

    assert states(world, "h3") == ({"web": "active"} if state == "proposed" else {})


def test_a_host_that_knows_no_sets_holds_up_a_new_set() -> None:
    world = world_of()
    apply(world, POOLS)
    world.hosts["h3"].peer.receipts.kinds.clear()

    assert "an earlier release runs on h3 (upgrade it)" in refused(world, "h2", add()).message
    assert documents(world) == []
