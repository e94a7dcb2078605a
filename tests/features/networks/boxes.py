"""Sends packets and questions from containers, with the programs of this machine."""

import subprocess
from collections.abc import Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial

from daemons import until
from lab import run

WAIT_S = 60


@dataclass(frozen=True)
class Box:
    """A container, or anything else with a network namespace."""

    name: str
    inside: Sequence[str]
    """The command prefix that runs a program there."""
    addresses: Sequence[str] = ()

    @property
    def address(self) -> str:
        return self.addresses[0]

    def reaches(self, address: str) -> bool:
        command = *self.inside, "ping", "-n", "-c1", "-i0.2", "-w1", address
        return subprocess.run(command, capture_output=True, check=False).returncode == 0

    def finds(self, name: str) -> set[str]:
        """Return the IPv4 addresses of a name of the cluster. The server must know whether the name exists."""

        def answer() -> str:
            dig = "dig", "@169.254.53.53", "+tries=1", "+time=5", "+noall", "+comments", "+answer"
            text = run(*self.inside, *dig, f"{name}.ringipam.internal", check=False)
            return text if "NOERROR" in text or "NXDOMAIN" in text else ""

        lines = until(f"{self.name} gets an answer about {name}", answer, WAIT_S).splitlines()
        return {line.split()[-1] for line in lines if line and not line.startswith(";")}

    def await_reach(self, *addresses: str) -> None:
        for address in addresses:
            until(f"{self.name} reaches {address}", partial(self.reaches, address), WAIT_S)

    def await_name(self, name: str, *addresses: str) -> None:
        until(f"{self.name} finds {name} at {addresses}", lambda: self.finds(name) == {*addresses}, WAIT_S)


def open_among(pairs: Iterable[tuple[Box, Box]]) -> list[str]:
    """Ping every address of the second box of each pair from the first, all at once. Returns those that answer."""
    tries = [(source, target, address) for source, target in pairs for address in target.addresses]
    with ThreadPoolExecutor(len(tries)) as threads:
        answers = threads.map(lambda attempt: attempt[0].reaches(attempt[2]), tries)
        answered = (attempt for attempt, has_answer in zip(tries, answers, strict=True) if has_answer)
        return [f"{source.name} → {target.name} at {address}" for source, target, address in answered]
