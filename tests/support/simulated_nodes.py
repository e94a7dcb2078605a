"""Lets the HTTP API serve a host of a simulated world."""

from ringipam.api.request import Answer, Verb
from ringipam.errors import RingIpamError
from sim.assembly import World
from sim.play.site import answer_of
from support.verbs import until

LIMIT_MS = 120_000


class SimulatedNode:
    """Simulated time passes while a request waits, and at no other moment."""

    def __init__(self, world: World, host: str) -> None:
        self._world = world
        self._host = host
        self._defect: Exception | None = None

    async def ask(self, verb: Verb) -> Answer:
        world = self._world
        try:
            until(world, lambda: world.hosts[self._host].up, LIMIT_MS)  # it may be becoming a new peer
            request = world.ask(self._host, verb)
            until(world, lambda: not request.open, LIMIT_MS)
            return answer_of(request)
        except RingIpamError:
            raise
        except Exception as defect:
            self._defect = defect
            raise

    def check(self) -> None:
        """Raise what has gone wrong in the world. The API turns that into a refusal, which a test may expect."""
        if self._defect is not None:
            raise self._defect
