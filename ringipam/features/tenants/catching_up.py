"""Keeps a host that was off from accepting tokens that were revoked meanwhile.

    start with tokens on disk ──▶ doubted ── the members that answer have the same tokens ──▶ trusted

`SharedDocuments.compared` is not enough: it is set by the first piece of a comparison, and a revocation can be in the
last piece. So the host then asks the members for the hash of their tokens, until the hashes match its own.
"""

from typing import override

from ringipam.core.documents.kinds import TOKENS
from ringipam.core.documents.receipts import Unconfirmed
from ringipam.core.part import Part
from ringipam.core.peer import Peer

AGAIN_MS = 250
DIFFERENCES_MAX = 40
"""After so many answers the comparison is over, and the hashes differ only because tokens change all the time."""


def may_miss_revocations(peer: Peer) -> bool:
    """Whether this host has other members but has not caught up with them since its start, or is no member any more."""
    members = peer.state.members
    has_caught_up = peer.shared.compared and TOKENS not in peer.receipts.doubted
    return members.gone(peer.state.me) or (not has_caught_up and bool(members.others()))


class CatchingUp(Part):
    def __init__(self, peer: Peer) -> None:
        super().__init__(peer.state)
        self._receipts = peer.receipts
        self._asking = self.timers.new(self._ask)
        self._differences = 0
        if self.members.others() and self.shared.of(TOKENS):
            self._receipts.doubted.add(TOKENS)

    @override
    def enter(self) -> None:
        if TOKENS in self._receipts.doubted:
            self._asking.within()

    def _ask(self) -> None:
        if self.shared.compared or not self.members.others():
            self._receipts.collect(TOKENS, (), self._answered)
        else:
            self._asking.after(AGAIN_MS)

    def _answered(self, unconfirmed: Unconfirmed) -> None:
        if unconfirmed.different:
            self._differences += 1
        others = {self.members.title(peer) for peer in self.members.others()}
        is_unheard = bool(others) and others <= {*unconfirmed.silent}
        if is_unheard or (unconfirmed.different and self._differences < DIFFERENCES_MAX):
            self._asking.after(AGAIN_MS)
        else:
            self._receipts.doubted.discard(TOKENS)
