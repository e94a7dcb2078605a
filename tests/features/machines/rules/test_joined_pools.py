"""Two pools with DHCP become one while a host is off (S30)."""

from support.holders import leased
from support.verbs import answer
from support.worlds import world_of

from ringipam.api.cluster import Apply
from ringipam.api.leases import ClaimAddress
from ringipam.features.machines.requests import PutMachine
from ringipam.model.address import enclosing
from ringipam.model.plan import Plan, Pool
from sim.features.machines.daemon import SPAN, Servers


def test_the_server_goes_on_with_the_machines_of_both() -> None:
    world, length = world_of(3, checked=False), SPAN.prefix_len + 1
    servers = Servers(world, world.stream("faults"), "h1")
    macs = {SPAN.start + 2: "02:00:5e:10:00:01", SPAN.range.end - 2: "02:00:5e:10:00:02"}
    pools = {}
    for name, (address, mac) in zip("xy", macs.items(), strict=True):
        pools[name] = Pool(str(enclosing(address, length)), announce=("dhcp",))
        answer(world, "h1", PutMachine(name, mac))
        leased(answer(world, "h1", ClaimAddress(f"machine:{name}", address, length, 8_000)))
    answer(world, "h1", Apply(Plan(pool=pools)))
    world.run_for(30_000)
    world.crash("h3")
    world.run_for(20_000)

    answer(world, "h1", Apply(Plan(pool={"x": Pool(str(SPAN), announce=("dhcp",))})))
    world.run_for(20_000)

    assert servers.offers["h1"] == macs
