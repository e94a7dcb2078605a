"""Runs the CNI plugin in the daemon: its route, the tombstones and the reaper."""

from __future__ import annotations

import logging
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import trio

from ringipam.config import Config
from ringipam.integrations.cni import reaper
from ringipam.integrations.cni.keyedlock import KeyedLock
from ringipam.integrations.cni.netns import Machine
from ringipam.integrations.cni.plugin import Plugin, refuse
from ringipam.integrations.cni.reaper import Reaper
from ringipam.server.routes import Asker, Route

PATH = "/v1/cni"
MACHINE = Machine()

_log = logging.getLogger(__name__)


def route(plugin: Plugin) -> Route:
    """Return the route for the CNI program."""
    about = (
        "A call of the CNI plugin: the CNI_* variables, each followed by a zero byte, then a zero byte and the input."
    )
    return Route("POST", PATH, "cni", about, plugin.respond, refuse, {200: "application/json"}, "allocate", raw=True)


@asynccontextmanager
async def open_cni(
    config: Config, asker: Asker, machine: Machine = MACHINE, check_interval_s: float = reaper.CHECK_INTERVAL_S
) -> AsyncIterator[tuple[Route, ...]]:
    """Yield the routes. Until the block ends, carry out tombstones and release leases of containers that are gone."""
    boot = machine.boot()
    locks = KeyedLock()
    directory = config.cni_directory
    plugin = Plugin(asker, locks, directory, machine, boot)
    try:
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    except OSError as error:
        _log.warning("cannot make %s for releases while the daemon is down: %s", directory, error.strerror)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(plugin.tombstones.run)
        nursery.start_soon(Reaper(asker, locks, machine, boot, config.reap_after_s, check_interval_s).run)
        yield (route(plugin),)
        nursery.cancel_scope.cancel()
