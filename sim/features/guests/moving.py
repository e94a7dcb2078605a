"""Simulated platforms, which connect a few machines on changing hosts. The daemons act as host/moves.py does."""

from collections.abc import Callable
from functools import partial
from typing import override

from ringipam.api.leases import Allocate, Leased, LeaseList, Leases
from ringipam.api.moves import AnswerQuestion, PlaceGuest, Question, Questions, TakeQuestions
from ringipam.api.request import Answer, Verb
from ringipam.core.events import Effect, Event
from ringipam.core.wire.members import Standing
from ringipam.errors import InUseError, RingIpamError
from ringipam.model.lease import Lease
from sim.assembly import World
from sim.checkers.base import Checker
from sim.world.host import Host

MACHINES = "machine:guest-0", "machine:guest-1"
PLATFORMS = 3
"""For each machine. They know nothing of each other."""
TIMEOUT_MS, LOOK_MS = 3_000, 20
SLOW, SLOW_MS = 100, 4_000
"""The share, in per mille, of callers that take long to make their link, and of guests that stay for long."""
MOVED = "a guest was connected on another host"
REFUSED = "a guest was refused, as it is connected elsewhere"
SITUATIONS = MOVED, REFUSED


class NoGuestOnTwoHosts(Checker):
    """Has the links and callers of all hosts. They outlast a daemon and its disk, but not a reboot."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._rng = world.stream("guests")
        self.links: dict[str, set[str]] = {}
        """The number of a lease → the hosts on which it has a link."""
        self.callers: dict[str, str] = {}
        """The mark of each caller that is at work → its host."""
        self._asked: dict[str, int] = {}

    def link(self, host: str, lease: Lease) -> None:
        for other in self.world.hosts.values():
            self._switch_off_if_removed(other, is_down=not other.up)
        hosts = self.links.setdefault(lease.lease, set())
        hosts.add(host)
        if len(hosts) > 1:
            self.fail(f"{lease.address} of {lease.id} is connected on {' and '.join(sorted(hosts))}")

    def ask(self, host: str, verb: Verb, then: Callable[[Answer], None]) -> None:
        """Call `then` with the answer, which is an error if the host has crashed."""
        request = self.world.ask(host, verb)

        def look() -> None:
            if request.open:
                self.world.loop.after(LOOK_MS, look)
            else:
                then(RingIpamError("no answer") if request.answered_ms is None else request.answer)

        self.world.loop.after(1, look)

    @override
    def rebooted(self, host: Host) -> None:
        self._end_guests(host)

    @override
    def restarted(self, host: Host) -> None:
        self._asked.pop(host.name, None)
        self._switch_off_if_removed(host, is_down=True)

    def _switch_off_if_removed(self, host: Host, *, is_down: bool) -> None:
        """The operator who has removed a host has made sure that its machine is off."""
        standings = (other.disk.durable.members.get(host.settings.peer) for other in self.world.hosts.values())
        if is_down and any(known and known[1] is Standing.REMOVED for known in standings):
            self._end_guests(host)

    def _end_guests(self, host: Host) -> None:
        self.callers = {mark: name for mark, name in self.callers.items() if name != host.name}
        for hosts in self.links.values():
            hosts.discard(host.name)

    @override
    def stepped(self, host: Host, event: Event | None, effects: list[Effect]) -> None:
        moves = getattr(host.peer, "moves", None)  # a `ReleasedPeer` shows none
        if moves is None:
            return
        if moves.is_leaving:
            self._end_guests(host)
        if moves.asked != self._asked.get(host.name, 0):
            self._asked[host.name] = moves.asked
            self.world.loop.after(1, self.ask, host.name, TakeQuestions(), partial(self._look, host))

    def _look(self, host: Host, answer: Answer) -> None:
        if not isinstance(answer, Questions):
            return
        for question in answer.questions:
            verb = AnswerQuestion(question, self._is_connected(host.name, question))
            self.world.loop.after(self._rng.below(100), self._tell, host, host.life, verb)

    def _is_connected(self, host: str, question: Question) -> bool:
        has_caller = any(mark in self.callers for mark in question.callers)
        return has_caller or host in self.links.get(question.lease.lease, ())

    def _tell(self, host: Host, life: int, verb: AnswerQuestion) -> None:
        if host.life == life:
            self.world.ask(host.name, verb)


class Platforms:
    def __init__(self, world: World, kernels: NoGuestOnTwoHosts) -> None:
        self._world = world
        self._kernels = kernels
        self._rng = world.stream("platforms")
        self._until_ms = 0
        self._calls = 0
        self._last: dict[str, str] = {}
        """The number of a lease → the host of its last link."""

    def start(self, begin_ms: int, until_ms: int) -> None:
        self._until_ms = self._world.loop.now + until_ms
        for machine in MACHINES * PLATFORMS:
            self._world.act_after(begin_ms + self._rng.below(2_000), self._start, machine)

    def _start(self, machine: str) -> None:
        if self._world.loop.now < self._until_ms:
            host = self._rng.pick(sorted(self._world.hosts))
            self._kernels.ask(host, Leases(machine, own=True), partial(self._connect, machine, host))

    def _start_later(self, machine: str) -> None:
        self._world.act_after(self._rng.below(1_500), self._start, machine)

    def _connect(self, machine: str, host: str, answer: Answer) -> None:
        if not isinstance(answer, LeaseList | Leased):
            self._start_later(machine)
        elif isinstance(answer, LeaseList) and not answer.leases:
            self._kernels.ask(host, Allocate(machine, None, TIMEOUT_MS), partial(self._connect, machine, host))
        else:
            lease = answer.lease if isinstance(answer, Leased) else answer.leases[0]
            self._calls += 1
            mark = str(self._calls)
            self._kernels.callers[mark] = host
            self._kernels.ask(host, PlaceGuest(lease, mark), partial(self._admitted, host, lease, mark))

    def _admitted(self, host: str, lease: Lease, mark: str, answer: Answer) -> None:
        if answer is None:
            peer = self._world.hosts[host].settings.peer
            self._world.loop.after(self._some_ms(), self._wire, host, lease, mark, peer)
            return
        if isinstance(answer, InUseError):
            self._world.mark(REFUSED)
        self._kernels.callers.pop(mark, None)
        self._start_later(lease.id)

    def _some_ms(self) -> int:
        return self._rng.below(SLOW_MS if self._rng.chance(SLOW) else 300)

    def _wire(self, host: str, lease: Lease, mark: str, peer: str) -> None:
        """A caller does not outlast the data of its host."""
        if self._kernels.callers.pop(mark, None) and self._world.hosts[host].settings.peer == peer:
            self._kernels.link(host, lease)
            if self._last.get(lease.lease, host) != host:
                self._world.mark(MOVED)
            self._last[lease.lease] = host
        self._world.loop.after(2 * self._some_ms(), self._disconnect, host, lease)

    def _disconnect(self, host: str, lease: Lease) -> None:
        self._kernels.links.get(lease.lease, set()).discard(host)
        self._start_later(lease.id)
