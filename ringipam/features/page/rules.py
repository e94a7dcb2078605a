"""The parts that collect what the page shows. They only read, and send nothing while no page is open."""

from ringipam.core.durable import Stored
from ringipam.core.peer import Peer
from ringipam.features.page.atlas import Atlas
from ringipam.features.page.chronicle import Chronicle
from ringipam.features.page.glances import Glances
from ringipam.features.page.search import Search


def add_parts(peer: Peer, stored: Stored) -> None:
    Glances(peer)
    Atlas(peer)
    Search(peer)
    Chronicle(peer.state)
