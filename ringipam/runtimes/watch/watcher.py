"""Releases the addresses of containers that are gone, if they got them without a driver (docs/watcher.md).

`ringipam allocate $(docker create …)` ties a lease to a container, and only the container's engine knows when the
container is gone. Each engine has a watch. It follows the engine's events and, as events can be lost, also reads its
list of containers. The rules:

* While an engine does not answer, no lease of its containers is released.
* A container counts as gone only if this engine has shown it before with the same data, or reports its removal.
* A container keeps its leases while another one is running in its network namespace, or while a process has one of
  their addresses: an engine that has lost its data takes running containers for stopped or gone.
* Just before a release, the engine is asked about the container once more.
* A lease is released by its number (safety.md S22), and only if it has no label `ringipam.via`.
"""

import re
import time
from collections.abc import AsyncIterator, Collection, Sequence
from contextlib import asynccontextmanager, suppress
from itertools import chain, repeat
from os.path import exists
from pathlib import Path
from typing import NoReturn

import trio

from ringipam.api.leases import Allocate, AllocateAll, AllocateBlock, ClaimAddress, leased_in
from ringipam.api.request import Answer, Verb
from ringipam.errors import InUseError, RingIpamError
from ringipam.log import get_logger
from ringipam.model.lease import CONTAINER, SHORT_ID_LENGTH, Lease
from ringipam.runtimes.apiclient import ApiError, RefusedError
from ringipam.runtimes.engine import CONTAINER_ID, STOPPED, Engine, Identity, State, UntilSocket, at_once, read_event
from ringipam.runtimes.leases import RuntimeLeases
from ringipam.runtimes.watch.sightings import FILE, SeenContainers
from ringipam.server.routes import Asker

GRACE_S = 30.0
"""How long a container may be stopped before its addresses are released. A restart takes less."""
CLOCKS_DIFFER_S = 1.0
"""An engine records the end of a container a moment before or after it sends the event."""
FIRST_LOOK_S = 5.0
"""Time between the first and the second reading of the list. The event stream may lack what happened while it
started."""
CHECK_INTERVAL_S = 60.0
RETRY_S = 3.0
ENDING_S = 3.0
"""How long a request waits for the namespace of a stopped container to end."""
HOLDER = re.compile(f"[0-9a-f]{{{SHORT_ID_LENGTH}}}|{CONTAINER_ID.pattern}")
ENDED = "it ended its stream of events"
LEFT_BEHIND = (
    "{id} has stopped, and {address} is still in a network namespace (see the log): stop its sidecars, or delete the"
    " namespace. If a socket keeps it, wait two minutes"
)
NO_ANSWER = (
    "{address} is in a network namespace, and {engine} does not say whether {id} still runs there: repeat the request"
    " when that engine answers. `ringipam lookup` shows the address"
)
OTHER_DATA = (
    "the engine at {path} has started without its data, so its former containers ({count}, such as {id}) keep their"
    " addresses. Mount the engine's data. If the data is gone for good, release the addresses"
)

logger = get_logger()


@asynccontextmanager
async def open_watcher(
    asker: Asker, sockets: Sequence[Path], data_dir: Path, until_socket: UntilSocket = at_once
) -> AsyncIterator[Watcher]:
    """Watch the engines at `sockets`, also those that start later, until the block ends. Never raises.

    `data_dir` must exist.
    """
    sightings = await trio.to_thread.run_sync(SeenContainers, data_dir / FILE)
    watches = [_Watch(asker, Engine(path, until_socket), sightings) for path in sockets]
    async with trio.open_nursery() as nursery:
        nursery.start_soon(sightings.keep)
        for watch in watches:
            nursery.start_soon(watch.run)
        yield Watcher(asker, watches)
        nursery.cancel_scope.cancel()


