"""Plays a deployment again with changes, until no start is refused for lack of an address.

First the short pools grow, and the range for starts without a pool. All of them grow in the same plays (sizes.py).
If no size is enough, the hosts get equal parts: all are founders, and each short pool has a range of its own. Then the
sizes are searched again. The advice is always a deployment that was played to its end.
"""

from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from math import ceil, inf, log2

from ringipam.core.ownership.fairshare import SHARES_PER_MEMBER
from ringipam.core.ownership.search import SHARE_MIN
from ringipam.errors import RingIpamError
from ringipam.model.address import Cidr
from sim.checkers import Violation
from sim.play.deployment import Deployment
from sim.play.edits import Editor, edits_text
from sim.play.forecast import Use
from sim.play.outcome import INTERRUPTED, Advice, Alternative, Change, Edit, Outcome, Reserve, Trial
from sim.play.site import violation_text
from sim.play.sizes import Result, is_hopeless, next_size

PLAYS_MAX = 5
NOISE = 8
"""Up to an eighth more addresses can come from other timings alone."""

Play = Callable[[Deployment, str], Outcome]
"""Gets a deployment and the title of its play. May raise RingIpamError, Violation and KeyboardInterrupt."""
Sizes = Mapping[str, int]
"""Pool → how often it is doubled."""


@dataclass(frozen=True, slots=True)
class _Played:
    sizes: Sizes
    added: int
    """The addresses that these sizes add."""
    edits: list[Edit]
    outcome: Outcome


class _ViolationError(Exception):
    """A trial has ended with a violation, which ends the search."""

    def __init__(self, violation: str, edits: list[Edit]) -> None:
        super().__init__(f"{violation}, in the trial with {edits_text(edits)}")


