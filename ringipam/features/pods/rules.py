"""The parts that choose and keep the addresses of pods, and give back gateways that no pod needs."""

from ringipam.core.durable import Stored
from ringipam.core.part import Part
from ringipam.core.peer import Peer
from ringipam.features.pods.choices import Choices
from ringipam.features.pods.gateways import IdleGateways
from ringipam.features.pods.keeper import Keeper
from ringipam.features.pods.stays import Stays


def parts(peer: Peer, stored: Stored) -> list[Part]:
    stays = Stays(peer.shared, peer.planned)
    return [Keeper(peer, stays), Choices(peer, stays), IdleGateways(peer, stays)]
