"""Filters for packet sockets, so that a busy network does not fill them."""

from __future__ import annotations

import ctypes
import socket
import struct
from collections.abc import Collection
from functools import partial

SO_ATTACH_FILTER = 26
FILTERED_MAX = 200
"""The kernel limits the length of a filter. With more addresses, this process filters."""


def receive_only(wanted: socket.socket, offset: int, addresses: Collection[int]) -> None:
    """Make the kernel drop packets that do not have the last 32 bits of one of the addresses at `offset`."""
    instruction = partial(struct.pack, "=HBBI")
    accept = program = instruction(0x06, 0, 0, 0xFFFF)
    if len(addresses) <= FILTERED_MAX:
        load = instruction(0x20, 0, 0, offset)
        drop = instruction(0x06, 0, 0, 0)
        tests = (instruction(0x15, 0, 1, address & 0xFFFFFFFF) + accept for address in addresses)  # if they are equal
        program = load + b"".join(tests) + drop
    code = ctypes.create_string_buffer(program, len(program))
    wanted.setsockopt(socket.SOL_SOCKET, SO_ATTACH_FILTER, struct.pack("HP", len(program) // 8, ctypes.addressof(code)))
