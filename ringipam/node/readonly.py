"""A read-only view of the last durable state, for the time in which the disk fails."""

from collections.abc import Sequence

import trio

from ringipam.api.defaults import ShowPreferred
from ringipam.api.leases import Leases
from ringipam.api.request import Answer, Verb
from ringipam.api.views import HealthReport, ShowConflicts, ShowRing, ShowStatus, StatusReport
from ringipam.core.durable import Stored
from ringipam.core.events import Asked, Reply
from ringipam.core.peer import Feature, Peer
from ringipam.core.rng import Rng
from ringipam.core.settings import Settings
from ringipam.errors import RingIpamError, StoreError


def is_shown(verb: Verb) -> bool:
    """Return whether the database has the answer. It has no health of peers, and no leases of other hosts."""
    if isinstance(verb, Leases):
        return not verb.cluster
    return isinstance(verb, ShowStatus | ShowPreferred | ShowRing | ShowConflicts)


class ReadOnlyView:
    """A peer that is never started. It shows the durable state and refuses everything else (safety.md S14, S15)."""

    def __init__(
        self,
        settings: Settings,
        durable: Stored,
        now: int,
        failure: StoreError,
        features: Sequence[Feature],
        *,
        readable: bool,
    ) -> None:
        """Create the view. Unless the database is `readable`, `durable` contains only the peer id."""
        self.failure = failure
        """Why the disk cannot be used, as of the last attempt."""
        self._peer = Peer(settings, durable, Rng(0), now, features)
        self._now = now
        self._readable = readable

    async def ask(self, verb: Verb) -> Answer:
        """Return the answer as of the last successful commit.

        Raises StoreError for requests that need the disk or other hosts.
        """
        await trio.lowlevel.checkpoint()
        if not is_shown(verb) or not (self._readable or isinstance(verb, ShowStatus | ShowPreferred)):
            raise StoreError(self.failure.message)
        effects = self._peer.step(Asked(0, verb), self._now)
        answer = next(effect.answer for effect in effects if isinstance(effect, Reply))
        if isinstance(answer, RingIpamError):
            raise answer
        if isinstance(answer, StatusReport):
            if not self._readable:
                answer.warnings.append("the database cannot be read, so this host's leases and ranges are not shown")
            answer.state = "refusing"
            answer.reason = self.failure.message
            answer.serving = False
            answer.peers = HealthReport(alive=0, suspect=0, dead=0)  # there are no connections
        return answer
