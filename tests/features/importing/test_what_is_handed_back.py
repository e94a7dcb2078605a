"""`hand-back` learns of addresses that are in use although no host has an ordinary lease of them."""

from types import SimpleNamespace
from unittest.mock import MagicMock

import pytest
from support.former_machines import with_a_machine
from support.holders import leased
from support.two_rings import give_up, two_rings, user_outside
from support.verbs import answer

from ringipam.api.leases import Allocate, LeaseList, Leases
from ringipam.api.views import ShowStatus
from ringipam.errors import NotReadyError
from ringipam.features.importing import handback
from ringipam.features.importing.ground import ShowObstacles
from ringipam.features.machines.requests import RemoveMachine
from ringipam.model.address import address_text, enclosing
from sim.assembly import World


def test_a_removed_machine_may_still_have_its_address() -> None:
    world, address = with_a_machine()
    assert answer(world, "h4", RemoveMachine("m1")) is None
    world.run_for(1_000)

    daemon, warnings, subnet = MagicMock(name="the daemon of h5"), [], enclosing(address, 29)
    daemon.import_obstacles.return_value = answer(world, "h5", ShowObstacles())
    daemon.status.return_value = answer(world, "h5", ShowStatus())
    daemon.plan.return_value = {"plan": {}}
    daemon.perform.return_value = answer(world, "h5", Leases(cluster=True))

    assert handback.addresses(daemon, [("web", subnet)], warnings.append) == {"web": {address: None}}
    assert f"host-local takes {address_text(address)}, which is in use" in warnings[0]


def test_a_user_from_another_ring_is_listed_before_its_range_is_added() -> None:
    world, _ = two_rings()
    lease = user_outside(world)
    give_up(world)

    for verb in Leases(), Leases(cluster=True), Leases(lease.id, cluster=True):
        assert lease.lease in [one.lease for one in answer(world, "h5", verb).leases]


def test_the_list_of_a_host_with_an_old_disk_is_not_taken_for_whole() -> None:
    world = World(checked=False)
    leased(answer(world, "h2", Allocate("first", None, 20_000)))
    earlier = world.hosts["h2"].disk.read()
    leased(answer(world, "h2", Allocate("forgotten", None, 20_000)))
    world.run_for(10_000)
    world.crash("h2")
    world.went_back(world.hosts["h2"], earlier, "its disk was put back")
    world.restart("h2")
    world.run_for(10_000)

    listed = LeaseList.from_json(answer(world, "h1", Leases(cluster=True)).as_json())

    assert answer(world, "h2", Leases(cluster=True)).incomplete == ("h2",)
    with pytest.raises(NotReadyError, match="h2 has lost data"):
        handback._of_cluster(SimpleNamespace(perform=lambda *_, **__: listed), print)
