"""Decides which peers the tunnel's interface has, with which prefixes and endpoints. It does no I/O.

A peer is known by its key, as hosts behind one NAT share an address. WireGuard follows a peer to wherever its packets
come from. So an endpoint is set only for a new or silent peer: setting it again would cut off a host behind NAT.

Replacing a peer's prefixes would drop packets meanwhile. So prefixes are only added, which takes them from their former
peer. A prefix that no peer needs is added to a peer that is then deleted.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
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

    since_s: float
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

    def note(self, there: dict[bytes, Peer], now_s: float, unix_s: float) -> None:
        """Take what the interface has now."""
        self.there = there
        for key, peer in there.items():
            contact = self.contacts.setdefault(key, Contact(now_s))
            if peer.handshake_s != contact.handshake:
                age_s = max(0.0, unix_s - peer.handshake_s)
                contact.handshake, contact.heard_s = peer.handshake_s, now_s - age_s if peer.handshake_s else None

    def changes(
        self,
        own_key: bytes,
        hosts: Sequence[TunnelHost],
        prefixes: Mapping[str, set[Cidr]],
        endpoints: Mapping[str, Sequence[Endpoint]],
        now_s: float,
    ) -> list[Change]:
        """Return what makes the interface fit the hosts, and take it as done. `prefixes` are by host."""
        self._learn_keys(own_key, hosts, prefixes)
        wanted: dict[bytes, set[Cidr]] = {key: set() for key in self.keys.values()}
        for host, its in prefixes.items():
            wanted.setdefault(self.keys.get(host, NOBODY), set()).update(its)
        ways = {key: endpoints.get(host, ()) for host, key in self.keys.items()}
        found = []
        for key, allowed in wanted.items():
            is_new = key not in self.there
            added = allowed if is_new else allowed - self.there[key].allowed
            endpoint = self._next_endpoint(key, ways.get(key, ()), now_s)
            if is_new or added or endpoint:
                found.append(Change(key, added, endpoint, KEEPALIVE_S if is_new and key != NOBODY else 0))
        left = set[Cidr]().union(*(self.there[key].allowed for key in wanted if key in self.there))
        if unneeded := left.difference(*wanted.values()):
            found += [Change(BIN, unneeded), Change(BIN, is_removed=True)]
        found += [Change(key, is_removed=True) for key in self.there.keys() - wanted.keys()]
        self.there = {key: self.there.get(key) or Peer() for key in wanted}
        for key, allowed in wanted.items():
            self.there[key].allowed = allowed
        self.contacts = {key: self.contacts.get(key) or Contact(now_s) for key in wanted}
        return found

    def _learn_keys(self, own_key: bytes, hosts: Sequence[TunnelHost], prefixes: Mapping[str, set[Cidr]]) -> None:
        before, names = self.keys, {host.name for host in hosts}
        self._shut_out = (self._shut_out | {key for name, key in before.items() if name not in names}) & {*self.there}
        said = {host.name: host.tunnel.key for host in hosts if host.tunnel}
        self.keys = {name: key for name, key in (before | said).items() if name in names and len(key) == len(own_key)}
        self.keys = {name: key for name, key in self.keys.items() if key != own_key}
        # After a start of this daemon, only the interface knows the key of a host that has said nothing yet.
        for name in sorted(names - said.keys() - self.keys.keys()):
            free = self.there.keys() - {*self.keys.values(), NOBODY, *self._shut_out}
            shares = [(len(self.there[key].allowed & prefixes.get(name, set())), key) for key in free]
            if shares and max(shares)[0]:
                self.keys[name] = max(shares)[1]

    def _next_endpoint(self, key: bytes, endpoints: Sequence[Endpoint], now_s: float) -> Endpoint | None:
        contact = self.contacts.setdefault(key, Contact(now_s))
        if not endpoints or not contact.is_silent(now_s) or now_s < contact.turn_end_s:
            return None
        contact.turn, contact.turn_end_s = contact.turn + 1, now_s + TURN_S
        return endpoints[(contact.turn - 1) % len(endpoints)]
