"""Removes the link of a guest when its lease ends, so that the next holder of the address is the only one.

A `release` or `reconcile` on this host makes a dry run, removes the links, and only then ends the leases. If a link
cannot be removed, the leases stay. Two ends cannot be held back, so the link goes right after them: the release of a
user's or machine's lease on another host, and leases that `leave` or `rejoin` drop.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Coroutine, Iterable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from typing import Any

import trio
from msgspec.structs import replace

from ringipam.api.cluster import Leave, Rejoin
from ringipam.api.leases import Leases, Reconcile, Release
from ringipam.api.request import Answer, Verb
from ringipam.core.peer import Peer
from ringipam.errors import NotReadyError
from ringipam.host.upkeep import answer_to
from ringipam.kernel import guests
from ringipam.kernel.netlink import Netlink
from ringipam.kernel.workers import in_worker
from ringipam.model.lease import LASTING, Lease
from ringipam.node.node import Node
from ringipam.server.routes import Asker

RETRY_S = 5.0


class GuestsAsker:
    """Stands in front of the node."""

    def __init__(self, asker: Asker, node: Node, on_ended: Callable[[Lease], None]) -> None:
        self._asker = asker
        self._node = node
        self._on_ended = on_ended
        """Gets the leases whose end the node does not report, once their links are gone."""
        self.has_guests = False
        self._releases: dict[trio.Event, str | None] = {}
        """Those that have begun, each with its holder. Others have None."""
        self._lasting: dict[str, Lease] = {}
        """The leases of users and machines that have a link here, by number."""
        self._has_lasting = trio.Event()

    def note_linked(self, numbers: Collection[str]) -> None:
        """Take the numbers of the leases whose guests the last run has left."""
        self.has_guests = bool(numbers)
        if numbers:
            self.note_admitted(lease for lease in self._lasting_leases() if lease.number in numbers)

    def _lasting_leases(self) -> list[Lease]:
        found: list[Lease] = []

        def read(peer: Peer) -> bool:
            found.extend(peer.state.register.held_within())
            return True

        self._node.may_hold(read)
        return found

    def note_admitted(self, leases: Iterable[Lease]) -> None:
        self._lasting |= {lease.number: lease for lease in leases if lease.class_ in LASTING}
        if self._lasting:
            self._has_lasting.set()

    async def follow_lasting_leases(self) -> None:
        """Remove the link of a user or machine once this host learns that another host has released the lease."""
        await self._has_lasting.wait()
        watch = self._node.watch(lambda peer: peer.state.register.puts)
        while True:
            watch.take()
            ended = [lease for lease in self._lasting.values() if not self._node.may_hold(partial(_is_held, lease))]
            try:
                await _disconnect(ended)
            except NotReadyError:
                await trio.sleep(RETRY_S)
                continue
            for lease in ended:
                del self._lasting[lease.number]
                self._on_ended(lease)
            await watch.wait()

    def ask(self, verb: Verb) -> Coroutine[Any, Any, Answer]:
        """This is no coroutine itself, so that all other requests cost only a call."""
        if self.has_guests:
            match verb:
                case Release(dry_run=False) | Reconcile(dry_run=False):
                    return self._end(verb)
                case Leave(drop_leases=True) | Rejoin(drop_leases=True, dry_run=False):
                    return self._drop(verb)
                case _:
                    pass
        return self._asker.ask(verb)

    async def wait_for_releases(self, holders: set[str]) -> None:
        for ended, holder in list(self._releases.items()):
            if holder is None or holder in holders:
                await ended.wait()

    async def _end(self, verb: Release | Reconcile) -> Answer:
        with self._releasing(verb.id if isinstance(verb, Release) else None):
            ending = (await answer_to(self._node, replace(verb, dry_run=True))).leases
            await _disconnect(ending)
            if isinstance(verb, Reconcile):  # further leases may have become old enough meanwhile
                verb = replace(verb, only=frozenset(lease.lease for lease in ending))
            return await self._asker.ask(verb)

    async def _drop(self, verb: Leave | Rejoin) -> Answer:
        """These have no dry run that names the leases, and may drop them even if they end with an error."""
        with self._releasing(None):
            before = (await answer_to(self._node, Leases())).leases
            try:
                return await self._asker.ask(verb)
            finally:
                with trio.CancelScope(shield=True):
                    left = {lease.at for lease in (await answer_to(self._node, Leases())).leases}
                    dropped = [lease for lease in before if lease.at not in left]
                    await _disconnect(dropped)
                    for lease in dropped:
                        self._on_ended(lease)

    @contextmanager
    def _releasing(self, holder: str | None) -> Iterator[None]:
        ended = trio.Event()
        self._releases[ended] = holder
        try:
            yield
        finally:
            del self._releases[ended]
            ended.set()


def _is_held(lease: Lease, peer: Peer) -> bool:
    """A register that knows nothing of the address, as after a rejoin, proves no end."""
    change = peer.state.register.changes.get(lease.at)
    return change is None or (change.held and change.lease.id == lease.id)


async def _disconnect(leases: Sequence[Lease]) -> None:
    def remove() -> None:
        with Netlink() as netlink:
            guests.disconnect(netlink, leases)

    try:
        if leases:
            await in_worker(remove)
    except OSError as error:
        raise NotReadyError(
            f"the link of a guest cannot be removed ({error.strerror}): call disconnect_guest as root, and try again"
        ) from None