class Watcher:
    """Passes each request on to another asker, and notes for which containers addresses are requested.

    A request for a stopped container restarts its grace period. Otherwise its address could be released between the
    answer and the container's start. It is refused while the former namespace has the address, as a start makes a new
    one.
    """

    def __init__(self, asker: Asker, watches: Sequence[_Watch]) -> None:
        self._asker = asker
        self._watches = watches

    async def ask(self, verb: Verb) -> Answer:
        requests = _requests(verb)
        if not requests:
            return await self._asker.ask(verb)
        holders = {request.id for request in requests}
        if claims := [request for request in requests if isinstance(request, ClaimAddress)]:
            for watch in self._watches:
                await watch.check_claims(claims)
        for holder in holders:
            for watch in self._watches:
                if holder in watch.releasing:
                    await watch.releasing[holder].wait()
            self._mark(holder)
        try:
            answer = await self._asker.ask(verb)
            if again := [leased.lease for leased in leased_in(answer) if not leased.new]:
                for watch in self._watches:
                    await watch.check_unused(again)
            return answer
        finally:
            for holder in holders:
                self._mark(holder)

    def notices(self) -> list[str]:
        """Return which engines or containers cannot be watched, for the operator."""
        return [text for watch in self._watches for text in (watch.notice, watch.other_data_notice) if text]

    def _mark(self, holder: str) -> None:
        for watch in self._watches:
            watch.asked(holder)


def _requests(verb: Verb) -> list[Allocate | AllocateBlock | ClaimAddress]:
    """Return the requests for addresses or blocks in a verb."""
    if isinstance(verb, AllocateAll):
        return list(verb.requests)
    return [verb] if isinstance(verb, (Allocate, AllocateBlock, ClaimAddress)) else []


