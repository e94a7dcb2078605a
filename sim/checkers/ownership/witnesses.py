"""No peer is granted space that only the donor knows, as a removal of the donor would miss it (S4)."""

from typing import override

from ringipam.core.durable import Change, PutMember, PutTokens
from ringipam.core.events import Effect, Event
from ringipam.core.wire.claims import Claim
from sim.checkers.base import Checker
from sim.world.cluster import BareWorld
from sim.world.host import Host


class NewcomersAreVouchedFor(Checker):
    """Before a peer's first grant, a third host has it on disk, if the donor knows a third host."""

    def __init__(self, world: BareWorld) -> None:
        super().__init__(world)
        self._held: dict[str, dict[str, None]] = {}  # peer → the peers that have held it durably

    @override
    def committed(self, host: Host, changes: tuple[Change, ...]) -> None:
        for change in changes:
            if isinstance(change, PutMember):
                self._held.setdefault(change.peer, {})[host.settings.peer] = None

    @override
    def restarted(self, host: Host) -> None:
        for peer in host.disk.durable.members:
            self._held.setdefault(peer, {})[host.settings.peer] = None

    @override
    def changed(self, host: Host, event: Event | None, effects: list[Effect], changes: tuple[Change, ...]) -> None:
        me = host.settings.peer
        for change in changes:
            if isinstance(change, PutTokens):
                granted = dict(change.put)
                for claim in granted.values():
                    if claim.writer == me != claim.owner and claim.version > 1:
                        self._look(host, claim.owner, granted)

    def _look(self, donor: Host, asker: str, granted: dict[int, Claim]) -> None:
        assert donor.peer is not None
        assert donor.peer.ring is not None
        if any(claim.owner == asker and start not in granted for start, claim in donor.peer.ring.tokens()):
            return  # a host that has the ring knows its owners
        members = donor.disk.durable.members
        third = [p for p in members if p not in (donor.settings.peer, asker) and not members[p].standing.gone]
        if third and not any(peer != donor.settings.peer for peer in self._held.get(asker, {})):
            self.fail(f"{donor.name} grants space to {asker}, whom no third host has ever held durably")
