"""No address is lost: every address that a host possesses is leased, free or resting."""

from collections.abc import Iterator
from typing import override

from ringipam.model.address import Range, address_text
from sim.checkers.base import Checker
from sim.world.host import Host


class NothingLeaks(Checker):
    @override
    def finished(self) -> None:
        for host in self.world.members():
            if host.peer is None:
                continue
            at = {lease.at for lease in (*host.peer.leases.values(), *host.peer.register.held_within())}
            for owned in host.peer.possessed():
                leased = sum(1 for address in at if address in owned)
                free = host.peer.space.count(*owned)
                kept = sum(1 for address in _excluded(host, owned) if address not in at)
                if leased + free + kept != owned.size:
                    first, last = (address_text(a) for a in (owned.start, owned.end - 1))
                    self.fail(
                        f"{host.name} owns {owned.size} addresses, {first} to {last}: {leased} leased, {free} free,"
                        f" {kept} excluded"
                    )


def _excluded(host: Host, owned: Range) -> Iterator[int]:
    """The excluded addresses of a range."""
    for kept in host.settings.excluded:
        both = kept.intersect(owned)
        yield from range(*both) if both else ()
