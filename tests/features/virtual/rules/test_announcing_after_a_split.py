"""When two sides of a partition meet, the host that keeps a group announces it after the other has taken it down."""

import pytest
from group_daemons import Daemons
from support.holders import apply
from support.solo import ip
from support.verbs import answer, until

from ringipam.api.leases import Allocate
from ringipam.features.virtual.messages import HandOver
from ringipam.features.virtual.requests import GroupsToKeep
from ringipam.model.plan import Group
from sim.assembly import World
from sim.world.requests import Request

WEB = ip("198.51.100.1")


class Announcing(Daemons):
    """Notes the hosts that have the address when h1 is last told to announce it."""

    repeats = 0
    holders_then: tuple[str, ...] = ()

    def answered(self, request: Request) -> None:
        super().answered(request)
        if request.host == "h1" and isinstance(request.answer, GroupsToKeep) and request.answer.repeats != self.repeats:
            self.repeats = request.answer.repeats
            self.holders_then = tuple(self.up(WEB))


@pytest.mark.parametrize("is_lost", [False, True], ids=["handed over", "the message is lost"])
def test_the_remaining_host_announces_last(is_lost: bool) -> None:
    world = World(hosts=2, address_range="10.0.0.0/24", init="consensus=2", checked=False)
    daemons = Announcing(world)
    daemons.shared.add(WEB)
    answer(world, "h1", Allocate("first", None, 5_000))
    world.run_for(5_000)
    apply(world, "h1", web=Group(("198.51.100.1/24",), prefer="h1", mode="available"))
    until(world, lambda: daemons.up(WEB) == ["h1"], 30_000)
    world.run_for(5_000)

    for _ in range(4):
        world.cut("h1", "h2")
        until(world, lambda: len(daemons.up(WEB)) == 2, 30_000)
        world.run_for(3_000)
        if is_lost:
            world.drop_next(HandOver)
        daemons.holders_then = ()
        world.mend("h1", "h2")
        until(world, lambda: daemons.up(WEB) == ["h1"], 60_000)
        world.run_for(2_000)

        assert daemons.holders_then == ("h1",)
