"""A simulated network with devices that have no lease."""

from collections.abc import Mapping
from typing import Any

import pytest

from ringipam.api.host import LookAround
from ringipam.api.leases import Allocate, Leased
from ringipam.api.request import Verb
from ringipam.model.address import Cidr, parse_cidr
from support.solo import Solo, ip
from support.verbs import Answering

NEAR = parse_cidr("10.0.0.0/24")
PRINTER = "02:00:5e:00:00:01 on eth0"


class Network(Answering):
    """The daemon's part: it searches for what the core asks, and other devices answer."""

    def __init__(
        self, solo: Solo, *strangers: str, near: tuple[Cidr, ...] = (NEAR,), bridged: tuple[Cidr, ...] = ()
    ) -> None:
        self.solo = solo
        self.bridges = (bridged,) if bridged else ()
        self.unleased = set(map(ip, strangers))
        self.near = near
        self.searched: list[int] = []
        self._request = 0
        self.look()

    def look(self, answers: Mapping[int, str] | None = None, needs: Mapping[int, str] | None = None) -> None:
        """Answer all searches until the core wants no more."""
        answers = answers or {}
        for _ in range(20):
            self._request = self.solo.ask(LookAround(self.near, self.bridges, needs or {}, answers))
            self.solo.wait(0)
            answer: Any = self.solo.answers.get(self._request)
            if answer is None:
                return
            self.searched += answer.search
            answers = {at: PRINTER if at in self.unleased else "" for at in answer.search}
        pytest.fail("the core never stops searching")

    def answer_or_refusal(self, verb: Verb) -> Any:
        """Ask for something that may wait for a search."""
        request = self.solo.ask(verb)
        if request not in self.solo.answers:
            self.look()
            self.solo.wait(200)
        return self.solo.answers[request]


def allocate(network: Network, holder: str = "c1") -> str:
    found = network.answer(Allocate(holder, None, 5_000))
    assert isinstance(found, Leased), found
    return str(found.lease.address)
