"""What commands need to know about the hosts that `ringipam peers` shows."""

GONE = "left", "removed"
"""The states of a peer that is no member any more."""
