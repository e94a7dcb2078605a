"""The parts that change the sets and lease their names."""

from ringipam.core.durable import Stored
from ringipam.core.peer import Peer
from ringipam.features.names.catalogue import Catalogue
from ringipam.features.names.changes import Changes
from ringipam.features.names.leasing import Leasing


def add_parts(peer: Peer, stored: Stored) -> None:
    catalogue = Catalogue(peer.state)
    Changes(peer, catalogue)
    Leasing(peer.state, catalogue)
