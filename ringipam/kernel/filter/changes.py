"""Notices changes of nftables, except those of single elements in the daemon's own sets.

Such elements change with each network and each published port. They alter no rule, and every task that woke up for them
would run `nft` or `iptables` for nothing. The kernel's messages name the socket of their writer, and the sockets that
write elements have numbers of their own kind.
"""

import errno
import secrets
import socket
import sys

from ringipam.kernel import bpf
from ringipam.kernel.filter.nftables import NETLINK_NETFILTER, RULES
from ringipam.kernel.netlink import Changes, ignoring

OURS = 0x5249
"""The upper half of those numbers. The kernel gives other sockets a process id, or a negative number."""
UPPER_HALF_AT = 14 if sys.byteorder == "little" else 12
"""In struct nlmsghdr."""
TRIES = 20


class RuleChanges(Changes):
    def __init__(self) -> None:
        super().__init__(RULES, NETLINK_NETFILTER)
        with ignoring(errno.ENOMEM, errno.EPERM):  # it then wakes more often
            bpf.ignore(self._socket, UPPER_HALF_AT, OURS.to_bytes(2, sys.byteorder))


def writer_of_elements() -> socket.socket:
    """Return a socket whose changes no `RuleChanges` notices. Raises OSError."""
    writer = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK, NETLINK_NETFILTER)
    for _ in range(TRIES):
        with ignoring(errno.EADDRINUSE):
            writer.bind((OURS << 16 | secrets.randbits(16), 0))
            return writer
    writer.bind((0, 0))
    return writer
