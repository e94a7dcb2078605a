"""Open pages in runs with all features. Their questions must be answered, and disturb nothing."""

from typing import Any, override

from ringipam.api.request import Verb
from ringipam.errors import RingIpamError
from ringipam.features.page.requests import Find, ShowHosts, ShowMap
from ringipam.model.address import parse_cidr
from sim.assembly import World
from sim.checkers.base import Checker
from sim.checkers.holders.use import EachAddressHasOneUser
from sim.features.feature import Feature
from sim.world.requests import Request

CHANCE = 125
"""In how many of a thousand runs somebody looks."""
LOOK_MS = 1_500


class TheMapAddsUp(Checker):
    """No map shows more owned or leased addresses than there are."""

    def __init__(self, world: World, uses: EachAddressHasOneUser) -> None:
        super().__init__(world)
        self._rng = world.stream("page")
        if self._rng.chance(CHANCE):
            world.watch(self)
            world.loop.after(LOOK_MS, self._look)

    def _look(self) -> None:
        if not self.world.healing:
            verbs: list[Verb] = [ShowHosts(), ShowMap(self.world.address_range), Find("1")]
            self.world.ask(self._rng.pick(sorted(self.world.hosts)), self._rng.pick(verbs))
            self.world.loop.after(LOOK_MS, self._look)

    @override
    def answered(self, request: Request) -> None:
        if not isinstance(request.verb, ShowMap) or isinstance(request.answer, RingIpamError):
            return
        found: Any = request.answer
        size = parse_cidr(found["cidr"]).size
        if sum(owner["owned"] for owner in found["owners"]) > size:
            self.fail(f"the map of {request.host} has more owned addresses than {found['cidr']}")
        if any(cell.get("leased", 0) > size // len(found["cells"]) for cell in found["cells"]):
            self.fail(f"a cell in the map of {request.host} has more leases than addresses")
        if found["copied"]:
            self.world.mark("a map shows the leases of a host from their copy")


FEATURE = Feature(TheMapAddsUp, situations=("a map shows the leases of a host from their copy",))
