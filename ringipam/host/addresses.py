"""Keeps addresses on the interfaces of this host: virtual ones, which move between hosts, and spare ones."""

from __future__ import annotations

import logging
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from typing import NamedTuple

import trio

from ringipam.config import Config
from ringipam.features.machines.sightings import watch_use
from ringipam.features.spares.host import SpareKeeper
from ringipam.features.virtual.host import GroupKeeper
from ringipam.host.announcements import open_announcements
from ringipam.host.strangers import Surroundings
from ringipam.kernel.addresses import AddressTable, keeps_tags
from ringipam.kernel.announce import may_announce
from ringipam.kernel.netlink import INTERFACES, Changes, Netlink
from ringipam.kernel.routes import may_change_routes
from ringipam.server.routes import Asker

logger = logging.getLogger("ringipam")


class Keepers(NamedTuple):
    groups: GroupKeeper
    spares: SpareKeeper
    surroundings: Surroundings


@asynccontextmanager
async def open_addresses(config: Config, asker: Asker) -> AsyncIterator[Keepers]:
    """Keep the addresses during the block, unless this host only votes or the daemon may not change them."""
    groups, spares = GroupKeeper(asker, config.commands), SpareKeeper(asker)
    with Netlink() as netlink, Changes(INTERFACES) as changes:
        table = AddressTable(netlink, changes)
        async with AsyncExitStack() as stack:
            can_announce = may_announce()
            announcements = await stack.enter_async_context(open_announcements(asker, table)) if can_announce else None
            nursery = await stack.enter_async_context(trio.open_nursery())
            surroundings = Surroundings(asker, table, announcements)
            await nursery.start(surroundings.run)  # before the first request
            if not config.voter and may_change_routes():
                if announcements is None:
                    text = "this host takes no virtual or spare addresses, as that needs the capability CAP_NET_RAW"
                    logger.info(text)
                else:
                    nursery.start_soon(groups.run, table, announcements)
                    nursery.start_soon(watch_use, asker, table, announcements)
                    if keeps_tags():
                        nursery.start_soon(spares.run, table, announcements, lambda: groups.plan_version)
            yield Keepers(groups, spares, surroundings)
            nursery.cancel_scope.cancel()
