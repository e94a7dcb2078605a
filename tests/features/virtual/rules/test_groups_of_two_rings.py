"""A group takes no address of a user when two rings become one."""

import pytest
from group_daemons import Daemons
from support.two_rings import give_up, two_rings, user_outside
from support.verbs import answer, refusal

from ringipam.api.cluster import Apply
from ringipam.api.views import ShowStatus
from ringipam.errors import InUseError
from ringipam.model.plan import Group, Plan

pytestmark = pytest.mark.long


@pytest.mark.parametrize("others", [0, 64, 200])
def test_a_group_gets_no_address_of_a_brought_user_outside_the_ranges(others: int) -> None:
    world, _ = two_rings()
    daemons = Daemons(world)
    bob = user_outside(world)
    world.run_for(5_000)
    give_up(world)

    groups = {f"a{n}": Group(tuple(f"192.0.{n}.{at}/24" for at in range(1, 9))) for n in range(others // 8)}
    plan = Plan(group=groups | {"web": Group((bob.interface,), prefer="h5")})
    refusals = [refusal(world, host, Apply(plan), InUseError) for host in ("h5", "h1")]
    world.run_for(30_000)

    assert [type(one) for one in refusals] == [InUseError, InUseError]
    assert daemons.up(bob.at) == []
    assert isinstance(answer(world, "h5", Apply(Plan(group=groups))), dict), "the other addresses are free"


def test_apply_names_the_hosts_that_could_not_say_who_has_a_new_address_outside_the_ranges() -> None:
    world, _ = two_rings()
    outside, inside = (Plan(group={"web": Group((address,))}) for address in ("10.9.0.1/28", "10.0.0.20/27"))
    assert "did not answer" not in str(answer(world, "h1", Apply(outside, dry_run=True)))

    world.crash("h3")

    assert "h3 did not answer" in str(answer(world, "h1", Apply(outside, dry_run=True)))
    assert "did not answer" not in str(answer(world, "h1", Apply(inside, dry_run=True))), "such a group gets a lease"


def test_status_names_a_brought_user_outside_the_ranges_whose_address_a_group_has_already() -> None:
    world, _ = two_rings()
    bob = user_outside(world)
    answer(world, "h1", Apply(Plan(group={"web": Group((bob.interface,))})))
    world.run_for(5_000)

    give_up(world)

    assert f"{bob.address} of user:bob is also an address of the group web" in str(answer(world, "h4", ShowStatus()))
