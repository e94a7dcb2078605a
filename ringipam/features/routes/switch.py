"""The switch of the tunnels: two shared documents for the whole ring (docs/design/features.md, "Tunnels").

    off ── `tunnels on` ──▶ trying ── all pairs have shaken hands ──▶ on ── `tunnels off` ──▶ off
                              └── a problem, or the time is over ──▶ off

While the tunnels are tried, hosts make their interfaces, and routes stay direct. Each host says in its member record
with whom it has had no handshake. Only the host that has begun an attempt ends it by itself. An attempt has a document
of its own, so that a host that ends one late cannot switch off what an operator has switched on meanwhile.

A host with --tunnels *withholds* its containers' packets until the switch is written for the first time: it has no
direct routes, also while the tunnels are tried, or before it has heard of the switch. `tunnels off` leaves an empty
document, which tells such a host that an operator wants plain packets.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import override

from ringipam.core.documents.kinds import TUNNELS
from ringipam.core.documents.receipts import Unconfirmed
from ringipam.core.documents.shared import SharedDocuments
from ringipam.core.learning import OnceLearned, check_has_learned, check_has_ring
from ringipam.core.part import Part, Verbs
from ringipam.core.peer import Peer
from ringipam.core.settings import Settings, name_of
from ringipam.core.waiting import Waiting
from ringipam.core.wire.gossip import DocumentVersion
from ringipam.core.wire.members import Member, Tunnel
from ringipam.errors import FencedError, NotReadyError, RequestError
from ringipam.features.routes.requests import (
    ReleaseTunnelAddress,
    SwitchedReport,
    SwitchTunnels,
    TellTunnel,
    TunnelState,
)
from ringipam.features.routes.successors import Successors
from ringipam.model.lease import is_tunnel_address
from ringipam.model.names import names_text
from ringipam.model.paths import ADVERTISE, against_tunnels

SWITCH, ATTEMPT = TUNNELS.name("state"), TUNNELS.name("attempt")
LOOK_MS = 200
NAMED_MAX = 4


def state_of(shared: SharedDocuments) -> tuple[TunnelState, int]:
    """Return the state of the switch and its version. A state of a later release counts as `on`."""
    state: TunnelState
    if shared.contents.get(SWITCH):
        state = "on"
    elif shared.contents.get(ATTEMPT):
        state = "trying"
    else:
        return "off", 0
    versions = (shared.documents[name][0] for name in (SWITCH, ATTEMPT) if name in shared.documents)
    return state, sum(version.number for version in versions)


def is_withholding(settings: Settings, shared: SharedDocuments) -> bool:
    """Return whether this host asks for tunnels, and no operator has switched them on or off."""
    return settings.tunnels and settings.routes != "off" and SWITCH not in shared.documents


def tunnel_of(member: Member) -> Tunnel | None:
    return member.tunnel if member.tunnel and member.tunnel.switch else None


@dataclass(slots=True)
class _Attempt:
    """It goes on if its caller goes away, as somebody has to end it."""

    verb: SwitchTunnels
    end_ms: int
    switch: int = 0
    """The version that says `trying`, once it is written."""
    unconfirmed: list[str] = field(default_factory=list)
    """Which hosts did not answer before it began."""
    aside: list[str] = field(default_factory=list)
    """The hosts that keep no routes."""
    has_silent_hosts: bool = False
    """Whether it waits for handshakes."""


class TunnelSwitch(Part):
    def __init__(self, peer: Peer) -> None:
        super().__init__(peer.state)
        self._election = peer.election
        self._receipts = peer.receipts
        self._releases = peer.releases
        self._successors = Successors(peer.state)
        self._switch_once_learned = OnceLearned(peer.state, self._switch)
        self._attempt: _Attempt | None = None
        self._switching_on: Waiting[None] = Waiting(peer.state)
        self._switching_off: Waiting[None] = Waiting(peer.state)
        self._looking = self.timers.new(self._look, LOOK_MS)
        self.shared.on_news.append(lambda _: self._stand_aside())

    @override
    def verbs(self) -> Verbs:
        return {SwitchTunnels: self._switch_once_learned, TellTunnel: self._tell, ReleaseTunnelAddress: self._release}

    @override
    def enter(self) -> None:
        founders = self._election.founders
        if founders and self.settings.tunnels:  # all founders make the same version
            self.shared.learn([DocumentVersion(SWITCH, 1, founders[0], "on")], self.me)
        if state_of(self.shared)[0] == "trying" and self.shared.documents[ATTEMPT][0].writer == self.me:
            self.shared.change({ATTEMPT: ""})  # the attempt has ended with the last process
        self._stand_aside()

    @override
    def warnings(self) -> Iterator[str]:
        state, _ = state_of(self.shared)
        is_current = self.shared.compared or not self.members.others()
        if self.settings.tunnels and state == "off" and self.possession.cluster and is_current:
            if is_withholding(self.settings, self.shared):
                yield (
                    "this host has --tunnels, but its ring has no tunnels, so its containers reach no other host: run"
                    " `ringipam tunnels on`"
                )
            else:
                yield (
                    "this host has --tunnels, but its ring has no tunnels, so nothing between containers is encrypted:"
                    " run `ringipam tunnels on`, or remove the option"
                )
        if state == "trying":
            writer = self.shared.documents[ATTEMPT][0].writer
            if not self.members.reachable(writer):
                yield f"{name_of(writer)} has not finished trying the tunnels: run `ringipam tunnels on` or `off`"
        if {"", "on"} <= {*self.shared.rivals(SWITCH)}:
            yield (
                f"two operators have switched the tunnels at the same time, and they are {state}. Decide which state"
                " is right. Then repeat `ringipam tunnels on` or `off`"
            )

    # ── this host's end ──────────────────────────────────────────────────────────────────────────

    def _tell(self, request: int, verb: TellTunnel) -> None:
        self._publish(verb.tunnel)
        self.effects.reply(request, None)

    def _stand_aside(self) -> None:
        """A host without routes says so, also if it has no daemon. Otherwise the others would wait for its key."""
        if self.settings.routes == "off":
            self._publish(Tunnel(state_of(self.shared)[1]))

    def _publish(self, tunnel: Tunnel) -> None:
        if tunnel != (self.members.me.tunnel or Tunnel()):
            self.members.spread((), (self.members.publish(tunnel=tunnel),), self.me)

    def _release(self, request: int, verb: ReleaseTunnelAddress) -> None:
        lease = self.leases.by_number.get(verb.lease)
        if lease is not None and is_tunnel_address(lease):
            self._releases.drop(lease)
        self.effects.reply(request, None)

    # ── the switch ───────────────────────────────────────────────────────────────────────────────

    def _switch(self, request: int, verb: SwitchTunnels) -> None:
        check_has_ring(self)
        if self.history.fenced:
            raise FencedError(f"this host cannot switch the tunnels: {self.history.fenced}")
        check_has_learned(self)
        if verb.state == "off":
            self._switch_off(request)
        elif why := against_tunnels(self.settings.routes, insecure=self.settings.insecure):
            raise RequestError(f"there are no tunnels with {why}")
        elif state_of(self.shared)[0] == "on":
            self.effects.reply(request, SwitchedReport("on", self._write("on"), []))
        else:
            self._switching_on.add(request, None)
            if self._attempt is None:
                attempt = self._attempt = _Attempt(verb, self.effects.now + verb.timeout_ms)
                self._receipts.collect(TUNNELS, (), lambda found: self._try(attempt, found))

    def _write(self, content: str) -> bool:
        """Returns whether the switch said something else. A new version also ends a dispute of two operators."""
        before = self.shared.rivals(SWITCH)
        changes = {SWITCH: content} if before != [content] else {}
        if changes := changes | ({ATTEMPT: ""} if self.shared.contents.get(ATTEMPT) else {}):
            self.shared.change(changes)
        return (before[0] if before else "") != content

    def _switch_off(self, request: int) -> None:
        def answer(found: Unconfirmed) -> None:
            reason = found.reason()
            warnings = [f"the containers of a host are cut off until it has switched too: {reason}"] if reason else []
            self._switching_off.answer(request, SwitchedReport("off", has_changed, warnings))

        was_withholding = is_withholding(self.settings, self.shared)
        has_changed = self._write("") or was_withholding
        self._switching_off.add(request, None)
        self._receipts.collect(TUNNELS, (SWITCH, ATTEMPT), answer)

    def _try(self, attempt: _Attempt, found: Unconfirmed) -> None:
        attempt.unconfirmed = [found.reason()] if found.hosts else []
        if (found.hosts and not attempt.verb.force) or state_of(self.shared)[0] == "on":
            self._end(attempt, [])
        else:
            self.shared.change({ATTEMPT: "trying"})
            attempt.switch = state_of(self.shared)[1]
            self._looking.after(LOOK_MS)

    def _look(self) -> None:
        attempt = self._attempt
        assert attempt is not None
        state, switch = state_of(self.shared)
        if state == "on":  # another operator was faster
            self._end(attempt, [])
            return
        if (state, switch) != ("trying", attempt.switch):
            self._answer(NotReadyError("somebody else has switched the tunnels meanwhile: see `ringipam tunnels`"))
            return
        hosts = self._successors.titles()
        said = {hosts[member.peer]: tunnel_of(member) for member in self.members.present() if member.peer in hosts}
        ends = {host: tunnel for host, tunnel in sorted(said.items()) if tunnel and tunnel.switch == switch}
        problems = [f"{host} has no tunnel ({end.problem})" for host, end in ends.items() if end.problem]
        attempt.aside = [host for host, end in ends.items() if not end.port]
        if len(attempt.aside) == len(said):
            problems.append("all hosts run with --routes off, or may not change routes")
        waits = [f"no answer from {names_text(missing)}"] if (missing := sorted(said.keys() - ends.keys())) else []
        waits += [
            f"{host} has no handshake with {names_text(end.silent)} (open UDP port {end.port} between them)"
            for host, end in ends.items()
            if end.silent
        ]
        attempt.has_silent_hosts = any(end.silent for end in ends.values()) and not problems
        if problems or not waits or self.effects.now >= attempt.end_ms:
            self._end(attempt, problems or waits)

    def _end(self, attempt: _Attempt, obstacles: list[str]) -> None:
        obstacles = [*attempt.unconfirmed, *obstacles]
        if obstacles and not attempt.verb.force:
            if attempt.switch:
                self.shared.change({ATTEMPT: ""})
            more = f"; and {len(obstacles) - NAMED_MAX} more" if len(obstacles) > NAMED_MAX else ""
            advice = f"; {ADVERTISE}" if attempt.has_silent_hosts else ""
            named = "; ".join(obstacles[:NAMED_MAX])
            text = f"the tunnels stay off: {named}{more}{advice}. --force (force=True) cuts such hosts off"
            self._answer(NotReadyError(text))
            return
        if aside := names_text(attempt.aside):
            obstacles.append(f"nothing is encrypted to or from containers on {aside}, because of --routes off")
        self._answer(SwitchedReport("on", self._write("on"), obstacles))

    def _answer(self, answer: SwitchedReport | NotReadyError) -> None:
        self._attempt = None
        self._looking.stop()
        self._switching_on.answer_all(answer)
