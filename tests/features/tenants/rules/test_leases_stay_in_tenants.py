"""`apply` takes no lease out of a tenant, as its container would reach all other tenants."""

import pytest
from support.verbs import answer, cut_off, refusal
from support.worlds import world_of
from token_worlds import POOLS, apply, plan

from ringipam.api.cluster import Apply, ShowPlan
from ringipam.api.leases import Allocate, AllocateBlock, Release
from ringipam.errors import InUseError, NotReadyError
from ringipam.model.address import parse_cidr
from ringipam.model.plan import read_plan

OPEN = {"all": {"tenants": {"apart": False}}}
WEB = Allocate("acme/web", parse_cidr("10.0.0.80/28"), 5_000)


@pytest.fixture
def world():
    world = world_of(3)
    apply(world, plan(acme=["a"], globex=["b"]))
    world.run_for(2_000)
    return world


def tenants(world):
    return {name: table["pools"] for name, table in answer(world, "h1", ShowPlan())["plan"].get("tenant", {}).items()}


@pytest.mark.parametrize("dry_run", [False, True])
@pytest.mark.parametrize(
    "content",
    [
        pytest.param({}, id="empty"),
        pytest.param(plan(globex=["b"]), id="deleted"),
        pytest.param(plan(acme=["c"], globex=["b"]), id="another pool"),
        pytest.param(plan(acme=["c"], globex=["b", "a"]), id="another tenant"),
        pytest.param(plan(POOLS | {"a": {"cidr": "10.0.0.64/28"}}, acme=["a"], globex=["b"]), id="shrunk"),
    ],
)
def test_a_plan_that_takes_a_lease_of_another_host_out_of_its_tenant_is_refused(world, content, dry_run):
    answer(world, "h2", WEB)

    change = Apply(read_plan(content), dry_run=dry_run)
    refusal(world, "h1", change, InUseError, "of acme/web on h2 out of the tenant acme")

    assert tenants(world) == {"acme": ["a"], "globex": ["b"]}


def test_a_block_counts_as_its_containers_have_no_leases(world):
    answer(world, "h2", AllocateBlock("podman", 29, None, 10_000, pool="b"))

    refusal(world, "h1", Apply(read_plan({})), InUseError, "out of the tenant globex")


def test_a_tenant_is_deleted_once_its_leases_are_released(world):
    answer(world, "h2", WEB)
    answer(world, "h2", Release(WEB.id))

    apply(world, plan(globex=["b"]))

    assert tenants(world) == {"globex": ["b"]}


def test_a_pool_with_leases_gets_another_name_and_loses_its_empty_part(world):
    answer(world, "h2", WEB)

    apply(world, plan({"new": {"cidr": "10.0.0.80/28"}, "b": POOLS["b"]}, acme=["new"], globex=["b"]))

    assert tenants(world)["acme"] == ["new"]


def test_a_silent_host_that_owns_a_part_of_the_pool_may_have_containers_there(world):
    answer(world, "h2", WEB)
    cut_off(world, "h2")

    error = refusal(world, "h1", Apply(read_plan(plan(globex=["b"]))), NotReadyError, "out of the tenant acme")

    assert error.details == {"hosts": ["h2"]}


def test_a_silent_host_stops_no_plan_that_takes_nothing_from_a_tenant(world):
    cut_off(world, "h2")

    apply(world, plan(acme=["a", "c"], globex=["b"]))

    assert tenants(world)["acme"] == ["a", "c"]


def test_leases_leave_a_tenant_that_is_open_already(world):
    answer(world, "h2", WEB)
    refusal(world, "h1", Apply(read_plan(plan(globex=["b"]) | OPEN)), InUseError)
    apply(world, plan(acme=["a"], globex=["b"]) | OPEN)

    apply(world, plan(globex=["b"]))

    assert tenants(world) == {"globex": ["b"]}


def test_a_pool_that_two_operators_have_given_to_two_tenants_stays_with_one(world):
    answer(world, "h2", WEB)
    world.hosts["h1"].peer.shared.change({"tenant/globex": '{"pools":["b","a"]}'})

    apply(world, plan(acme=["a"], globex=["b"]))

    assert tenants(world) == {"acme": ["a"], "globex": ["b"]}
