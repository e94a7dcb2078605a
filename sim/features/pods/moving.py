"""Simulated kubelets, which start pods with fixed names on changing hosts. They ask as features/pods/host.py does."""

from collections.abc import Callable
from functools import partial
from typing import override

from msgspec import Struct, json

from ringipam.api.leases import AllLeased, Allocate, AllocateAll, LeaseList, Release
from ringipam.api.request import Answer, Verb
from ringipam.core.documents.kinds import STAYS
from ringipam.core.durable import Change, PutLease
from ringipam.core.events import Effect, Event
from ringipam.errors import InUseError, NotFoundError
from ringipam.features.pods.requests import ChooseKept, Chosen, ForgetKept, NoteKept
from ringipam.features.pods.tables import Keep
from ringipam.model.address import address_text
from ringipam.model.attachment import INTERFACE, NAMESPACE, NETWORK, POD, SAME, SET
from ringipam.model.lease import VIA
from sim.assembly import World
from sim.checkers.base import Checker, restored
from sim.world.host import Host
from sim.world.names import KEPT_POD

NAMES = ("pg-0", "pg-1", "pg-2")
TIMEOUT_MS, LOOK_MS = 3_000, 100
FORCED = 200
"""The share, in per mille, of pods whose successor starts while they run."""
FORGOTTEN = 100
"""The share of failed starts after which an operator runs `kept forget`."""
PAUSED = 50
"""The share of pods that stay away for long."""
PAUSE_MS = 30_000
MOVED = "a pod got its address on another host"
REFUSED = "a pod was refused its address, as its predecessor runs"
SITUATIONS = MOVED, REFUSED


class MovingPods(Checker):
    """Also checks that a host allocates no address which it knows as kept."""

    def __init__(self, world: World, begin_ms: int, until_ms: int) -> None:
        super().__init__(world)
        self._rng = world.stream("pods")
        self.tables: dict[str, Struct] = {"keep/db": Keep(("db/pg-*",), self._rng.pick(("5s", "1h")))}
        self._until_ms = world.loop.now + until_ms
        self._count = 0
        self._known: set[str] = set()
        """The numbers of all leases so far."""
        self._last: dict[str, tuple[str, int]] = {}
        """Pod → the host and the address of its last start."""
        for name in NAMES:
            world.act_after(begin_ms + self._rng.below(2_000), self._start, name)

    @override
    def changed(self, host: Host, event: Event | None, effects: list[Effect], changes: tuple[Change, ...]) -> None:
        for change in changes:
            if not isinstance(change, PutLease) or change.lease.lease in self._known:
                continue
            lease = change.lease
            self._known.add(lease.lease)
            document = (
                host.peer.shared.contents.get(STAYS.name(address_text(lease.at))) if host.peer is not None else None
            )
            if not document or json.decode(document).get("is_forgotten") or lease.lease in restored(changes):
                continue
            asked = self.world.wanted(host.name, lease.id)
            if asked and all(isinstance(verb, Allocate) for verb in asked):
                self.fail(f"{host.name} allocated {lease.address} to {lease.id}, although it is kept: {document}")

    def _ask(self, host: str, verb: Verb, then: Callable[[Answer], None]) -> None:
        """Call `then` with the answer, or with None if the host has crashed."""
        request = self.world.ask(host, verb)

        def look() -> None:
            if request.open:
                self.world.loop.after(LOOK_MS, look)
            else:
                then(request.answer)

        self.world.loop.after(1, look)

    def _start(self, name: str) -> None:
        if self.world.loop.now >= self._until_ms:
            return
        self._count += 1
        host = self._rng.pick(sorted(self.world.hosts))
        container = f"{KEPT_POD}-{self._count}"
        labels = {VIA: "cni", NETWORK: "pods", INTERFACE: "eth0", SET: "0", NAMESPACE: "db", POD: name}
        verb = AllocateAll((Allocate(container, None, TIMEOUT_MS, labels=labels, same=SAME),), TIMEOUT_MS)
        added = partial(self._added, name, host, container)
        self._ask(
            host,
            ChooseKept(verb),
            lambda chosen: self._ask(host, chosen.verb, added) if isinstance(chosen, Chosen) else added(chosen),
        )

    def _added(self, name: str, host: str, container: str, answer: Answer) -> None:
        rng, after = self._rng, self.world.act_after
        if not isinstance(answer, AllLeased):
            if isinstance(answer, InUseError):
                self.world.mark(REFUSED)
            if rng.chance(FORGOTTEN):
                self.world.ask(host, ForgetKept(f"db/{name}"))
            self._stop(host, container)
            after(rng.between(200, 1_500), self._start, name)
            return
        (lease,) = answer.leases
        self.world.ask(host, NoteKept((lease,)))
        before_on, before_at = self._last.get(name, (host, 0))
        if before_on != host and before_at == lease.at:
            self.world.mark(MOVED)
        self._last[name] = host, lease.at
        runs_ms = rng.between(500, 6_000)
        after(runs_ms, self._stop, host, container)
        gap_ms = PAUSE_MS if rng.chance(PAUSED) else rng.below(500)
        after(runs_ms // 2 if rng.chance(FORCED) else runs_ms + gap_ms, self._start, name)

    def _stop(self, host: str, container: str) -> None:
        """A DEL is repeated until the daemon has answered."""

        def answered(answer: Answer) -> None:
            if not isinstance(answer, LeaseList | NotFoundError) and self.world.loop.now < self._until_ms:
                self.world.loop.after(2_000, self._stop, host, container)

        self._ask(host, Release(container), answered)
