"""Worlds in which a host carries leases that another host owns."""

from ringipam.core.durable import PutTokens
from ringipam.core.wire.claims import Claim
from ringipam.core.wire.space import Dispute, Disputed
from ringipam.model.lease import Lease
from support.peers import B
from support.solo import Solo, ip


def with_carried_leases(count: int) -> tuple[Solo, list[Lease]]:
    """A peer whose leased addresses are owned by B, as after a rejoin."""
    solo = Solo("10.0.0.0/26")
    leases = [solo.allocate(f"c{number}") for number in range(count)]
    solo.stored.apply(PutTokens((), ((ip("10.0.0.0"), Claim(0, 7, B, B)),)))
    solo.restart()
    solo.link(B)
    return solo, leases


def confirm(solo: Solo, owner: str, dispute: Dispute) -> None:
    """Let an owner confirm a report. The owner has the same view of the ranges as `solo`."""
    solo.receive(owner, Disputed(dispute.number, solo.peer.disputes._view(owner, dispute.ranges)))
