"""Removes the link of a guest when its lease ends, so that the next holder of the address is the only one.

A `release` or `reconcile` on this host makes a dry run, removes the links, and only then ends the leases. If a link
cannot be removed, the leases stay. Two ends cannot be held back, so the link goes right after them: the release of a
user's or machine's lease on another host, and leases that `leave` or `rejoin` drop. wirings.py covers the
links that are being made meanwhile.
"""

from collections.abc import Callable, Collection, Coroutine, Iterable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from typing import Any

import trio
from msgspec.structs import replace

from ringipam.api.cluster import Leave, Rejoin
from ringipam.api.guest import AdmitGuest
from ringipam.api.leases import Leases, Reconcile, Release
from ringipam.api.request import Answer, Verb
from ringipam.errors import NotReadyError
from ringipam.features.guests.link_names import LinkNames, find_link
from ringipam.features.guests.wirings import Wirings
from ringipam.host.upkeep import answer_to
from ringipam.kernel import guests
from ringipam.kernel.guests import GuestLink
from ringipam.kernel.netlink import Netlink
from ringipam.kernel.workers import in_worker
from ringipam.model.lease import LASTING, Lease
from ringipam.node.node import Node
from ringipam.server.routes import Asker

RETRY_S = 5.0


class GuestsAsker:
    """Stands in front of the node."""

    def __init__(
        self, asker: Asker, node: Node, links: Collection[GuestLink], on_ended: Callable[[Lease], None]
    ) -> None:
        """`links` are those that the last run has left."""
        self._asker = asker
        self._node = node
        self._on_ended = on_ended
        """Gets the leases whose end the node does not report, once their links are gone."""
        self.has_guests = bool(links)
        self._names = LinkNames(links)
        self._wirings = Wirings()
        self._releases: dict[trio.Event, str | None] = {}
        """Those that have begun, each with its holder. Others have None."""
        self._lasting: dict[str, Lease] = {}
        """The leases of users and machines that have a link here, by number."""
        self._has_lasting = trio.Event()
        node.on_lease_ended.append(self._note_ended)
        if links:
            self._follow_lasting(self._registered({number for link in links for number in link.leases}))

    def _registered(self, numbers: Collection[str]) -> list[Lease]:
        """Also returns released leases, as the last run may have been killed before it removed their links."""
        changes = self._node.read(lambda peer: peer.state.register.changes.values()) or ()
        return [change.lease for change in changes if change.lease.number in numbers]

    async def begin_admission(self, request: AdmitGuest) -> None:
        """Wait for the releases of these holders. Those that begin later wait for the caller."""
        self.has_guests = True
        self._wirings.note_return(request.caller)
        holders = {None, *request.leases.values()}
        while releases := [ended for ended, holder in self._releases.items() if holder in holders]:
            await releases[0].wait()
        self._wirings.note_admission(request.caller, request.leases.keys())

    def note_admitted(self, leases: Collection[Lease]) -> None:
        self._names.note_admitted(leases)
        self._follow_lasting(leases)

    def _note_ended(self, lease: Lease) -> None:
        if self.has_guests:
            self._wirings.note_ended(lease)
            if lease.number not in self._lasting:  # `follow_lasting_leases` still looks for that link
                self._names.forget(lease)

    async def follow_late_links(self) -> None:
        await self._wirings.follow(partial(self._disconnect, may_list=True))

    def _follow_lasting(self, leases: Iterable[Lease]) -> None:
        self._lasting |= {lease.number: lease for lease in leases if lease.class_ in LASTING}
        if self._lasting:
            self._has_lasting.set()

    async def follow_lasting_leases(self) -> None:
        """Remove the link of a user or machine once this host learns that another host has released the lease."""
        await self._has_lasting.wait()
        watch = self._node.watch(lambda peer: peer.state.register.puts)
        while True:
            watch.take()
            ended = self._ended_lasting_leases()
            try:
                await self._disconnect(ended)
            except NotReadyError:
                await trio.sleep(RETRY_S)
                continue
            for lease in ended:
                del self._lasting[lease.number]
                self._note_ended(lease)
                self._on_ended(lease)
            await watch.wait()

    def _ended_lasting_leases(self) -> list[Lease]:
        return self._node.read(lambda peer: list(filter(peer.moves.has_ended, self._lasting.values()))) or []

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

    async def _end(self, verb: Release | Reconcile) -> Answer:
        with self._releasing(verb.id if isinstance(verb, Release) else None):
            ending = (await answer_to(self._node, replace(verb, dry_run=True))).leases
            await self._wirings.wait_for(ending)
            await self._disconnect(ending)
            if isinstance(verb, Reconcile):  # further leases may have become old enough meanwhile
                verb = replace(verb, only=frozenset(lease.lease for lease in ending))
            return await self._asker.ask(verb)

    async def _drop(self, verb: Leave | Rejoin) -> Answer:
        """These have no dry run that names the leases, and may drop them even if they end with an error."""
        with self._releasing(None):
            before = (await answer_to(self._node, Leases())).leases
            await self._wirings.wait_for(before)
            try:
                return await self._asker.ask(verb)
            finally:
                with trio.CancelScope(shield=True):
                    left = {lease.at for lease in (await answer_to(self._node, Leases())).leases}
                    dropped = [lease for lease in before if lease.at not in left]
                    await self._disconnect(dropped, may_list=True)
                    for lease in dropped:
                        self._note_ended(lease)
                        self._on_ended(lease)

    async def _disconnect(self, leases: Sequence[Lease], *, may_list: bool = False) -> None:
        """`may_list` is for leases that have ended, as the names of their links are forgotten."""
        wanted = self._names.of(leases)

        def remove() -> None:
            with Netlink() as netlink:
                if may_list:
                    guests.disconnect(netlink, leases)
                else:
                    found = (find_link(netlink, lease, names) for lease, names in wanted)
                    guests.delete(netlink, {link.number for link in found if link})

        try:
            if leases:
                await in_worker(remove)
        except OSError as error:
            raise NotReadyError(
                f"the link of a guest cannot be removed ({error.strerror}): call disconnect_guest as root, and try"
                " again"
            ) from None

    @contextmanager
    def _releasing(self, holder: str | None) -> Iterator[None]:
        ended = trio.Event()
        self._releases[ended] = holder
        try:
            yield
        finally:
            del self._releases[ended]
            ended.set()
