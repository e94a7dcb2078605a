"""The requests with which the daemon tells the core what the API server has answered."""

from collections.abc import Mapping

from msgspec import Struct

from ringipam.api.cluster import RemovePeers
from ringipam.api.request import Request


class Pause(Struct, frozen=True):
    ms: int
    """How long to wait before the addresses are listed again."""


class DialNodes(Request[Pause], frozen=True):
    """Dial the Nodes that this host needs to find its ring."""

    addresses: Mapping[str, str]
    """The name of each Node → its HOST:PORT."""

    is_routine = True


class DeclareNode(Request[None], frozen=True):
    """Tell all hosts which Node this peer is."""

    cluster: str
    """Identifies the Kubernetes cluster."""
    uid: str
    """Empty if no Node has the name of this host."""

    is_routine = True


class Wanted(Struct, frozen=True):
    is_wanted: bool


class AreNodesWanted(Request[Wanted], frozen=True):
    """Answer whether this host needs a list of all Nodes now, for `JudgeNodes`."""

    is_routine = True


class Verdict(Struct, frozen=True):
    removal: RemovePeers | None


class JudgeNodes(Request[Verdict], frozen=True):
    """Answer with the removal of the peers whose Nodes were deleted, if one is due."""

    cluster: str
    uids: Mapping[str, str]
    """The name of each Node → its UID, from a list that was read just now."""

    is_routine = True
