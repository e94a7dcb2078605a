"""Says whether the plan has room for more pools.

A host of release 0.7 has room for a large plan only with a floor. It would drop a part of the plan, and issue the
addresses of the missing pools to anybody. So a plan grows past 256 pools only behind the gate
(documents/forgetting.py).
"""

from collections.abc import Callable
from functools import partial

from ringipam.core.documents.forgetting import POOLS_MIN, Forgetting
from ringipam.core.part import Part
from ringipam.core.state import State
from ringipam.errors import NoSpaceError, NotReadyError
from ringipam.model.plan import POOLS_MAX, POOLS_MAX_BEFORE


class RoomForPools(Part):
    def __init__(self, state: State, forgetting: Forgetting) -> None:
        super().__init__(state)
        self._forgetting = forgetting
        self._obstacle = "they have not been asked yet"

    @property
    def most(self) -> int:
        return POOLS_MAX if self.shared.has_floor else POOLS_MAX_BEFORE

    def make(self, pools: int, then: Callable[[], None]) -> None:
        """Try to make room for a plan with so many pools. `then` is called in any case, perhaps at once."""
        if pools >= POOLS_MIN:
            self._forgetting.close_gate(partial(self._asked, then))
        else:
            then()

    def _asked(self, then: Callable[[], None], obstacle: str) -> None:
        self._obstacle = obstacle
        then()

    def check(self, pools: int) -> None:
        """Raise an error if the plan may not grow to so many pools now."""
        if pools <= max(self.most, len(self.pools.all)):
            return
        if pools > POOLS_MAX:
            raise NoSpaceError(f"the address plan can have {POOLS_MAX:,} pools and networks, which is the most")
        raise NotReadyError(
            f"the address plan can have more than {POOLS_MAX_BEFORE} pools and networks only once every member has"
            f" answered: {self._obstacle}"
        )
