"""Creating and removing networks, and what `apply` may do to them."""

import tomllib
from dataclasses import replace

import pytest
from network_worlds import create, plan, ring
from support.holders import leased
from support.verbs import answer, refusal, until

from ringipam.api.cluster import Apply
from ringipam.api.host import LookAround
from ringipam.api.leases import Allocate, AllocateBlock, ClaimAddress
from ringipam.api.views import ShowStatus
from ringipam.core.wire.members import Tunnel
from ringipam.errors import InUseError, OutOfRangeError, RequestError
from ringipam.features.networks.requests import (
    CreateNetwork,
    DeleteNetwork,
    FindFilter,
    ShowNetworks,
    check_network_name,
)
from ringipam.features.routes.requests import TellTunnel
from ringipam.model.address import enclosing, parse_address, parse_cidr
from ringipam.model.lease import ROLE, VIA, gateway_id
from ringipam.model.networks import TAG
from ringipam.model.plan import Plan, read_plan


def test_a_network_is_a_tagged_pool_and_a_table_and_can_be_created_again() -> None:
    world = ring()
    subnet = create(world, "red")

    assert subnet.prefix_len == 20
    assert plan(world, "h3") == {
        "pool": {"red": {"cidr": str(subnet), "hosts": [TAG]}},
        "network": {"red": {"subnets": [str(subnet)]}},
    }
    assert not answer(world, "h2", CreateNetwork("red"))["changed"]
    assert refusal(world, "h2", CreateNetwork("red", size=24), InUseError).details == {"subnets": [str(subnet)]}
    assert refusal(world, "h2", CreateNetwork("blue", subnet=subnet), InUseError).details == {"pools": ["red"]}
    assert leased(answer(world, "h3", Allocate("db", None, 5_000, pool="red"))).at in subnet.range


@pytest.mark.parametrize("block", [None, 28, 22])
def test_a_subnet_with_a_lease_or_in_a_block_is_skipped(block: int | None) -> None:
    first, world = create(ring(), "red", size=26), ring()
    taken = enclosing(first.start, min(block or 26, 26))
    if block is None:
        leased(answer(world, "h3", ClaimAddress("c1", first.start + 9, 16, 5_000)))
    else:
        assert leased(answer(world, "h3", AllocateBlock("b", block, taken, 10_000))).at != first.start or block > 26

    error = refusal(world, "h1", CreateNetwork("red", subnet=first), InUseError, "is not empty")
    assert error.details["holder"]["host"] == "h3"
    assert plan(world) == {}
    assert not create(world, "red", size=26).range.intersect(taken.range)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(6))
def test_hosts_that_create_at_once_agree_on_one_name_and_keep_two_names_apart(seed: int) -> None:
    world = ring(seed)
    # There are four subnets for three names, so two names often start at the same one.
    names = {"h1": "red", "h2": "red", "h3": f"blue{seed}"}
    requests = [world.ask(host, CreateNetwork(name, size=18)) for host, name in names.items()]
    requests.append(world.ask("h2", CreateNetwork(f"green{seed}", size=18)))
    until(world, lambda: not any(request.open for request in requests), 30_000)

    subnets = [request.answer["network"]["subnets"][0] for request in requests]
    assert subnets[0] == subnets[1]
    assert len(set(subnets)) == 3
    shown = plan(world, "h3")
    assert {pool["cidr"] for pool in shown["pool"].values()} == set(subnets)
    assert not answer(world, "h3", ShowStatus())["warnings"]


def test_a_host_without_a_filter_is_left_out_and_a_lost_pool_is_restored() -> None:
    world = ring(without_filter="h3", routes="direct")
    create(world, "red", subnet=parse_cidr("10.32.240.0/20"))
    before = plan(world)

    assert [one["host"] for one in answer(world, "h1", ShowNetworks())["left_out"]] == ["h3"]
    assert "h3 cannot keep networks apart" in " ".join(answer(world, "h2", ShowStatus())["warnings"])
    claim = ClaimAddress("db", parse_address("10.32.240.9"), 20, 2_000)
    for verb in (Allocate("db", None, 2_000, pool="red"), claim):
        refusal(world, "h3", verb, OutOfRangeError, "no working nft at its start: install nftables")

    world.hosts["h3"].peer.shared.change({"pool/red": ""})
    assert "red" not in world.hosts["h3"].peer.planned.plan.pool
    world.run_for(3_000)
    assert plan(world) == before


def written(**changes) -> dict:
    pools = {"red": {"cidr": "10.32.16.0/20", "hosts": [TAG]}}
    return {"pool": pools, "network": {"red": {"subnets": ["10.32.16.0/20"]}}} | changes


