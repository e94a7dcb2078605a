"""A conflict between a spare address and a group ends if an operator does what the commands say."""

import pytest
from group_daemons import Daemons
from support.holders import apply, in_doubt
from support.two_rings import give_up, two_rings
from support.verbs import answer, refusal

from ringipam.api.cluster import Apply, Leave, Resolve
from ringipam.api.leases import Release
from ringipam.api.views import ShowConflicts
from ringipam.core.holders.kinds.virtual import UNUSED_MS
from ringipam.errors import NotFoundError, RequestError
from ringipam.features.spares.requests import UseSpare
from ringipam.features.virtual.leases import CHECK_MS
from ringipam.model.address import address_text
from ringipam.model.plan import Group, Plan, Pool
from sim.features.spares.daemon import Interfaces

pytestmark = [pytest.mark.long, pytest.mark.feature("spares")]


class Services(Interfaces):
    def lost(self, name, addresses):
        """A service keeps its address while its host changes the ring."""


def in_conflict():
    """A service on h4 uses a spare address that the group web has in the ring that stays."""
    world, _ = two_rings()
    groups, spares = Daemons(world), Services(world, world.stream("strangers"))
    spares.strangers.clear()
    answer(
        world, "h4", Apply(Plan(pool={"public": Pool("10.0.0.16/28", announce=("arp",), standby=1, test="10.0.0.1")}))
    )
    world.run_for(5_000)
    [address] = spares.on["h4"]
    answer(world, "h4", UseSpare(address, True))
    refusal(world, "h4", Leave(5_000), RequestError, "`ringipam use ADDRESS --off`")
    apply(world, "h1", web=Group((f"{address_text(address)}/27",), prefer="h1"))
    world.run_for(10_000)
    give_up(world)
    assert address_text(address) in in_doubt(world, "h4")
    return world, groups, spares, address


def resolve_everywhere(world, address):
    world.run_for(UNUSED_MS + 2 * CHECK_MS)
    for host in ("h4", *world.hosts):
        answer(world, host, Resolve(address, address + 1, take=True), may_fail=NotFoundError)
        answer(world, host, Resolve(address, address + 1), may_fail=NotFoundError)
    world.run_for(30_000)
    assert not any(address_text(address) in in_doubt(world, host) for host in world.hosts)


def test_the_commands_say_how_to_end_both_leases():
    world, _, _, address = in_conflict()

    refusal(world, "h4", Resolve(address, address + 1), RequestError, "first do what `ringipam conflicts` says")
    said = str(answer(world, "h4", ShowConflicts()))
    assert f"take {address_text(address)} out of the group web" in said
    assert "`ringipam use ADDRESS --off`" in said
    refusal(world, "h4", Release("spare:public:1"), RequestError, "`ringipam use ADDRESS --off`")


def test_the_group_keeps_the_address_once_the_spare_one_is_unused():
    world, groups, spares, address = in_conflict()

    answer(world, "h4", UseSpare(address, False))
    resolve_everywhere(world, address)

    assert address not in spares.on["h4"]
    assert groups.up(address) == ["h1"]


def test_the_service_keeps_the_address_once_it_is_out_of_the_group():
    world, groups, spares, address = in_conflict()

    apply(world, "h1", web=Group(("192.0.2.1/24",)))
    resolve_everywhere(world, address)

    assert address in spares.on["h4"]
    assert groups.up(address) == []
