"""Remembers the gateways of CNI networks that are routers, and not on this host (safety.md S37).

Such a router gets no lease, so an ADD needs no other host, and an operator can still claim the address. This host
reports it like a next hop of its own (probes.py). It forgets a router a week after the subnet's last lease here.
"""

from __future__ import annotations

from ringipam.api.host import NoteRouter
from ringipam.core import keys
from ringipam.core.durable import Stored
from ringipam.core.part import Part, Verbs
from ringipam.core.state import State
from ringipam.core.unleased.address_reports import HAD_MS
from ringipam.core.unleased.addresses import HOUR_MS
from ringipam.core.unleased.probes import ProbeExchange
from ringipam.model.address import address_text, parse_address, parse_cidr


class Routers(Part):
    def __init__(self, state: State, stored: Stored, probes: ProbeExchange) -> None:
        super().__init__(state)
        self._probes = probes
        known = keys.ROUTERS.read(stored.meta)
        self._subnets = {parse_address(router): parse_cidr(subnet) for router, subnet in known.items()}
        self._used_ms = dict.fromkeys(self._subnets, self.effects.now)
        """Router → when its subnet was last in use here. The time starts again after a restart."""
        self.unleased.routers = frozenset(self._subnets)

    def verbs(self) -> Verbs:
        return {NoteRouter: self._note}

    def start(self) -> None:
        self.timers.every(HOUR_MS, self._forget_unused)

    def _note(self, request: int, verb: NoteRouter) -> None:
        self._used_ms[verb.address] = self.effects.now
        if self._subnets.get(verb.address) != verb.subnet:
            self._subnets[verb.address] = verb.subnet
            self.effects.put(keys.ROUTERS.of(address_text(verb.address)), str(verb.subnet))
            self.unleased.routers = frozenset(self._subnets)
            self._probes.report_soon()
        self.effects.reply(request, None)

    def _forget_unused(self) -> None:
        for router, subnet in list(self._subnets.items()):
            if self.holders.leases_within(*subnet.range):
                self._used_ms[router] = self.effects.now
            elif self.effects.now >= self._used_ms[router] + HAD_MS:
                del self._subnets[router]
                del self._used_ms[router]
                self.effects.drop(keys.ROUTERS.of(address_text(router)))
                self.unleased.routers = frozenset(self._subnets)
