"""Worlds in which a host with claims is rebooted without its data."""

from dataclasses import replace

from ringipam.api.cluster import Rejoin, RemovePeers
from ringipam.api.leases import Allocate, AllocateBlock, ClaimAddress, Release
from ringipam.model.lease import VIA
from sim.assembly import World
from support.blocks import lost
from support.holders import leased
from support.verbs import answer


def claim(world: World, holder: str, **more):
    free = leased(answer(world, "h2", Allocate("probe", None, 5_000)))
    answer(world, "h2", Release("probe"))
    return leased(answer(world, "h2", ClaimAddress(holder, free.at, free.prefix_len, 5_000, **more)))


def by_hand(world: World):
    """Make a block, a claim in it and one beside it, and two leases that end with a reboot."""
    block = leased(answer(world, "h2", AllocateBlock("net", 29, None, 5_000)))
    inside = leased(answer(world, "h2", ClaimAddress("vm", block.at + 2, 29, 5_000)))
    leased(answer(world, "h2", Allocate("web", None, 5_000)))
    claim(world, "pod", labels={VIA: "cni"})
    return [block, inside, claim(world, "printer")]


def rebooted(world: World, accident=lost, before=by_hand):
    """Return the old peer of h2, and the result of `before`."""
    host = world.hosts["h2"]
    former, made = host.settings.peer, accident(world, lambda: before(world))
    host.settings = replace(host.settings, boot_id=f"after {former}")
    world.restart("h2")
    world.run_for(20_000)
    if host.fenced:
        answer(world, "h2", Rejoin())
        world.run_for(10_000)
    return former, made


def remove(world: World, host: str, *peers: str) -> None:
    assert isinstance(removed := answer(world, host, RemovePeers(peers, 20_000, off=True)), dict), removed
    world.run_for(200)


def on_h2(world: World):
    return list(world.hosts["h2"].peer.leases.values())