class Search:
    """Adds its trials and its advice to the outcome of the first play. `subnets` has the pools of that play."""

    def __init__(self, deployment: Deployment, subnets: Mapping[str, Cidr], outcome: Outcome, play: Play) -> None:
        self._deployment = deployment
        self._subnets = subnets
        self._outcome = outcome
        self._play = play
        self._unchanged = Editor(deployment, subnets)
        self._plays_left = PLAYS_MAX
        self._outcomes = {edits_text([]): outcome}
        """By the text of the edits. Different sizes and changes can come to the same file."""
        self._peaks: dict[str, float] = {}

    def run(self) -> None:
        short = self._outcome.refused_for_lack
        has_joiners = self._deployment.founders < len(self._deployment.hosts)
        shares_a_range = any(self._subnets[pool] not in self._deployment.ranges for pool in short if pool)
        growing: Change = "iprange" if "" in short else "pool"
        equalizing: Change = "founders" if has_joiners else growing
        unfinished = [growing, equalizing]
        try:
            plays = [_Played({}, 0, [], self._outcome)]
            self._search(growing, plays, self._next_sizes(plays), has_equal_parts=False)
            unfinished = [equalizing]
            if self._outcome.advice is None and (has_joiners or shares_a_range):
                sizes = {pool: self._size_for_equal_parts(pool) for pool in short}
                self._search(equalizing, [], sizes, has_equal_parts=True)
            elif has_joiners and self._plays_left:
                self._try("founders", [], {}, has_equal_parts=True)
        except KeyboardInterrupt:
            self._outcome.untried |= dict.fromkeys(unfinished, INTERRUPTED)
        except _ViolationError as error:
            self._outcome.violation = str(error)

    def _search(self, change: Change, plays: list[_Played], sizes: Sizes | None, *, has_equal_parts: bool) -> None:
        """Play `sizes`, and then the sizes that the plays suggest."""
        while self._plays_left and sizes is not None:
            if not self._try(change, plays, sizes, has_equal_parts=has_equal_parts):
                return
            self._outcome.advice = _advice(plays)
            sizes = self._next_sizes(plays)

    def _try(self, change: Change, plays: list[_Played], sizes: Sizes, *, has_equal_parts: bool) -> bool:
        """Play these sizes, and add the play to `plays`. Returns whether they could be played."""
        editor = Editor(self._deployment, self._subnets)
        try:
            if has_equal_parts:
                editor.found_together()
            for pool, doublings in sorted(sizes.items()):
                if pool:
                    editor.enlarge_pool(pool, doublings, in_own_range=has_equal_parts)
                else:
                    editor.enlarge_range(doublings)
            outcome = self._outcomes.get(edits_text(editor.edits)) or self._play_trial(editor)
        except RingIpamError as error:
            self._outcome.untried[change] = error.message
            return False
        added = sum(self._unchanged.subnet(pool).size * (2**doublings - 1) for pool, doublings in sizes.items())
        plays.append(_Played(sizes, added, editor.edits, outcome))
        self._compare_sides(change, (_best(plays) or plays[-1]).outcome)
        return True

    def _play_trial(self, editor: Editor) -> Outcome:
        self._plays_left -= 1
        title = f"trying change {PLAYS_MAX - self._plays_left} of at most {PLAYS_MAX}"
        try:
            outcome = self._play(editor.deployment, title)
        except Violation as error:
            raise _ViolationError(violation_text(error), editor.edits) from None
        if outcome.violation:
            raise _ViolationError(outcome.violation, editor.edits)
        self._outcomes[edits_text(editor.edits)] = outcome
        self._outcome.trials.append(Trial(editor.edits, sum(outcome.refused_for_lack.values())))
        return outcome

    def _compare_sides(self, change: Change, changed: Outcome) -> None:
        for reserve, other in zip(self._outcome.reserves, changed.reserves, strict=True):
            if reserve.lacked:
                helps = other.free_at_start - reserve.free_at_start > 1 + reserve.free_at_start // NOISE
                alternative = Alternative(change, changed.iprange, changed.founders, other.free_at_start, helps)
                reserve.alternatives = [*(kept for kept in reserve.alternatives if kept.change != change), alternative]

    # ── sizes ────────────────────────────────────────────────────────────────────────────────────

    def _next_sizes(self, plays: list[_Played]) -> Sizes | None:
        """None if the smallest sizes are known, or if a pool has no size that is enough."""
        # The last play must not end the search without any advice.
        plays_left = self._plays_left if self._plays_left > 1 or _best(plays) else 0
        sizes = {}
        for pool in {pool for played in plays for pool in (*played.sizes, *played.outcome.refused_for_lack)}:
            results = [self._result(played, pool) for played in plays]
            if is_hopeless(results, self._ample(pool)):
                return None
            sizes[pool] = next_size(results, self._ample(pool), plays_left)
        candidates: list[Sizes] = [sizes]
        if best := _best(plays):  # a pool may have been short only while another pool was
            candidates += _halves(best.sizes).values()
        return next((candidate for candidate in candidates if not _was_played(candidate, plays)), None)

    def _result(self, played: _Played, pool: str) -> Result:
        doublings = played.sizes.get(pool, 0)
        fullness = [self._peak(pool) / (self._unchanged.subnet(pool).size << doublings)]
        for reserve in played.outcome.reserves:
            if reserve.pool == pool and (needed := _needed(reserve)):
                owned = reserve.free_at_start + reserve.running_at_start
                fullness.append(needed / owned if owned else inf)
        return Result(doublings, played.outcome.refused_for_lack.get(pool, 0), max(fullness))

    def _ample(self, pool: str) -> int:
        """The size at which the share of one host is twice what a whole side needs, if the pool has shares."""
        needed = max(map(_needed, self._dry(pool)), default=self._peak(pool))
        addresses = 2 * SHARES_PER_MEMBER * len(self._deployment.loads) * max(SHARE_MIN, needed) + self._peak(pool)
        if not pool:
            whole = self._unchanged.subnet("").range
            addresses += sum(subnet.size for subnet in self._subnets.values() if whole.covers(subnet.range))
        # At least one doubling is tried, so that the answer says why there is no room.
        return max(1, min(self._doublings(pool, addresses), self._unchanged.most_doublings(pool)))

    def _size_for_equal_parts(self, pool: str) -> int:
        hosts = len(self._deployment.hosts)
        sides = (_needed(reserve) * hosts / len(reserve.hosts) for reserve in self._dry(pool))
        return min(self._doublings(pool, max([self._peak(pool), *sides])), self._ample(pool))

    def _doublings(self, pool: str, addresses: float) -> int:
        return ceil(log2(max(1, addresses / self._unchanged.subnet(pool).size)))

    def _dry(self, pool: str) -> list[Reserve]:
        return [reserve for reserve in self._outcome.reserves if reserve.pool == pool and reserve.lacked]

    def _peak(self, pool: str) -> float:
        """About the most containers that all hosts run in a pool."""
        if pool not in self._peaks:
            deployment = self._deployment
            self._peaks[pool] = Use(deployment, list(deployment.loads), pool, 0).peak(deployment.duration_ms)
        return self._peaks[pool]


def _needed(reserve: Reserve) -> int:
    return reserve.running_at_start + reserve.free_at_start - reserve.fewest_free + reserve.lacked


def _best(plays: list[_Played]) -> _Played | None:
    enough = (played for played in plays if not played.outcome.refused_for_lack)
    return min(enough, key=lambda played: played.added, default=None)


def _was_played(sizes: Sizes, plays: list[_Played]) -> bool:
    return any(Counter(played.sizes) == Counter(sizes) for played in plays)  # a pool that is missing counts as 0


def _halves(sizes: Sizes) -> dict[str, Sizes]:
    """For each pool that has grown: the same sizes, with only that pool halved."""
    return {pool: {**sizes, pool: doublings - 1} for pool, doublings in sorted(sizes.items()) if doublings}


def _advice(plays: list[_Played]) -> Advice | None:
    best = _best(plays)
    if best is None:
        return None
    halves = _halves(best.sizes)
    if not halves:
        return Advice(best.edits, None)
    smallest = [pool for pool, sizes in halves.items() if _was_played(sizes, plays)]
    return Advice(best.edits, "too small" if len(smallest) == len(halves) else "unknown", smallest)
