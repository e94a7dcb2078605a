"""Machines keep their addresses if a host misses a change of a pool or of a DHCP server."""

import pytest
from support.holders import lease_for
from support.verbs import answer, cut_off, refusal
from support.worlds import SOON_MS

from ringipam.api.cluster import Apply
from ringipam.api.leases import Release
from ringipam.core.wire.gossip import Members
from ringipam.errors import NotReadyError
from ringipam.features.machines.requests import AddressMachine, PutMachine
from ringipam.model.address import parse_cidr
from ringipam.model.plan import Plan, Pool
from sim.features.machines import daemon as dhcp

MAC = "02:00:5e:10:00:01"


@pytest.mark.parametrize("cidr", ["10.0.0.0/28", "10.0.0.0/30"])
def test_machines_are_still_served_when_their_pool_is_resized_while_a_host_is_down(cidr: str) -> None:
    servers = dhcp.begin(1)
    servers.networks = dict.fromkeys(servers.networks, (parse_cidr("10.0.0.0/24"),))
    world = servers.world
    world.run_for(20_000)
    answer(world, "h1", PutMachine("m1", MAC))
    lease = lease_for(world, "h1", AddressMachine("m1", dhcp.POOL, 8_000))
    world.crash("h4")  # it has no DHCP server
    world.run_for(15_000)

    answer(
        world,
        "h1",
        Apply(Plan(pool={dhcp.POOL: Pool(cidr, announce=("dhcp",), gateway="10.0.0.14" if "/28" in cidr else "")})),
    )
    world.run_for(60_000)

    assert servers.offers == {"h1": {lease.at: MAC}, "h2": {lease.at: MAC}}


def test_a_newcomer_that_knows_no_dhcp_server_yet_releases_no_address_that_one_offers() -> None:
    servers = dhcp.begin(1)
    world = servers.world
    world.run_for(20_000)
    answer(world, "h1", PutMachine("m1", MAC))
    lease = lease_for(world, "h1", AddressMachine("m1", dhcp.POOL, 8_000))
    world.run_for(SOON_MS)
    cut_off(world, "h2")
    world.network.unsaid = frozenset([Members])
    world.add_host("h5", "observer", ["h1", "h3", "h4"]).start()
    world.cut("h5", "h2")
    world.run_for(15_000)

    refusal(world, "h5", Release(lease.id), NotReadyError)

    assert servers.offers["h2"] == {lease.at: MAC}
