"""Lets requests for addresses go before DNS questions, as both share one core."""

import time

import trio

from ringipam.api.request import Answer, Verb
from ringipam.server.routes import Asker

PAUSE_S = 0.003
"""The longest pause of the DNS server between two turns."""
RECENT_S = 0.02
"""An older request waits for other hosts, and not for the processor."""


class Precedence:
    """Stands in front of the node, and counts the requests that wait for it."""

    def __init__(self, asker: Asker) -> None:
        self._asker = asker
        self._open = 0
        self._recent_until_s = 0.0
        self._paused = trio.lowlevel.ParkingLot()

    async def ask(self, verb: Verb) -> Answer:
        self._open += 1
        self._recent_until_s = time.monotonic() + RECENT_S
        try:
            return await self._asker.ask(verb)
        finally:
            self._open -= 1
            if self._paused and not self._open:
                self._paused.unpark_all()

    async def let_pass(self) -> None:
        if self._open and time.monotonic() < self._recent_until_s:
            with trio.move_on_after(PAUSE_S):
                await self._paused.park()
                await trio.lowlevel.checkpoint()  # for sending its answer
