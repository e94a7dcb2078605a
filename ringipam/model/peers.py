"""What commands need to know about the hosts that `ringipam peers` shows."""

from collections.abc import Mapping

GONE = "left", "removed"
"""The states of a peer that is no member any more."""


def peer_id(peer: Mapping[str, object]) -> str:
    """Return the id of a peer in a report."""
    return f"{peer['name']}.{peer['uid']}"
