"""Collects the neighbours of all hosts. Each hears of a moved address, even if a switch drops packets to everyone."""

from contextlib import suppress

import trio

from ringipam.core.peer import Peer
from ringipam.errors import RingIpamError
from ringipam.features.virtual.requests import NEIGHBOURS_MAX, Neighbour, ShareNeighbours
from ringipam.host import Host
from ringipam.host.announcements import ANNOUNCED_S
from ringipam.host.upkeep import answer_to, now_s
from ringipam.kernel.addresses import networks
from ringipam.kernel.neighbours import neighbours
from ringipam.model.plan import GROUP_PREFIX

COLLECT_S = 15.0
"""How often the neighbours of this host are read."""
TELL_ALL_S = 300.0
"""How often the other hosts are told of all of them, not only of new ones."""


def version_of_groups(peer: Peer) -> bytes:
    return peer.shared.hash_of((GROUP_PREFIX,))


async def collect_neighbours(host: Host) -> None:
    """Exchange neighbours with the other hosts until cancelled, on the devices that `announcements.devices` names."""
    shared: dict[int, bytes] = {}
    tell_all_s = 0.0
    groups = host.node.watch(version_of_groups)
    while True:
        groups.take()
        near = {}
        for device in host.announcements.devices:
            with suppress(OSError):  # it is gone
                near[device] = neighbours(host.table.netlink, device)
        own = {address: mac for known in near.values() for address, mac in known.items()}
        if now_s() >= tell_all_s:
            tell_all_s, shared = now_s() + TELL_ALL_S, {}
        news = tuple(Neighbour(at, mac) for at, mac in own.items() if shared.get(at) != mac)[:NEIGHBOURS_MAX]
        shared.update(news)
        with suppress(RingIpamError):  # the disk fails
            for address, mac in (await answer_to(host.node, ShareNeighbours(news))).known:
                for network, device in networks(host.table.read()):
                    if address in network.range and device in near:
                        near[device].setdefault(address, mac)
        host.announcements.near = near
        await trio.sleep(ANNOUNCED_S[1] / 2)
        due_s = trio.current_time() + COLLECT_S if near else host.node.next_round_s(COLLECT_S)
        with groups.until_changed(due_s):
            await host.announcements.wait_for_new()  # the others may have told of further neighbours meanwhile
