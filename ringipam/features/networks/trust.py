"""Decides which members need no seal. It does no I/O.

Release 0.7 does not seal, but drops what it must not send. So its hosts are trusted:

    runs 0.7: trusted ── names a later release ──▶ still trusted ── GRACE_S ──▶ needs its seal

A restarted daemon knows nothing of a member until it hears of it. Meanwhile the table of its last run counts.
"""

import re
from collections.abc import Collection, Mapping
from math import inf
from typing import NamedTuple

from ringipam.model.address import parse_address

# The comments of the rules that a restart reads. Release 0.7 has written the first one too.
TRUSTED = "hosts"
SEALING = "sealing hosts"
UNSEALED_PROJECTS = "unsealed projects"
GRACE_S = 10.0
"""An upgraded daemon names its release before it has written its seal."""


def seals(release: str) -> bool:
    """Whether a member that filters, and names this release, seals its packets."""
    return bool(release) and not release.startswith("0.7.")


class Former(NamedTuple):
    """What the table of the last run says."""

    trusted: Collection[int] = ()
    sealing: Collection[int] = ()
    is_upgraded: bool = False
    """Whether release 0.7 has written it."""
    trusts_projects: bool = False

    @classmethod
    def read(cls, listed: str) -> Former:
        is_upgraded = bool(listed) and "chain seal " not in listed
        trusts_projects = is_upgraded or f'"{UNSEALED_PROJECTS}"' in listed
        return cls(_hosts(listed, TRUSTED), _hosts(listed, SEALING), is_upgraded, trusts_projects)


def _hosts(listed: str, comment: str) -> set[int]:
    found = re.findall(rf'saddr (\{{[^}}]*\}}|\S+) accept comment "{comment}"', listed)
    return {parse_address(text) for text in re.findall(r"[^\s{},]+", " ".join(found))}


class Trust:
    def __init__(self, former: Former | None = None) -> None:
        self.former = former or Former()
        """Empty once all members have been heard."""
        self._is_first = True
        self._until_s: dict[str, float] = {}
        """Peer → the end of the trust in it."""

    @property
    def ends_s(self) -> float:
        """When the result of `unsealing` changes by itself."""
        return min(self._until_s.values(), default=inf)

    def unsealing(self, filtering: Mapping[str, bool], unheard: Collection[str], now_s: float) -> set[str]:
        """Return the trusted peers. `filtering` says of each member that filters whether it seals."""
        before = self._until_s
        if self._is_first and self.former.is_upgraded:  # the others may be upgraded at the same moment
            before = dict.fromkeys(filtering, inf)
        self._is_first = False
        until_s = {peer: min(end_s, now_s + GRACE_S) for peer, end_s in before.items() if peer in filtering}
        until_s.update((peer, inf) for peer, is_sealing in filtering.items() if not is_sealing)
        silent = unheard if self.former.trusts_projects else ()
        if self.former.is_upgraded or self.former.trusted:  # else the trust was for a host without a filter
            until_s.update(dict.fromkeys(silent, inf))
        if not unheard:
            self.former = Former()
        self._until_s = {peer: end_s for peer, end_s in until_s.items() if end_s > now_s}
        return {*self._until_s, *silent}
