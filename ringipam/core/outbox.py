"""Output commit: nothing after a `Persist` becomes visible before that `Persist` is on disk.

Effects wait in one queue. A `Persist` waits, is committed, and then leaves the queue, which lets out the effects behind
it. Changes that arrive during one commit share the next commit (group commit). If a commit fails, the whole queue is
dropped. There is one exception to the order: a probe or a message about a virtual address may go ahead of records
that it does not depend on (core/passing.py). A grant or an answer with a lease never does.

The runtime and the simulator both use the outbox.
"""

from collections import deque
from collections.abc import Iterable
from itertools import dropwhile
from operator import countOf

from ringipam.api.leases import AllLeased, Leased
from ringipam.core.durable import Change, DropLease
from ringipam.core.events import Close, Dial, Effect, FindPastLeases, LeaseEnded, Log, Persist, Rebuild, Reply, Send
from ringipam.errors import NotReadyError

Visible = Send | Close | Dial | Reply | Log | LeaseEnded | FindPastLeases | Rebuild


class Outbox:
    """The queue of effects (docs/design/core.md, "One protocol core, two drivers").

    Call `push`, then execute `visible()`. If `commit()` returns changes, store them, call `committed()`, and continue
    with `visible()`. There is at most one commit at a time.
    """

    def __init__(self) -> None:
        self._queue: deque[Effect] = deque()
        self._committing = 0
        """How many `Persist` effects the current commit stores. They are the first `Persist` effects in the queue."""
        self._looked_at = 0
        """How many of the first effects in the queue are known not to pass."""
        self._is_barred = False
        """Whether those first effects include a record that nothing may pass."""
        self._led: tuple[int, ...] = ()
        """The links on which those first effects include a message that `leads`."""

    def push(self, effects: Iterable[Effect]) -> None:
        self._queue.extend(effects)

    def visible(self) -> list[Visible]:
        """The effects to execute now, in order: all before the first `Persist`, then those that pass."""
        out: list[Visible] = []
        while self._queue and not isinstance(self._queue[0], Persist):
            out.append(self._queue.popleft())  # type: ignore[arg-type]  # the loop condition excludes Persist
        if self._queue and self._queue[0].passable and Rebuild not in map(type, out):  # type: ignore[union-attr]
            out += self._passing()
        return out

    def _passing(self) -> list[Visible]:
        """Take the effects that may pass all records before them. Each effect is examined once per commit."""
        out: list[Visible] = []
        new = [self._queue.pop() for _ in range(len(self._queue) - self._looked_at)]
        for effect in reversed(new):
            kept = effect
            if isinstance(effect, Persist):
                self._is_barred |= not effect.passable
            elif isinstance(effect, Send) and effect.leads:
                self._led += (effect.link,)
            elif isinstance(effect, (Send, Reply)) and not self._is_held(effect):
                if effect.passes:
                    out.append(effect)
                    continue
                if isinstance(effect, Send) and effect.meanwhile is not None:
                    out.append(Send(effect.link, effect.meanwhile))
                    kept = Send(effect.link, effect.message)
            self._queue.append(kept)
        self._looked_at = len(self._queue)
        return out

    def _is_held(self, effect: Send | Reply) -> bool:
        return self._is_barred or (isinstance(effect, Send) and effect.link in self._led)

    def commit(self) -> tuple[Change, ...]:
        """Start a commit of all waiting changes. Empty if there are none, or during a commit."""
        if self._committing:
            return ()
        changes: list[Change] = []
        for effect in self._queue:
            if isinstance(effect, Persist):
                self._committing += 1
                changes += effect.changes
            elif isinstance(effect, Rebuild):
                break  # later changes come from the old peer, and must not get into the new peer's data
        return tuple(changes)

    @property
    def wanted(self) -> bool:
        """Whether `commit` would return changes once the visible effects are executed."""
        return not self._committing and Persist in map(type, self._queue)

    @property
    def awaited(self) -> int | None:
        """The first request whose answer waits for the next commit.

        Answers that pass may leave sooner, and are skipped.
        """
        held = dropwhile(lambda effect: not isinstance(effect, Persist), self._queue)
        return next((effect.request for effect in held if isinstance(effect, Reply) and not effect.passes), None)

    @property
    def alone(self) -> bool:
        """Whether the next commit has the changes of one step only."""
        return countOf(map(type, self._queue), Persist) == 1

    @property
    def committing(self) -> bool:
        return self._committing > 0

    def committed(self) -> None:
        """The current commit is on disk, so its `Persist` effects no longer hold anything back.

        If a lease was released while its answer waited, the answer becomes an error, as the address is free again.
        """
        dropped: set[str] = set()
        kept: deque[Effect] = deque()
        for effect in self._queue:
            if isinstance(effect, Persist):
                for change in effect.changes:
                    if isinstance(change, DropLease):
                        dropped.add(change.lease)
                if self._committing:
                    self._committing -= 1
                    continue
            kept.append(effect)
        self._queue = deque([_unless_dropped(effect, dropped) for effect in kept]) if dropped else kept
        self._looked_at = 0
        self._is_barred = False
        self._led = ()

    def failed(self) -> None:
        """The commit failed. Drop everything after it; the peer is rebuilt from the disk (safety.md S14)."""
        self._queue.clear()
        self._looked_at = 0
        self._is_barred = False
        self._led = ()
        self._committing = 0


def _unless_dropped(effect: Effect, dropped: set[str]) -> Effect:
    """Return the effect, or an error if the effect is an answer with a dropped lease."""
    if isinstance(effect, Reply) and isinstance(effect.answer, (Leased, AllLeased)):
        answer = effect.answer
        leased = answer.leased if isinstance(answer, AllLeased) else (answer,)
        if any(given.lease.lease in dropped for given in leased):
            text = "the lease was released again before its holder was told: ask again"
            return Reply(effect.request, NotReadyError(text))
    return effect
