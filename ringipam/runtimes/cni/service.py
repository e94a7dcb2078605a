"""Runs the CNI plugin in the daemon: its route, and the tasks that look after its leases."""

import os
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from http import HTTPStatus

import trio

from ringipam.errors import RingIpamError
from ringipam.host import BeforePod, Resolver
from ringipam.log import get_logger
from ringipam.model.config import Config
from ringipam.node.file_changes import FileChanges
from ringipam.runtimes.cni import reaper
from ringipam.runtimes.cni.attachments import Attachments
from ringipam.runtimes.cni.call import parse_call
from ringipam.runtimes.cni.errors import BAD_ENVIRONMENT, BUG, CniError
from ringipam.runtimes.cni.flushed import FlushedContainers
from ringipam.runtimes.cni.netns import Kernel
from ringipam.runtimes.cni.plugin import Plugin
from ringipam.runtimes.cni.uplinks import EndangeredRouteError, Uplinks
from ringipam.runtimes.parents import SearchOn, search_nowhere
from ringipam.server.connection import came_over_tcp
from ringipam.server.http import Response
from ringipam.server.routes import Arguments, Asker, Route

PATH = "/v1/cni"
MACHINE = Kernel()
CALL_FORMAT = """
The body begins with the `CNI_*` variables, each as `KEY=VALUE` and a zero byte. One more zero byte and the plugin's
standard input follow. The answer is what the plugin prints: 200 for exit status 0, and 400 or 503 for 1.

The plugin adds two variables of its own. `RINGIPAM_ADDRESSES` has the container's `/proc/net/if_inet6` and
`/proc/net/fib_trie`. It is sent with an ADD, and with a DEL whose interface is missing. `RINGIPAM_FAILED_ADD=1` marks
the DEL by which a main plugin undoes its failed ADD.

If an ADD would cost the host its IPv6 default route, the refusal has the header `Ringipam-Accept-Ra`. It lists
interfaces, each in hexadecimal. The plugin sets their `accept_ra` to 2, and repeats the request once.
"""

_log = get_logger(__name__)


def route(plugin: Plugin, wait_after_reboot: Callable[[], Awaitable[None]] | None = None) -> Route:
    """Return the route for the CNI program, which prints the answer.

    An ADD first waits until a host that has rebooted can issue addresses. That takes longer than the ADD's own timeout,
    and not every runtime starts after the service is ready, or tries again.
    """

    async def respond(asker: Asker, arguments: Arguments) -> Response:
        if came_over_tcp():  # a network configuration may name files, which the daemon then opens
            raise CniError(BAD_ENVIRONMENT, "the CNI plugin is served on the daemon's unix socket only")
        call = parse_call(arguments.body)
        if call.command == "ADD" and wait_after_reboot is not None:
            await wait_after_reboot()
        return Response(HTTPStatus.OK, await plugin.answer(call))

    answers: dict[int, type | str] = {200: "application/json"}
    summary = "A call of the CNI plugin, on the unix socket only."
    return Route("POST", PATH, "cni", summary, respond, _refuse, answers, "allocate", raw=True, description=CALL_FORMAT)


def _refuse(error: RingIpamError) -> Response:
    """Return an error result of CNI. After a 503 the program stores a DEL as a tombstone."""
    shown = error if isinstance(error, CniError) else CniError(BUG, error.message, code=error.code, later=True)
    status = HTTPStatus.SERVICE_UNAVAILABLE if shown.later else HTTPStatus.BAD_REQUEST
    if isinstance(shown, EndangeredRouteError):
        names = " ".join(os.fsencode(name).hex() for name in shown.interfaces)  # a name can have almost any byte
        return Response(status, shown.as_json(), headers=(f"Ringipam-Accept-Ra: {names}",))
    return Response(status, shown.as_json())


@asynccontextmanager
async def open_cni(
    config: Config,
    asker: Asker,
    machine: Kernel = MACHINE,
    check_interval_s: float = reaper.CHECK_INTERVAL_S,
    search_on: SearchOn = search_nowhere,
    resolver: Resolver | None = None,
    warn_by: Callable[[Callable[[], list[str]]], None] | None = None,
    wait_after_reboot: Callable[[], Awaitable[None]] | None = None,
    files: FileChanges | None = None,
    uplinks: Uplinks | None = None,
    before_pod: BeforePod | None = None,
) -> AsyncIterator[tuple[Route, ...]]:
    """Yield the routes. Until the block ends, carry out tombstones and release leases of containers that are gone.

    With `warn_by`, also watch the containers' rules in this host's firewall. With `uplinks`, an ADD costs the host none
    of its routes.
    """
    attachments = Attachments(asker, machine)
    directory = config.cni_directory
    plugin = Plugin(attachments, directory, search_on, resolver, uplinks, before_pod)
    try:
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    except OSError as error:
        _log.warning("cannot make %s for releases while the daemon is down: %s", directory, error.strerror)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(plugin.tombstones.run, files)
        nursery.start_soon(plugin.leftovers.run)
        nursery.start_soon(reaper.Reaper(attachments, config.reap_after_s, check_interval_s).run)
        if warn_by is not None:
            flushed = FlushedContainers(attachments, config.data_dir)
            warn_by(flushed.warnings)
            nursery.start_soon(flushed.run)
        yield (route(plugin, wait_after_reboot),)
        nursery.cancel_scope.cancel()
