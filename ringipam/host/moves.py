"""Looks into the kernel for the guests of users and machines, which move between hosts (core/lasting/moves.py)."""

import errno
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from functools import partial

import trio

from ringipam.api.moves import AnswerQuestion, ListCallers, Question, TakeQuestions
from ringipam.errors import RingIpamError
from ringipam.host.upkeep import answer_to, going_on, running
from ringipam.kernel import guests
from ringipam.kernel.namespaces import has_mark
from ringipam.kernel.netlink import Netlink, ignoring
from ringipam.kernel.routes import may_change_routes
from ringipam.kernel.workers import in_worker
from ringipam.model.lease import Lease
from ringipam.node.node import Node

RETRY_S = 0.5


@asynccontextmanager
async def following_moves(node: Node) -> AsyncIterator[None]:
    """Let other hosts have the guests that are not connected here, during the block."""
    async with running(partial(_answer_other_hosts, node), partial(_disconnect_at_leave, node)):
        yield


async def _answer_other_hosts(node: Node) -> None:
    watch = node.watch(lambda peer: peer.moves.asked)
    while True:
        watch.take()
        with suppress(RingIpamError, OSError):  # the other host asks again
            for question in (await answer_to(node, TakeQuestions())).questions:
                await answer_to(node, AnswerQuestion(question, await _is_connected(question)))
        await watch.wait()


async def _is_connected(question: Question) -> bool:
    """The callers come first, as one of them could make its link and end between the two looks."""
    return any(map(has_mark, question.callers)) or await in_worker(_has_link, question.lease)


def _has_link(lease: Lease) -> bool:
    # A sandbox may forbid netlink. It then has no guests.
    with ignoring(errno.EPERM, errno.EACCES, errno.EAFNOSUPPORT), Netlink() as netlink:
        return bool(guests.links_of(netlink, [lease]))
    return False


async def _disconnect_at_leave(node: Node) -> None:
    """Remove the links of users and machines when this host begins to leave. Nobody asks it once it has left."""
    leases: list[Lease] = []
    watch = node.watch(lambda peer: peer.moves.is_leaving)
    while not leases:
        await watch.wait()
        watch.take()
        leases = node.read(lambda peer: list(peer.moves.placed_here()) if peer.moves.is_leaving else []) or []
    if may_change_routes():
        await _disconnect_for_good(node, leases)


async def _disconnect_for_good(node: Node, leases: list[Lease]) -> None:
    """Repeat the removal while it fails, or while an admitted caller may still make a link."""
    callers: list[str] = []
    with suppress(RingIpamError):  # the disk fails
        for lease in leases:
            callers += (await answer_to(node, ListCallers(lease))).marks
    while True:
        is_wiring = any(map(has_mark, callers))
        with going_on():
            await in_worker(_disconnect, leases)
            if not is_wiring:
                return
        await trio.sleep(RETRY_S)


def _disconnect(leases: list[Lease]) -> None:
    with Netlink() as netlink:
        linked = guests.links_by_lease(netlink)
        guests.disconnect(netlink, [lease for lease in leases if lease.number in linked])
