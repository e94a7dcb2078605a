"""A host with routes but without nft issues no address that it would have to keep apart."""

import pytest
from network_worlds import create, ring
from support.holders import leased
from support.verbs import answer, refusal

from ringipam.api.cluster import Apply
from ringipam.api.leases import Allocate, AllocateBlock, ClaimAddress
from ringipam.core.settings import name_of
from ringipam.errors import OutOfRangeError
from ringipam.features.networks.requests import FindFilter
from ringipam.model.address import parse_address, parse_cidr
from ringipam.model.plan import read_plan

pytestmark = pytest.mark.feature("tenants")

POOLS = {"a": {"cidr": "10.32.1.0/24"}, "b": {"cidr": "10.32.2.0/24"}}
TWO = {"pool": POOLS, "tenant": {"acme": {"pools": ["a"]}, "globex": {"pools": ["b"]}}}
WEB = Allocate("web", None, 10_000, pool="a")


def with_plan(plan, routes="direct"):
    world = ring(without_filter="h1", routes=routes)
    answer(world, "h1", Apply(read_plan(plan)))
    world.run_for(2_000)
    return world


@pytest.mark.parametrize(
    "verb",
    [
        WEB,
        Allocate("web", parse_cidr("10.32.1.0/25"), 10_000),
        AllocateBlock("shop", 26, None, 10_000, pool="a"),
        ClaimAddress("web", parse_address("10.32.1.9"), 24, 10_000),
    ],
    ids=["pool", "subnet", "block", "claim"],
)
def test_it_refuses_the_addresses_of_two_tenants_which_other_hosts_issue(verb):
    world = with_plan(TWO)

    refusal(world, "h1", verb, OutOfRangeError, "no address of the tenant acme")

    assert leased(answer(world, "h2", verb)).at in parse_cidr("10.32.1.0/24").range


def test_it_refuses_the_addresses_of_a_network():
    world = ring(without_filter="h1", routes="export")
    create(world, "red", "h2")

    refusal(world, "h1", Allocate("db", None, 10_000, pool="red"), OutOfRangeError, "install nftables")


def test_it_gives_blocks_to_docker_and_podman_outside_the_tenants():
    assert leased(answer(with_plan(TWO), "h1", AllocateBlock("shop", 24, None, 10_000))).id == "shop"


@pytest.mark.parametrize(
    ("plan", "routes"),
    [
        pytest.param(TWO | {"tenant": {"acme": {"pools": ["a"]}}}, "direct", id="one tenant"),
        pytest.param(TWO | {"all": {"tenants": {"apart": False}}}, "direct", id="open"),
        pytest.param(TWO, "off", id="no routes"),
    ],
)
def test_it_serves_a_tenant_that_it_need_not_keep_apart(plan, routes):
    assert leased(answer(with_plan(plan, routes), "h1", WEB)).at in parse_cidr("10.32.1.0/24").range


def test_the_filters_of_other_hosts_learn_that_it_cannot_seal():
    found = answer(with_plan(TWO), "h2", FindFilter())

    assert list(map(name_of, found.unfiltered)) == ["h1"]
    assert "h1" not in {name_of(host.peer) for host in found.hosts}
