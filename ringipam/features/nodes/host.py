"""Asks the API server for Nodes, tells the core the answers, and starts the removals that the core has decided."""

import random
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from functools import partial
from operator import attrgetter

import trio

from ringipam.errors import RingIpamError
from ringipam.features.nodes.apiserver import TIMEOUT_S, ApiServer, ApiServerError
from ringipam.features.nodes.requests import AreNodesWanted, DeclareNode, DialNodes, JudgeNodes
from ringipam.host import Host
from ringipam.host.upkeep import answer_to, logger, running
from ringipam.kernel.workers import in_worker
from ringipam.model.hostport import format_endpoint

Step = Callable[[], Awaitable[float]]
"""Does some work, and returns the seconds until it is due again."""

RETRY_S_MIN, RETRY_S_MAX = 1.0, 15.0
DECLARE_S = 60.0
LOOK_S = 5.0


@asynccontextmanager
async def open_host(host: Host) -> AsyncIterator[None]:
    config = host.config
    if not (config.kubernetes_peers or config.kubernetes_remove_deleted):
        yield
        return
    nodes = _Nodes(host)
    host.warn_by(nodes.warnings)
    steps: list[Step] = []
    if config.kubernetes_peers:
        steps.append(nodes.dial)
    if config.kubernetes_remove_deleted:
        steps += [nodes.declare, nodes.remove]
    async with running(*(partial(nodes.repeat, step) for step in steps)):
        yield


class _Nodes:
    def __init__(self, host: Host) -> None:
        self._node = host.node
        self._name = host.config.name
        self._port = host.port
        self._server = ApiServer(host.config.kubernetes_account)
        self._failures: dict[Step, str] = {}
        """Why the API server has failed each step the last time."""
        self._is_no_node = False
        self._logged: list[str] = []

    def warnings(self) -> list[str]:
        """The steps usually fail for the same reason, so only one failure of the API server is shown."""
        if failure := next(iter(self._failures.values()), ""):
            return [f"cannot list the Nodes at the Kubernetes API server {self._server.address}: {failure}"]
        if self._is_no_node:
            return [f"Kubernetes has no Node called {self._name}: it was deleted, or --name is not its name"]
        return []

    async def repeat(self, step: Step) -> None:
        """Repeat a step, and at once if the core begins anew. The jitter keeps the hosts from asking together."""
        new_peer = self._node.watch(attrgetter("state"))
        retry_s = RETRY_S_MIN
        while True:
            new_peer.take()
            try:
                pause_s = await step()
                retry_s = RETRY_S_MIN
                self._failures.pop(step, None)
            except ApiServerError as error:
                self._failures[step] = str(error)
                pause_s, retry_s = retry_s, min(2 * retry_s, RETRY_S_MAX)
            except RingIpamError:  # the disk fails, or the core begins anew
                pause_s = RETRY_S_MAX
            before, self._logged = self._logged, self.warnings()
            if self._logged and self._logged != before:
                logger.warning("%s", *self._logged)
            await new_peer.wait(trio.current_time() + pause_s * random.uniform(1, 1.25))

    async def dial(self) -> float:
        has_ring = (await self._node.status())["cluster"] is not None
        found = await _in_thread(partial(self._server.addresses, may_be_old=has_ring))
        addresses = {name: format_endpoint(address, self._port) for name, address in found.items()}
        return (await answer_to(self._node, DialNodes(addresses))).ms / 1000

    async def declare(self) -> float:
        cluster, uids = await _in_thread(partial(self._server.uids, self._name))
        self._is_no_node = self._name not in uids
        await self._node.ask(DeclareNode(cluster, uids.get(self._name, "")))
        return DECLARE_S

    async def remove(self) -> float:
        wanted = await answer_to(self._node, AreNodesWanted())
        if wanted.is_wanted:
            verdict = await answer_to(self._node, JudgeNodes(*await _in_thread(self._server.uids)))
            if verdict.removal is not None:
                try:
                    await self._node.ask(verdict.removal)
                except RingIpamError as error:
                    logger.warning("the peers of deleted Nodes were not removed: %s", error.message)
        return LOOK_S


async def _in_thread[T](call: Callable[[], T]) -> T:
    with trio.move_on_after(3 * TIMEOUT_S):  # the timeout of a socket begins anew with each byte
        return await in_worker(call, abandon_on_cancel=True)
    raise ApiServerError("timed out")
