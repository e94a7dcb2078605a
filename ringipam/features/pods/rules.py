"""The parts that choose and keep the addresses of pods, and give back gateways that no pod needs."""

from ringipam.core.durable import Stored
from ringipam.core.peer import Peer
from ringipam.features.pods.choices import Choices
from ringipam.features.pods.gateways import IdleGateways
from ringipam.features.pods.stays import Stays
from ringipam.features.pods.updater import StayUpdater


def add_parts(peer: Peer, stored: Stored) -> None:
    stays = Stays(peer.shared, peer.planned)
    StayUpdater(peer, stays)
    Choices(peer, stays)
    IdleGateways(peer, stays)
