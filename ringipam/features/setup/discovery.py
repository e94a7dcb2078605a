"""Looks at the other hosts and the network, and asks the user, until it is clear how this host gets its ring."""

import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory

from ringipam.core.settings import name_of
from ringipam.errors import RequestError, RequestTimeoutError
from ringipam.features.setup import checks, greetings, ranges, roles
from ringipam.features.setup.dialogue import Dialogue
from ringipam.features.setup.greetings import Answer
from ringipam.features.setup.roles import Role, listed
from ringipam.model.address import Cidr, parse_range
from ringipam.model.config import Config
from ringipam.model.config_file import load_config
from ringipam.node import tls
from ringipam.node.identity import OLDER_RING_MS
from ringipam.terminal.paths import addresses_of
from ringipam.terminal.progress import waits_for

THREADS_MAX = 32
AGAIN_S = 1.0


class Discovery:
    """Changes nothing, neither here nor on other hosts."""

    def __init__(self, dialogue: Dialogue, config: Config, password: bytes | None = None) -> None:
        """`password` replaces the credentials of `config`. Raises RequestError if they cannot be used."""
        self._dialogue, self._config = dialogue, config
        self._answers: list[Answer] = []
        self.hosts: list[dict[str, object]] = []
        """What was found out about each other host, for --json."""
        with TemporaryDirectory() as directory:
            config = replace(config, data_dir=Path(directory), init="observer")
            if password is not None:
                config = replace(config, password_file=Path(directory, "password"))
                Path(directory, "password").write_bytes(password)
            try:
                self._contexts = tls.contexts(config)
            except RequestError as error:
                raise RequestError(error.message.replace(f" {directory}/password", "")) from None

    def role(self, timeout_s: float) -> Role:
        """Return the role of a new host. Raises RequestError if it has none that is safe."""
        if self._config.peers:
            return self._among_others(timeout_s)
        role = Role("first", self._config.ranges or self._free_range())
        self.hear_callers(can_join=False)
        return role

    def check_ranges(self, role: Role, given: Config) -> None:
        """Compare the ranges with this host's networks. `given` has the options --exclude and --subnet."""
        is_founder = role.kind != "join"
        near = self._look_around(is_founder=is_founder)
        for whole in role.ranges:
            for note in ranges.notes(whole, near, is_founder=is_founder):
                self._dialogue.say(f"note: {note}")
            self._dialogue.warn(ranges.overlaps(whole, near, given, is_founder=is_founder))

    def _among_others(self, timeout_s: float) -> Role:
        end_s, config = time.monotonic() + timeout_s, self._config
        waits_for(f"answers from {', '.join(config.peers)}")
        self._ask_all()
        while (role := roles.choose(config.name, config.ranges, self._answers)) is None:
            found = "; ".join(f"{answer.endpoint}: {_text(answer)}" for answer in self._answers)
            may_form = not roles.awaits_a_ring(self._answers)
            if self._dialogue.can_ask and may_form:
                self._report()
                if self._dialogue.agrees("No ring was found. Form a new one together with these hosts", default=False):
                    return Role("together", self._free_range())
                raise RequestError("start a host of the ring, or open the way to it; then run `ringipam setup` again")
            if time.monotonic() > end_s:
                advice = ". Check the names, and that their port is open"
                if may_form:
                    advice += ". To form a new ring together, give all hosts the same --iprange"
                raise RequestTimeoutError(f"no ring was found, and nothing was changed ({found}){advice}")
            waits_for(f"a host that has a ring ({found})")
            time.sleep(AGAIN_S)
            self._ask_all()
        self._report()
        return role

    def check_others(self) -> None:
        """Check the hosts of an existing configuration."""
        waits_for(f"answers from {', '.join(self._config.peers)}")
        self._ask_all()
        self._report()

    def hear_callers(self, *, can_join: bool) -> None:
        """Raise RequestError if hosts that were not named expect this one, as after a new installation.

        The daemon waits for them too, but it cannot hear those with another password.
        """
        waits_for("calls from hosts that already know this one")
        if self._contexts:
            for caller in greetings.callers(self._contexts, OLDER_RING_MS / 1000):
                roles.check_caller(caller, can_join)

    def _ask_all(self) -> None:
        if contexts := self._contexts:
            with ThreadPoolExecutor(THREADS_MAX) as pool:
                self._answers = list(pool.map(lambda peer: greetings.ask(peer, contexts), self._config.peers))

    def _report(self) -> None:
        waits_for("test packets to the other hosts")
        with ThreadPoolExecutor(THREADS_MAX) as pool:
            ways = list(pool.map(checks.measure, (answer.endpoint for answer in self._answers)))
        for answer, way in zip(self._answers, ways, strict=True):
            packets = f"it answers pings of {way.packet_bytes} bytes" if way.packet_bytes else "no answer to pings"
            clock = "not known" if way.clock_ahead_s is None else f"differs by {abs(way.clock_ahead_s):.1f} s"
            self._dialogue.say(f"{answer.endpoint}: {_text(answer)}; {packets}; clock {clock}")
            self._dialogue.warn(way.warnings(answer.endpoint))
            cluster = (answer.hello.cluster or None) if answer.hello else None
            self.hosts.append(
                {"peer": answer.endpoint, "cluster": cluster, "problem": answer.problem or None, **way._asdict()}
            )

    def _look_around(self, *, is_founder: bool) -> ranges.Surroundings:
        hosts = [address for peer in self._config.peers for address in addresses_of(peer)]
        return ranges.look_around(hosts, is_founder=is_founder)

    def _free_range(self) -> tuple[Cidr, ...]:
        proposed = ranges.propose(self._look_around(is_founder=True).taken)

        def parse(text: str) -> tuple[Cidr, ...]:
            if text:
                typed_in = map(parse_range, text.replace(",", " ").split())
                return load_config(None, {"iprange": list(map(str, typed_in))}).ranges
            if proposed is None:
                raise RequestError("this host has routes to all private ranges: choose one that is unused (--iprange)")
            return (proposed,)

        if not self._dialogue.can_ask:
            return parse("")
        default = f" [{proposed}, which nothing here uses]" if proposed else ""
        return self._dialogue.ask(f"Addresses for containers, shared by all hosts{default}", parse)


def _text(answer: Answer) -> str:
    if answer.hello is None:
        return answer.problem
    ring = f"has a ring for {listed(answer.hello.ranges)}" if answer.hello.cluster else "has no ring yet"
    return f"{name_of(answer.hello.peer)} {ring}"