@pytest.mark.parametrize(
    ("changes", "why"),
    [
        ({"pool": {}}, "needs a pool"),
        ({"pool": {"red": {"cidr": "10.32.16.0/20"}}}, "needs hosts"),
        ({"pool": {"red": {"cidr": "10.32.16.0/20", "hosts": [TAG, "h3"]}}}, "needs hosts"),
        ({"pool": {"red": {"cidr": "10.32.16.0/20", "hosts": [TAG], "announce": ["arp"]}}}, "has announce"),
        ({"network": {"red": {"subnets": []}}}, "1 to 16 subnets"),
        ({"network": {"red": {"subnet": ["10.32.16.0/20"]}}}, "subnets"),
    ],
)
def test_a_written_network_needs_pools_for_hosts_that_filter(changes: dict, why: str) -> None:
    with pytest.raises(RequestError, match=why):
        read_plan(written(**changes))


def test_apply_may_grow_a_network_but_neither_shrink_nor_remove_it() -> None:
    def sized(cidr: str) -> Apply:
        return Apply(
            read_plan({"pool": {"red": {"cidr": cidr, "hosts": [TAG]}}, "network": {"red": {"subnets": [cidr]}}})
        )

    world = ring()
    assert answer(world, "h1", sized("10.32.16.0/20"))["changes"]

    for verb in sized("10.32.16.0/21"), Apply(Plan()), Apply(read_plan(written(network={}))):
        refusal(world, "h1", verb, RequestError, "open it to all containers")
    assert answer(world, "h1", sized("10.32.0.0/19"))["changes"]


def test_after_a_removal_hosts_release_their_gateways_of_cni() -> None:
    world = ring(checked=False)  # the checkers know only the releases of users
    subnet = create(world, "red")
    leased(answer(world, "h2", Allocate(gateway_id(subnet), subnet, 5_000, "static", {VIA: "cni", ROLE: "gateway"})))
    answer(world, "h2", LookAround((), (), {}, {}))

    assert answer(world, "h1", DeleteNetwork("red"))["changed"]

    assert plan(world, "h2") == {}
    assert not world.hosts["h2"].disk.durable.leases


def test_a_host_that_can_no_longer_filter_says_why_and_which_containers_are_open() -> None:
    world = ring()
    create(world, "red"), create(world, "blue")
    leased(answer(world, "h2", Allocate("db", None, 5_000, pool="red")))
    world.crash("h2")
    world.hosts["h2"].settings = replace(world.hosts["h2"].settings, tags=(), routes="direct")
    world.restart("h2")
    world.run_for(5_000)

    warnings = " ".join(answer(world, "h2", ShowStatus())["warnings"])

    assert "install nftables" in warnings
    assert "containers of red on this host may be open" in warnings


@pytest.mark.parametrize("name", ["Shop", "shop.prod", "bridge", "_a"])
def test_a_name_that_would_not_work_in_dns_or_docker_is_refused(name: str) -> None:
    world = ring()
    pool = f'[pool.shop]\ncidr = "10.32.240.0/20"\nhosts = ["{TAG}"]\n'
    text = f'{pool}[network."{name}"]\nsubnets = ["10.32.240.0/20"]\n'

    with pytest.raises(RequestError):
        check_network_name(name)
    refusal(world, "h1", Apply(read_plan(tomllib.loads(text))), RequestError, "name")


@pytest.mark.long
@pytest.mark.parametrize("seed", range(5))
@pytest.mark.parametrize("host", ["h1", "h3"])
def test_a_network_can_be_created_at_once_after_a_start(seed: int, host: str) -> None:
    """The host that starts does not trust its data yet, so it can neither change the plan nor answer a survey."""
    world = ring(seed)
    world.hosts["h3"].settings = replace(world.hosts["h3"].settings, always_waits=True, copies=2)
    world.hosts["h2"].crash()
    world.hosts["h3"].crash()
    world.hosts["h3"].start()
    world.loop.after(500, world.hosts["h2"].start)
    world.run_for(600)

    assert answer(world, host, CreateNetwork("red"))["changed"]


def test_the_filter_knows_the_private_address_of_a_host_with_tunnels() -> None:
    """Nobody may claim it at a published port. The ring may know the host's daemon only at a public address."""
    world = ring(routes="direct")
    create(world, "red")
    private = parse_address("172.31.5.12")

    answer(world, "h2", TellTunnel(Tunnel(1, 6783, b"h2" * 16, endpoints=(private,))))
    world.run_for(3_000)

    assert private in answer(world, "h1", FindFilter()).underlay


def test_a_misspelt_setting_opens_nothing() -> None:
    wrong = read_plan({"docker": {"network": {"apart": False}}})
    refusal(ring(), "h1", Apply(wrong), RequestError, "no table [docker.network]: did you mean [docker.networks]?")


@pytest.mark.feature("tenants")
def test_a_host_without_a_filter_says_that_tenants_are_open() -> None:
    world = ring(without_filter="h1", routes="direct")
    pools = {"a": {"cidr": "10.32.1.0/24"}, "b": {"cidr": "10.32.2.0/24"}}
    answer(world, "h1", Apply(read_plan({"pool": pools, "tenant": {name: {"pools": [name]} for name in pools}})))

    assert "keeps neither tenants nor Docker networks apart" in str(answer(world, "h1", ShowStatus())["warnings"])
