"""The seal, by which the receiving host tells a host's own packets from those that it masquerades. It does no I/O.

A host sends its own packets for containers with TTL 255, which no forwarded packet keeps (RFC 5082). That needs no
knowledge of zones, so a host whose daemon is down, or that has missed a network, lets nothing into it.

A host also seals what only it can judge: a translated packet, that of a container in several projects, and that of a
VPN's client. With a container's source address, the seal lifts only the test of projects.
"""

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from ringipam.kernel.filter.hooks import Chain
from ringipam.kernel.filter.text import PROTOCOLS, spans
from ringipam.model.address import Range

TTL = {4: "ip ttl", 6: "ip6 hoplimit"}
SEALED = 255
BEHIND_ROUTERS = 224
"""The least seal with `--routes export`, where routers lower it."""
UNSEALED = 128
"""What a higher TTL of a forwarded packet becomes with `--routes export`."""
TRACED = 32
"""A lower TTL is left to traceroute."""


class Seal(NamedTuple):
    containers: list[Range]
    has_routers: bool = False

    def test(self, family: int) -> str:
        return f"{TTL[family]} >= {BEHIND_ROUTERS if self.has_routers else SEALED}"

    def chains(self, vouched: Iterable[str]) -> str:
        """`vouched` are the rules for what this host forwards.

        Only replies skip them: a receiver that has forgotten a connection takes its next packet for the first.
        """
        text = Chain.SEAL.text(self.sealing_all())
        forwarded = list(self._capping())
        if rules := list(vouched):
            forwarded += "ct direction reply accept", *rules
        return text + Chain.SEAL_FORWARDED.text(forwarded) if forwarded else text

    def sealing_all(self, match: str = "") -> Iterator[str]:
        """Yield the rules that seal the matching packets for all containers."""
        for family in PROTOCOLS:
            for rule in self._for_containers(family, sealing(family)):
                yield f"{match} {rule}".lstrip()

    def _capping(self) -> Iterator[str]:
        """Only a packet that stays on its bridge still has 255 here, and neighbour discovery needs that."""
        if self.has_routers:
            for family, ttl in TTL.items():
                yield from self._for_containers(family, f"{ttl} {BEHIND_ROUTERS}-{SEALED - 1} {ttl} set {UNSEALED}")

    def _for_containers(self, family: int, rest: str) -> Iterator[str]:
        if containers := spans(self.containers, family):
            yield f"{PROTOCOLS[family]} daddr {containers} {rest}"


def sealing(family: int) -> str:
    """Return the end of a rule that seals."""
    return f"{TTL[family]} >= {TRACED} {TTL[family]} set {SEALED}"
