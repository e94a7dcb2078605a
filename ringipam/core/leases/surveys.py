"""Finds out from all members whether anybody holds an address of a span.

A list of the cluster's leases cannot prove that a span is empty. It takes the lasting leases from this host's register,
and a new lease of a user may be known to only a few hosts. It also misses a member that this host has not heard of. So
each member says what it knows, and all must know the same members.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from hashlib import blake2b
from itertools import chain
from typing import NamedTuple

from ringipam.core.exchange import Exchange, Exchanges
from ringipam.core.members.receipts import SILENT_MS
from ringipam.core.part import Messages, Part
from ringipam.core.state import State
from ringipam.core.wire.leases import HoldersFound, HoldersWanted
from ringipam.model.address import Range
from ringipam.model.lease import BLOCK, Lease


class Survey(NamedTuple):
    """A span is empty if both fields are."""

    leases: list[Lease]
    """At most one of each member."""
    unsure: list[str]
    """The hosts that were silent, may lack leases of their own, or know other members."""


class Surveys(Part):
    def __init__(self, state: State) -> None:
        super().__init__(state)
        self._questions: Exchanges[HoldersFound] = Exchanges(state)

    def messages(self) -> Messages:
        return {HoldersWanted: self._asked, HoldersFound: self._questions.answered}

    def ask(self, span: Range, done: Callable[[Survey], None], *, with_blocks: bool) -> None:
        question = partial(HoldersWanted, span=span, with_blocks=with_blocks)
        self._questions.ask(self.members.others(), question, SILENT_MS, partial(self._surveyed, question, done))

    def _asked(self, sender: str, question: HoldersWanted) -> None:
        self.effects.send(sender, self._holders(question))

    def _holders(self, question: HoldersWanted) -> HoldersFound:
        own = (lease for at, lease in self.leases.by_address() if at in question.span)
        counted = (lease for lease in own if question.with_blocks or lease.class_ != BLOCK)
        around = self.leases.block_over(question.span.start) if question.with_blocks else None
        known = chain(
            counted,
            filter(None, [around]),
            self.register.held_within(*question.span),
            self.holders.reserved(*question.span),
        )
        first = min(known, key=lambda lease: (lease.is_ending, lease.at), default=None)
        members = blake2b(" ".join(sorted((self.me, *self.members.others()))).encode(), digest_size=8).digest()
        if self.holders.is_recovering():
            members = b""
        return HoldersFound(question.number, (first,) if first else (), members)

    def _surveyed(
        self, question: Callable[[int], HoldersWanted], done: Callable[[Survey], None], asked: Exchange[HoldersFound]
    ) -> None:
        own = self._holders(question(asked.number))
        answers = {self.me: own, **asked.answers}
        leases = {lease.lease: lease for answer in answers.values() for lease in answer.leases}
        differing = (peer for peer, answer in answers.items() if answer.members != own.members or not answer.members)
        done(Survey(list(leases.values()), sorted(map(self.members.title, (*asked.silent, *differing)))))
