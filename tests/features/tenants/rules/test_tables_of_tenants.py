"""No pool serves two tenants, or a tenant and everybody else."""

import pytest
from support.verbs import answer, refusal, warnings
from support.worlds import world_of
from token_worlds import POOLS, apply, caller, plan, storing

from ringipam.api.cluster import Apply, ShowPlan
from ringipam.errors import RequestError
from ringipam.model.plan import read_plan


@pytest.mark.parametrize(
    ("content", "text"),
    [
        (plan(acme=[]), "tenant acme: pools names 1 to 16 pools, not 0"),
        (plan(acme=[f"p{number}" for number in range(17)]), "pools names 1 to 16 pools, not 17"),
        (plan(acme=["aa"]), "there is no pool 'aa': did you mean `a`?"),
        (plan(**{"ac/me": ["a"]}), "the name of a .tenant. table has"),
        (plan(**{f"t{number}": ["a"] for number in range(4_097)}), "at most 4096 are allowed"),
        ({"pool": POOLS, "tenant": {"acme": {"pool": ["a"]}}}, "did you mean `pools`?"),
    ],
)
def test_a_wrong_table_is_refused(content, text):
    with pytest.raises(RequestError, match=text):
        read_plan(content)


@pytest.mark.parametrize(
    ("content", "text"),
    [
        (plan(acme=["a"], globex=["b", "a"]), "the pool a belongs to the tenant globex too"),
        (plan({"all": {"cidr": "10.0.0.0/24"}}, acme=["all"]), "the pool all is a whole range"),
        (plan({"far": {"cidr": "10.9.0.0/24", "unique_by": "routes"}}, acme=["far"]), "is unique by routes"),
    ],
)
def test_apply_refuses_a_pool_that_others_use_too(content, text):
    world = world_of(1)

    error = refusal(world, "h1", Apply(read_plan(content)), RequestError, text)

    assert error.details == {"keys": ["tenant", "acme"]}
    assert answer(world, "h1", ShowPlan())["plan"] == {}


@pytest.mark.parametrize(
    ("here", "there", "reason"),
    [
        (
            plan(acme=["a", "c"], globex=["b"]),
            plan(acme=["a"], globex=["b", "c"]),
            "the tenant acme cannot use the pool c, which belongs to the tenant globex too",
        ),
        (
            plan(POOLS | {"d": {"cidr": "10.0.0.192/27"}}, acme=["a", "d"], globex=["b"]),
            plan(POOLS | {"e": {"cidr": "10.0.0.192/28"}}, acme=["a"], globex=["b", "e"]),
            "the tenant acme cannot use the pool d, which overlaps the pool e",
        ),
    ],
)
def test_addresses_that_two_operators_give_to_two_tenants_serve_neither(here, there, reason):
    world = world_of(2)
    apply(world, plan(acme=["a"], globex=["b"]))
    answer(world, "h1", storing(1, tenant="acme"))
    answer(world, "h1", storing(2, tenant="globex"))
    world.run_for(2_000)

    world.cut("h1", "h2")
    apply(world, here, "h1")
    apply(world, there, "h2")
    world.heal()
    world.run_for(40_000)

    for host in "h1", "h2":
        assert [list(caller(world, host, number).scope.pools) for number in (1, 2)] == [["a"], ["b"]]
        assert reason in warnings(world, host)


def test_the_token_of_a_tenant_that_an_earlier_release_has_deleted_stays_confined():
    world = world_of(1)
    apply(world, plan(acme=["a"]))
    answer(world, "h1", storing(tenant="acme"))

    world.hosts["h1"].peer.shared.change({"tenant/acme": ""})

    assert caller(world, "h1").scope.pools == {}
