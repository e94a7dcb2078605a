"""Decides which peers the tunnel's interface has, with which prefixes and endpoints. It does no I/O.

A peer is known by its key, as hosts behind one NAT share an address. WireGuard follows a peer to wherever its packets
come from. So an endpoint is set only for a new or silent peer: setting it again would cut off a host behind NAT.

Replacing a peer's prefixes would drop packets meanwhile. So prefixes are only added, which takes them from their former
peer. A prefix that no peer needs is added to a peer that is then deleted.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from hashlib import blake2s

from ringipam.features.routes.requests import TunnelHost
from ringipam.kernel.wireguard import Change, Endpoint, Peer
from ringipam.model.address import Cidr

KEEPALIVE_S = 25
SILENT_S = 180.0
"""A peer with a keepalive shakes hands about every two minutes."""
TURN_S = 10.0
"""How long each endpoint of a silent peer is tried."""
NOBODY, BIN = (blake2s(name).digest() for name in (b"ringipam nobody", b"ringipam bin"))
"""Keys whose private key nobody knows. The first has the prefixes of hosts without a key, which would otherwise go to
the peer with a shorter prefix. The second takes prefixes away."""


@dataclass(slots=True)
class Contact:
    """What is known of the way to one key. Times are those of a clock that is never set."""

    handshake: int = 0
    """The interface's time of the last handshake."""
    heard_s: float | None = None
    turn: int = 0
    turn_end_s: float = 0.0

    def is_silent(self, now_s: float) -> bool:
        return self.heard_s is None or now_s > self.heard_s + SILENT_S


class Peers:
    def __init__(self) -> None:
        self.keys: dict[str, bytes] = {}
        """Host → its key. It stays while the host's record says nothing, as after a start of its daemon."""
        self.contacts: dict[bytes, Contact] = {}
        self.there: dict[bytes, Peer] = {}
        """The peers of the interface, as they were read and then changed."""
        self._shut_out: set[bytes] = set()
        """The keys of removed hosts, until they are deleted."""
        self.moved: set[Cidr] = set()
        """The prefixes that have got another host since the last changes. Only these are looked at, if that is all."""
        self._holders: dict[Cidr, bytes] = {}
        """Prefix → the key that has it in `there`."""
        self._is_settled = False

    def note(self, there: dict[bytes, Peer], now_s: float, unix_s: float) -> None:
        """Take what the interface has now."""
        if there.keys() != self.there.keys() or any(
            one.allowed != self.there[key].allowed for key, one in there.items()
        ):
            self._is_settled = False
        self.there = there
        for key, peer in there.items():
            contact = self.contacts.setdefault(key, Contact())
            if peer.handshake_s != contact.handshake:
                age_s = max(0.0, unix_s - peer.handshake_s)
                contact.handshake, contact.heard_s = peer.handshake_s, now_s - age_s if peer.handshake_s else None

    def changes(
        self,
        own_key: bytes,
        hosts: Sequence[TunnelHost],
        owners: Mapping[Cidr, str],
        endpoints: Mapping[str, Sequence[Endpoint]],
        now_s: float,
    ) -> list[Change]:
        """Return what makes the interface fit the hosts, and take it as done. `owners` has each prefix's host."""
        before = self.keys
        self._learn_keys(own_key, hosts, owners)
        due, self.moved = self.moved, set()
        if not self._is_settled or self.keys != before:
            self._holders = {prefix: key for key, peer in self.there.items() for prefix in peer.allowed}
            due, self._is_settled = {*owners, *self._holders}, True
        had = set(self.there)
        added, unneeded = self._move(due, owners)
        wanted = [*dict.fromkeys(self.keys.values()), *[NOBODY] * bool(self.there.get(NOBODY, Peer()).allowed)]
        ways = {key: endpoints.get(host, ()) for host, key in self.keys.items()}
        found = []
        for key in wanted:
            endpoint = self._next_endpoint(key, ways.get(key, ()), now_s)
            if (is_new := key not in had) or key in added or endpoint:
                found.append(Change(key, added.get(key, set()), endpoint, KEEPALIVE_S * (is_new and key != NOBODY)))
        if taken := {prefix for prefix, key in unneeded.items() if key in wanted}:
            found += [Change(BIN, taken), Change(BIN, is_removed=True)]
        found += [Change(key, is_removed=True) for key in had.difference(wanted)]
        self.there = {key: self.there.get(key) or Peer() for key in wanted}
        self.contacts = {key: self.contacts.get(key) or Contact() for key in wanted}
        return found

    def _move(
        self, due: Iterable[Cidr], owners: Mapping[Cidr, str]
    ) -> tuple[dict[bytes, set[Cidr]], dict[Cidr, bytes]]:
        """Return the prefixes that each key gets, and those that no key needs, with the one that had them."""
        added: dict[bytes, set[Cidr]] = {}
        unneeded: dict[Cidr, bytes] = {}
        for prefix in due:
            old = self._holders.pop(prefix, None)
            if old is not None:
                self.there[old].allowed.remove(prefix)
            if prefix in owners:
                new = self._holders[prefix] = self.keys.get(owners[prefix], NOBODY)
                self.there.setdefault(new, Peer()).allowed.add(prefix)
                if new != old:
                    added.setdefault(new, set()).add(prefix)
            elif old is not None:
                unneeded[prefix] = old
        return added, unneeded

    def _learn_keys(self, own_key: bytes, hosts: Sequence[TunnelHost], owners: Mapping[Cidr, str]) -> None:
        before, names = self.keys, {host.name for host in hosts}
        self._shut_out = (self._shut_out | {key for name, key in before.items() if name not in names}) & {*self.there}
        said = {host.name: host.tunnel.key for host in hosts if host.tunnel}
        self.keys = {name: key for name, key in (before | said).items() if name in names and len(key) == len(own_key)}
        self.keys = {name: key for name, key in self.keys.items() if key != own_key}
        # After a start of this daemon, only the interface knows the key of a host that has said nothing yet.
        for name in sorted(names - said.keys() - self.keys.keys()):
            free = self.there.keys() - {*self.keys.values(), NOBODY, *self._shut_out}
            shares = [(sum(owners.get(prefix) == name for prefix in self.there[key].allowed), key) for key in free]
            if shares and max(shares)[0]:
                self.keys[name] = max(shares)[1]

    def _next_endpoint(self, key: bytes, endpoints: Sequence[Endpoint], now_s: float) -> Endpoint | None:
        contact = self.contacts.setdefault(key, Contact())
        if not endpoints or not contact.is_silent(now_s) or now_s < contact.turn_end_s:
            return None
        contact.turn, contact.turn_end_s = contact.turn + 1, now_s + TURN_S
        return endpoints[(contact.turn - 1) % len(endpoints)]
