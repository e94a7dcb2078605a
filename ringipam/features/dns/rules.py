"""The parts that exchange names."""

from ringipam.core.durable import Stored
from ringipam.core.part import Part
from ringipam.core.peer import Peer
from ringipam.features.dns.directory import Directory
from ringipam.features.dns.publisher import Publisher


def parts(peer: Peer, stored: Stored) -> list[Part]:
    publisher = Publisher(peer.state, peer.router)
    return [publisher, Directory(peer, publisher)]
