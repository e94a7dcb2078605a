"""Makes sure that every member has stored that this host serves a subnet by DHCP, before it does (safety.md S30).

A host that was cut off a moment ago still counts as reachable. Without knowing of the server, it would give an address
to another interface while the server offers it. This host may also have missed changes that a member made before it
knew, so it then compares the lasting leases. Members are asked as in anti-entropy, which every release answers.
"""

from collections.abc import Callable, Iterable
from typing import override

from msgspec import json

from ringipam.core.documents.kinds import DHCP
from ringipam.core.durable import Stored
from ringipam.core.gossip.antientropy import compare_register
from ringipam.core.gossip.roster import position
from ringipam.core.keys import TEXT, Key
from ringipam.core.part import Messages, Part
from ringipam.core.state import State
from ringipam.core.wire.gossip import CompareRegister, Members
from ringipam.model.address import Cidr, Range
from ringipam.model.machine import read_subnets

UNKNOWN = Key("dhcp unknown", TEXT)
"""`Notice.unknown`, written like the subnets of a server."""
REPEAT_MS = 500
OPEN_MAX = 10
"""How many earlier comparisons a slow member can still answer."""
BACK_MS = 2_000
"""A host that returns compares all documents first. It would take this question for the end of that."""


class Notice(Part):
    def __init__(self, state: State, stored: Stored) -> None:
        super().__init__(state)
        self.unknown = set(read_subnets(UNKNOWN.read(stored.meta)))
        """The subnets that this host has published, and that some member may not know."""
        self.on_known: Callable[[], None] = lambda: None
        self._servers = self.shared.of(DHCP)
        self._informed: set[str] = set()
        self._salts: dict[bytes, str] = {}
        """The salt of a comparison → the informed member that was asked."""
        self._equal: set[str] = set()
        """The informed members that had the same lasting leases since."""
        self._timer = self.timers.new(self._ask)

    @override
    def messages(self) -> Messages:
        return {Members: self._answered, CompareRegister: self._compared}

    @override
    def enter(self) -> None:
        if self.unknown:
            self._timer.within()

    def publish(self, subnets: Iterable[str]) -> None:
        """Tell the others that this host serves just these subnets."""
        known = [subnet for subnet in self.holders.machines.dhcp.get(self.me, ()) if subnet not in self.unknown]
        self._servers.set(self.me, _content(subnets))
        served = self.holders.machines.dhcp[self.me]
        new = (subnet for subnet in served if not any(old.range.covers(subnet.range) for old in known))
        self._informed = set()
        self._salts = {}
        self._equal = set()
        self._store(set(new) if self.members.others() else set())
        self._ask()

    def missing(self) -> list[str]:
        """The members that have not shown yet that they know all subnets, and the same leases."""
        return [peer for peer in self.members.others() if peer not in self._equal]

    def _ask(self) -> None:
        self._check()  # a silent member may have been removed
        if not self.unknown:
            return
        self._timer.after(REPEAT_MS)
        at = position(DHCP.name(self.me))
        for peer in self.missing():
            if self.members.alive_ms(peer, self.effects.now) < BACK_MS:
                continue
            if peer in self._informed:
                self._compare(peer)
            else:
                self.effects.send(peer, Members(members=(), spans=(), documents=self._servers.versions(self.me)))
                self.effects.send(peer, Members((), (Range(at, at + 1),)))  # it answers with what it has stored there

    def _answered(self, sender: str, message: Members) -> None:
        if not self.unknown or sender in self._informed:
            return
        if set(message.documents).intersection(self._servers.versions(self.me)[:1]):
            self._informed.add(sender)
            self._compare(sender)

    def _compare(self, peer: str) -> None:
        salt = self.rng.bits64().to_bytes(8, "big")
        earlier = [old_salt for old_salt, asked in self._salts.items() if asked == peer]
        for old_salt in earlier[:-OPEN_MAX]:
            del self._salts[old_salt]
        self._salts[salt] = peer
        self.effects.send(peer, compare_register(self.register, salt))

    def _compared(self, sender: str, message: CompareRegister) -> None:
        """Only a first answer without differences counts. Later ones with that salt are about parts."""
        if self._salts.get(message.salt) == sender:
            del self._salts[message.salt]
            if not message.prints:
                self._equal.add(sender)
                self._check()

    def _check(self) -> None:
        if self.unknown and not self.missing():
            self._store(set())
            self.on_known()

    def _store(self, unknown: set[Cidr]) -> None:
        if unknown != self.unknown:
            self.unknown = unknown
            self.effects.put(UNKNOWN, _content(map(str, unknown)))


def _content(subnets: Iterable[str]) -> str:
    listed = sorted(subnets)
    return json.encode(listed).decode() if listed else ""
