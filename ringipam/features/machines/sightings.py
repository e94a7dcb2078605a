"""Finds out which addresses of users and machines are in use, so that `list --by` shows the others."""

from __future__ import annotations

from typing import Any

import trio

from ringipam.host.announcements import Announcements, going_on
from ringipam.kernel.addresses import AddressTable, networks
from ringipam.server.routes import Asker
from ringipam.verbs import NoteUse

BEGIN_S = 10.0
"""By then, the hosts have found each other, and can store what was seen."""
LOOK_S = 300.0
"""How often some of the addresses that were not seen today are searched for on the network."""


async def watch_use(asker: Asker, table: AddressTable, announcements: Announcements) -> None:
    """Report the addresses that answer, until cancelled."""
    await trio.sleep(BEGIN_S)
    while True:
        with going_on():
            near = networks(table.read())
            where = tuple(network for network, _ in near)
            answer: Any = await asker.ask(NoteUse(frozenset(), where))
            seen = {one.interface.address for one in table.read()}.intersection(answer["unseen"])
            for network, device in near:
                if wanted := [address for address in answer["unseen"] if address in network.range]:
                    seen |= (await announcements.find_others(device, wanted)).keys()
            if seen:
                await asker.ask(NoteUse(frozenset(seen), where))
        await trio.sleep(LOOK_S)
