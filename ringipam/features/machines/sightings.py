"""Finds out which addresses of users and machines are in use, so that `list --by` shows the others."""

import trio

from ringipam.features.machines.requests import NoteUse
from ringipam.host import Host
from ringipam.host.upkeep import answer_to, going_on
from ringipam.kernel.addresses import networks

BEGIN_S = 10.0
"""By then, the hosts have found each other, and can store what was seen."""
LOOK_S = 300.0
"""How often some of the addresses that were not seen today are searched for on the network."""


async def watch_use(host: Host) -> None:
    """Report the addresses that answer, until cancelled."""
    await trio.sleep(BEGIN_S)
    while True:
        with going_on():
            present = host.table.read()
            near = networks(present)
            untagged = [assigned.interface for assigned in present if not assigned.tag]
            own = {interface.network: interface.address for interface in untagged}
            where = tuple(network for network, _ in near)
            unseen = (await answer_to(host.node, NoteUse(frozenset(), where))).unseen
            seen = {assigned.interface.address for assigned in host.table.read()}.intersection(unseen)
            for network, device in near:
                if wanted := [address for address in unseen if address in network.range]:
                    seen |= (await host.announcements.find_others(device, wanted, own[network, device])).keys()
            if seen:
                await host.node.ask(NoteUse(frozenset(seen), where))
        await trio.sleep(LOOK_S)
