"""The kernel's table of connection tracking. This is rare work that may block, so pyroute2 does it."""

from __future__ import annotations

import errno
import os
import socket
from collections.abc import Callable
from functools import partial

from ringipam.kernel.netlink import in_thread
from ringipam.model.address import parse_address

FAMILIES = {4: socket.AF_INET, 6: socket.AF_INET6}


def delete_connections(family: int, is_meant: Callable[[int, int], bool]) -> int:
    """Delete entries of a family, and return their number. Blocks, and raises OSError.

    `is_meant` gets the source and the destination of a connection's replies, which are the addresses after NAT.
    """
    return in_thread(partial(_delete, FAMILIES[family], is_meant))  # pyroute2 runs a loop of asyncio


def _delete(family: int, is_meant: Callable[[int, int], bool]) -> int:
    from pyroute2 import NetlinkError
    from pyroute2.netlink.nfnetlink.nfctsocket import NFCTAttrTuple, NFCTSocket

    with NFCTSocket(nfgen_family=family) as table:
        meant = []
        try:
            for entry in table.dump():
                reply = NFCTAttrTuple.from_netlink(family, entry.get_attr("CTA_TUPLE_REPLY"))
                if is_meant(parse_address(reply.saddr), parse_address(reply.daddr)):
                    original = NFCTAttrTuple.from_netlink(family, entry.get_attr("CTA_TUPLE_ORIG"))
                    meant.append((original, entry.get_attr("CTA_ZONE")))
        except NetlinkError as error:
            raise OSError(error.code, os.strerror(error.code)) from None
        deleted = 0
        for original, zone in meant:
            try:
                table.entry("del", tuple_orig=original, zone=zone)
                deleted += 1
            except NetlinkError as error:
                # The entry has expired, or pyroute2 does not know the ports of its protocol.
                if error.code not in (errno.ENOENT, errno.EINVAL):
                    raise OSError(error.code, os.strerror(error.code)) from None
        return deleted