class _Watch:
    """Watches the containers of one engine."""

    def __init__(self, asker: Asker, engine: Engine, sightings: SeenContainers) -> None:
        self.notice = ""
        """Why the containers are not watched although the engine's socket is there."""
        self.other_data_notice = ""
        self.releasing: dict[str, trio.Event] = {}
        """An event for each holder whose lease is being released. New requests for the holder wait for it."""
        self._leases = RuntimeLeases(asker, via="")
        self._engine = engine
        self._sightings = sightings
        self._identity = Identity("")
        self._present: dict[str, str] = {}
        """Full ids of the existing containers, by full and by short id."""
        self._ends_s: dict[str, float] = {}
        """When the grace period of each stopped container ends, soonest first."""
        self._ended: set[str] = set()
        """The containers that were stopped when they were last seen, also after their grace period."""
        self._has_list = self._has_events = False
        """With both, `_ended` is current."""
        self._stopped = trio.Event()

    async def check_claims(self, claims: Sequence[ClaimAddress]) -> None:
        """Like `check_unused`, before the node is asked. A claim changes the lease that it gets again."""
        for claim in claims:
            if self._may_have_ended(claim.id):
                leases = await self._leases.of(claim.id)
                await self.check_unused([lease for lease in leases if lease.at == claim.address])

    async def check_unused(self, leases: Sequence[Lease]) -> None:
        """Raise InUseError if one of these belongs to a stopped container, and a namespace still has its address."""
        for lease in leases:
            if await self._left_behind(lease):
                await trio.sleep(ENDING_S)
                if why := await self._left_behind(lease):
                    raise InUseError(why.format(id=lease.id, address=lease.address, engine=self._engine.path))

    def _may_have_ended(self, holder: str) -> bool:
        if self._has_list and self._has_events:
            return self._present.get(holder) in self._ended
        return HOLDER.fullmatch(holder) is not None and (exists(self._engine.path) or self._has_shown(holder))

    def _has_shown(self, holder: str) -> bool:
        return holder in self._present or self._sightings.has(self._engine.path, holder)

    async def _left_behind(self, lease: Lease) -> str:
        """Return the refusal if the next start of a container may give its address to a second namespace, or ""."""
        if lease.via or not self._may_have_ended(lease.id) or not await self._may_be_used(lease):
            return ""
        why, state = NO_ANSWER, None
        with trio.move_on_after(RETRY_S), suppress(ApiError, OSError):  # the event of its start may be late or lost
            state = await self._engine.state(self._present.get(lease.id, lease.id))
            why = LEFT_BEHIND  # only if the engine has answered
        if not (state.status in STOPPED if state else self._has_shown(lease.id)):
            return ""
        return why if why == NO_ANSWER or not await self._leases.unused([lease]) else ""  # which logs it

    async def _may_be_used(self, lease: Lease) -> bool:
        if lease.span.size > 1:
            return not await self._leases.unused([lease])
        return any(await self._leases.still_used({lease.at}))  # which logs nothing

    def asked(self, holder: str) -> None:
        """Note that an address is requested for `holder`."""
        container = self._present.get(holder)
        if container is not None:
            self._note_seen([container])
            if container in self._ends_s:
                self._begin_grace(container)

    # ── the connection to the engine ─────────────────────────────────────────────────────────────

    async def run(self) -> NoReturn:
        while True:
            why = ""  # stays empty if the engine is not installed
            try:
                if self._engine.path.is_socket():
                    await self._follow()
            except* Exception as failed:
                match error := failed.exceptions[0]:
                    case OSError():
                        why = error.strerror or str(error)
                    case ApiError() | RingIpamError():
                        why = str(error)
                    case _:  # a bug here must not end the daemon
                        logger.exception("the watch over %s failed", self._engine.path)
                        why = f"internal error: {error!r}"
            notice = why and f"the containers of {self._engine.path} are not watched: {why}"
            if notice not in ("", self.notice):
                logger.warning("%s", notice, extra={"kind": "not watched"})
            self.notice = notice
            self._has_list = False
            await trio.sleep(RETRY_S)
            if not notice:
                await self._engine.until_there()

    async def _follow(self) -> None:
        """Watch until the engine is lost, then raise the reason."""
        self._identity = await self._engine.identity()
        self._ends_s.clear()  # grace periods start again, as the engine could not be asked
        self._present.clear()
        async with trio.open_nursery() as nursery:
            for task in (self._listen, self._look_regularly, self._wait_for_graces):
                nursery.start_soon(task)

    @property
    def _key(self) -> str:
        return f"{self._engine.path} {self._identity.root}"

    def _note_seen(self, containers: Collection[str]) -> None:
        self._sightings.add(self._key, containers, self._identity.data_id)

    async def _check_engine(self) -> None:
        """Raise ApiError if another engine answers now. That can happen while the event stream is still open."""
        if await self._engine.identity() != self._identity:
            raise ApiError("another engine answers there now")

    async def _listen(self) -> None:
        why = await self._read_events()
        logger.warning(
            "%s sends no events, so its containers are listed every %s s: %s", self._engine.path, CHECK_INTERVAL_S, why
        )
        while True:
            await trio.sleep(CHECK_INTERVAL_S)
            await self._read_events()

    async def _read_events(self) -> str:
        """Return why there are none. With `events_logger = "none"`, Podman refuses the stream, or ends it at once."""
        begun_s = trio.current_time()
        try:
            async with self._engine.events() as events:
                await self._check_engine()  # otherwise containers would be noted for the engine that answered before
                async for event in events:
                    self._has_events = True
                    await self._handle_event(event)
            if self._has_events or trio.current_time() > begun_s + RETRY_S:
                raise ApiError(ENDED)
        except RefusedError as error:
            return str(error)
        finally:
            self._has_events = False
        await self._check_engine()  # it may have stopped
        return ENDED

    async def _look_regularly(self) -> None:
        for pause_s in chain([FIRST_LOOK_S], repeat(CHECK_INTERVAL_S)):
            await self._look()
            if self.notice or pause_s == FIRST_LOOK_S:
                logger.info("watching the containers of %s", self._engine.path)
                self.notice = ""
            await trio.sleep(pause_s)

    # ── containers ───────────────────────────────────────────────────────────────────────────────

    async def _handle_event(self, event: bytes) -> None:
        container, action = read_event(event)
        if action in ("create", "start"):
            self._ended.discard(container)
            self._ends_s.pop(container, None)
            if await self._is_present(container) and await self._leases_of(container):
                self._note_seen([container])
        elif action in ("die", "died"):  # Docker's term, and that of Podman's own API
            if container in self._present:  # otherwise the next list shows whether it is this engine's
                self._ended.add(container)
                self._begin_grace(container)
        elif action in ("destroy", "remove"):  # Docker's term, and Podman's
            self._ends_s.pop(container, None)
            for name in _names(container):
                self._present.pop(name, None)
            await self._release_all(container)

    async def _is_present(self, container: str) -> bool:
        """Return whether this engine has a container. Podman also sends the events of those with another `--root`."""
        if container not in self._present and await self._state(container) is not None:
            self._present |= _names(container)
        return container in self._present

    async def _look(self) -> None:
        """Catch up with missed events."""
        states = await self._engine.containers()
        await self._check_engine()
        self._present = {name: container for container in states for name in _names(container)}
        self._ended = {container for container, status in states.items() if status in STOPPED}
        self._has_list = True
        seen = self._sightings.of(self._key)
        holders = {lease.id for lease in await self._leases.of()}
        held = {container for container in {*states, *seen} if not holders.isdisjoint(_names(container))}
        self._note_seen(held & states.keys())
        missing = held - states.keys()
        data_id = self._identity.data_id
        away = {container for container in missing if self._sightings.is_of_other_data(container, data_id)}
        self._warn_of_other_data(sorted(name for container in away for name in _names(container) if name in holders))
        for container in sorted(held - away):
            if container in states:
                if states[container] in STOPPED and container not in self._ends_s:
                    self._begin_grace(container)
            elif await self._state(container) is None:  # otherwise it is newer than the list
                await self._release_all(container)
        self._sightings.discard(self._key, seen - held)

    def _warn_of_other_data(self, holders: Sequence[str]) -> None:
        notice = OTHER_DATA.format(path=self._engine.path, count=len(holders), id=holders[0]) if holders else ""
        if notice and not self.other_data_notice:
            logger.warning("%s", notice)
        self.other_data_notice = notice

    def _begin_grace(self, container: str) -> None:
        self._ends_s.pop(container, None)  # to move it to the end
        self._ends_s[container] = trio.current_time() + GRACE_S
        self._stopped.set()

    async def _wait_for_graces(self) -> None:
        while True:
            while not self._ends_s:
                self._stopped = trio.Event()
                await self._stopped.wait()
            container, end_s = next(iter(self._ends_s.items()))
            await trio.sleep_until(end_s)
            await self._end_grace(container, end_s)
            if self._ends_s.get(container) == end_s:
                del self._ends_s[container]

    async def _end_grace(self, container: str, end_s: float) -> None:
        """Release the leases of a container if it is still stopped. Claimed ones stay until it is removed."""
        leases = await self._leases_of(container)
        if not any(lease.class_ == CONTAINER for lease in leases) or await self._is_in_use(container, leases):
            return  # if it has leases, a later check finds it again
        state = await self._state(container)
        if state is not None and time.time() - state.ended_s < GRACE_S - CLOCKS_DIFFER_S:
            self._begin_grace(container)  # it was started again, and the events were lost
            return
        for lease in leases:
            if self._ends_s.get(container) != end_s:
                return  # meanwhile it was started or removed, or an address was requested for it
            if state is None or (state.status in STOPPED and lease.class_ == CONTAINER):
                await self._release(lease, f"is {state.status if state else 'gone'}")

    async def _state(self, container: str) -> State | None:
        """Return the container's state, or None if it is gone. Raises ApiError if another engine answers."""
        state = await self._engine.state(container)
        if state is None:
            await self._check_engine()
        return state

    async def _release_all(self, container: str) -> None:
        """Release the leases of a container that is gone. If any is left, the next check tries again."""
        leases = await self._leases_of(container)
        if leases:
            self._note_seen([container])
            if await self._is_in_use(container, leases):
                return
        for lease in leases:
            await self._release(lease, "is gone")
        self._sightings.discard(self._key, [container])

    async def _is_in_use(self, container: str, leases: Sequence[Lease]) -> bool:
        """Return whether something still runs in the network of a container that has ended."""
        if container in await self._engine.joined_networks():
            return True
        return len(await self._leases.unused(leases)) < len(leases)

    async def _leases_of(self, container: str) -> list[Lease]:
        return [lease for name in _names(container) for lease in await self._leases.of(name)]

    async def _release(self, lease: Lease, why: str) -> None:
        self.releasing[lease.id] = trio.Event()
        try:
            released = await self._leases.release(lease)
        finally:
            self.releasing.pop(lease.id).set()
        if released:
            logger.info("released %s: the container %s %s", lease.address, lease.id, why)


def _names(container: str) -> dict[str, str]:
    """Return the ids under which a container may have leases, each with the full one.

    The container's name is not one of them, as another container may get the same name a moment later.
    """
    return {container: container, container[:SHORT_ID_LENGTH]: container}
