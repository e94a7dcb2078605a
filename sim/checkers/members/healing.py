"""After faults end, all rings become equal within a few rounds of gossip (docs/design/members.md, "Gossip").

In 99 % of the cases push-pull spreading takes at most `log3 n + ln ln n + 3` rounds (Karp et al. 2000, confirmed by
measurement). Before that, hosts need time to notice dead connections and to dial again.
"""

from math import ceil, log
from typing import override

from sim.checkers.base import Checker
from sim.world.cluster import BareWorld
from sim.world.network import CUT_NOTICED_MS, HALF_OPEN_MS

POLL_MS = 100
RECONNECT_MS = CUT_NOTICED_MS[1] + 2 * 2_000 + 1_500
"""The time to notice a cut, wait for the longest pause between dials, fail once, and dial again."""
VIOLATION = 3
"""The limit for every seed, as a multiple of the limit for 99 % of them."""


class ConvergesInTime(Checker):
    """Measures the time from the end of the last fault until all rings are equal."""

    def __init__(self, world: BareWorld) -> None:
        super().__init__(world)
        self.took_ms: int | None = None
        self._since = 0

    @property
    def expected_ms(self) -> int:
        """The limit for 99 % of all runs."""
        hosts = max(3, len(self.world.members()))
        round_ms = next(iter(self.world.hosts.values())).settings.anti_entropy_ms
        noticed = HALF_OPEN_MS[1] if self.world.marks.get("fault half-open") else RECONNECT_MS
        # In a sparse mesh news needs several hops.
        return noticed + ceil((log(hosts, 3) + log(log(hosts)) + 3) * round_ms) * max(1, self.world.diameter)

    @override
    def healed(self) -> None:
        self._since = self.world.loop.now
        self._look()

    def _look(self) -> None:
        if self.world.converged:
            self.took_ms = self.world.loop.now - self._since
        elif self.world.loop.now - self._since > VIOLATION * self.expected_ms:
            self.fail(f"the rings differ {(self.world.loop.now - self._since) / 1000:.0f} s after the last fault")
        else:
            self.world.loop.after(POLL_MS, self._look)
