"""Keeps what the hosts report about addresses on their interfaces, in the shared documents `needs/` and `twice/`."""

from contextlib import suppress
from hashlib import blake2b

from ringipam.core.documents.kinds import NEEDS, PLAN, POOLS, TWICE, Kind
from ringipam.core.documents.shared import SharedDocuments
from ringipam.core.unleased.address_reports import LOST, OWN, read_needs, write_needs
from ringipam.core.wire.gossip import DocumentVersion
from ringipam.errors import RequestError

HERE = OWN, LOST
"""The uses of an address that is on a host now."""
FURTHER = "/more"
"""The suffix of a document with the addresses that a host has reported while it was on hold."""


class Reports:
    def __init__(self, me: str, shared: SharedDocuments) -> None:
        self._me = me
        self._shared = shared
        self.needs: dict[str, dict[int, str]] = {}
        """Each peer → the addresses that it needs itself, and what for."""
        self.needs_changes = 0
        self.lost: dict[str, frozenset[int]] = {}
        """Each peer → its own addresses whose leases it has lost."""
        self.twice: dict[str, dict[int, str]] = {}
        """Peer → the addresses of machines that somebody else has on that peer's host."""
        shared.of(NEEDS).follow(self._read_needs)
        shared.of(TWICE).follow(self._read_twice)

    def tell(self, kind: Kind[str], content: str, *, is_on_hold: bool) -> bool:
        """Change this host's document of the kind `NEEDS` or `TWICE`. Returns whether there was something to tell.

        A host on hold may have an old disk, and must not replace a newer document. So it tells further addresses in a
        second document, once it has heard a member.
        """
        documents, further = self._shared.of(kind), self._me + FURTHER
        wanted = {self._me: content, further: ""}
        if is_on_hold:
            published = read_needs(documents.text(self._me))
            new = {
                at: use
                for at, use in read_needs(content).items()
                if at not in published or (use in HERE and use != published[at])
            }
            wanted = {further: write_needs([new])} if self._shared.compared else {}
        has_news = any(documents.text(subject) != text for subject, text in wanted.items())
        with suppress(RequestError):  # there are too many names
            documents.update(wanted)
        return has_news

    def _addresses_of(self, kind: Kind[str], peer: str) -> dict[int, str]:
        """The addresses in both documents of `tell`."""
        published, further = (read_needs(self._shared.of(kind).text(peer + end)) for end in ("", FURTHER))
        return published | {at: use for at, use in further.items() if use == LOST or published.get(at) not in HERE}

    def of(self, peer: str) -> tuple[DocumentVersion, ...]:
        """The documents in which a peer reports the addresses that it needs itself."""
        documents = self._shared.of(NEEDS)
        return documents.versions(peer) + documents.versions(peer + FURTHER)

    def hash_for_start(self, peer: str) -> bytes:
        """A hash of the plan and of a peer's own addresses. b"" if there are too many names for hosts to agree."""
        if self._shared.has_too_many(POOLS.prefix) or self._shared.has_too_many(NEEDS.prefix):
            return b""
        needs = [self._shared.of(NEEDS).text(peer + end) for end in ("", FURTHER)]
        return blake2b(repr(needs).encode(), digest_size=8, key=self._shared.hash_of(PLAN)).digest()

    def _read_needs(self, subject: str) -> None:
        peer = subject.removesuffix(FURTHER)
        needs = self._addresses_of(NEEDS, peer)
        self.lost[peer] = frozenset(at for at, use in needs.items() if use == LOST)
        self.needs[peer] = needs | dict.fromkeys(self.lost[peer], OWN)
        self.needs_changes += 1
        if not self.of(peer):  # the documents are forgotten
            del self.lost[peer], self.needs[peer]

    def _read_twice(self, subject: str) -> None:
        peer = subject.removesuffix(FURTHER)
        self.twice[peer] = self._addresses_of(TWICE, peer)
        if not self.twice[peer]:
            del self.twice[peer]
