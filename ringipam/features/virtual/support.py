"""A voter's part in deciding where virtual addresses are up (safety.md V1 to V3)."""

from dataclasses import dataclass
from typing import override

from ringipam.core.holders.kinds.virtual import may_have_left_group
from ringipam.core.part import Messages, Part
from ringipam.core.state import State
from ringipam.features.virtual.messages import Beat, GiveUp, NewerVoters, Support
from ringipam.features.virtual.voters import Voters
from ringipam.model.plan import GROUP_PREFIX

ADDRESSES_MAX = 20_000
"""A hostile member could otherwise name addresses without end."""


@dataclass(slots=True)
class _Supported:
    peer: str
    beat: int
    """The latest beat of that peer."""
    until_ms: int


class Supporter(Part):
    """Supports one host for each address, and refuses all others. Nothing of this is on disk."""

    def __init__(self, state: State, voters: Voters) -> None:
        super().__init__(state)
        self._voters = voters
        self._supported: dict[int, _Supported] = {}

    @override
    def messages(self) -> Messages:
        return {Beat: self._beat, GiveUp: self.given_up}

    def _beat(self, sender: str, beat: Beat) -> None:
        answer = self.answer(sender, beat)
        if answer is not None:
            self.effects.send_passing(sender, answer)

    def answer(self, sender: str, beat: Beat) -> Support | NewerVoters | None:
        """Support a host for as long as its beat says, where no other host is supported."""
        now, voters = self.effects.now, self._voters.current
        if not self._voters.may_answer() or self.members.gone(sender):
            return None
        if beat.voters < voters.number:
            return NewerVoters(voters)
        if beat.voters == voters.number and self.me not in voters.members:
            return None
        if len(self._supported) > ADDRESSES_MAX:
            self._supported = {at: support for at, support in self._supported.items() if support.until_ms > now}
        has_other_groups = beat.groups not in (b"", self.shared.hash_of((GROUP_PREFIX,)))
        refused, left_ms = [], 0
        for address in beat.addresses:
            known = self._supported.get(address)
            supports_another = known is not None and known.peer != sender and known.until_ms > now
            is_new = known is None or known.until_ms <= now
            is_doubtful = has_other_groups and is_new and may_have_left_group(self, address, sender)
            if supports_another or is_doubtful or (known is None and len(self._supported) > ADDRESSES_MAX):
                refused.append(address)
                if known is not None:
                    left_ms = max(left_ms, known.until_ms - now)
                continue
            latest, until_ms = beat.number, now + beat.support_ms
            if known is not None and known.peer == sender:  # an earlier beat may have asked for longer support
                latest = max(latest, known.beat)
                until_ms = max(until_ms, known.until_ms)
            self._supported[address] = _Supported(sender, latest, until_ms)
        return Support(beat.number, beat.voters, tuple(sorted(refused)), left_ms)

    def given_up(self, sender: str, message: GiveUp) -> None:
        """Support the sender no longer. A copy that arrives after a later beat is ignored."""
        for address in message.addresses:
            known = self._supported.get(address)
            if known is not None and known.peer == sender and known.beat <= message.beat:
                del self._supported[address]
