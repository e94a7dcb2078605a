"""The parts that decide which Nodes are dialled, and which peers are removed."""

from ringipam.core.durable import Stored
from ringipam.core.peer import Peer
from ringipam.features.nodes.declarations import Declarations
from ringipam.features.nodes.dialling import Dialling
from ringipam.features.nodes.removing import Removing


def add_parts(peer: Peer, stored: Stored) -> None:
    declarations = Declarations(peer)  # without the option, it withdraws an earlier declaration
    if peer.state.settings.kubernetes_peers:
        Dialling(peer)
    if peer.state.settings.kubernetes_remove_deleted:
        Removing(peer.state, declarations)
