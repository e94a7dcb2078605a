"""Filters for sockets, so that the kernel drops what would only wake the daemon."""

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
    _attach(wanted, program)


def ignore(wanted: socket.socket, offset: int, two_bytes: bytes) -> None:
    """Make the kernel drop the messages that have these bytes at `offset`."""
    instruction = partial(struct.pack, "=HBBI")
    load = instruction(0x28, 0, 0, offset)
    if_equal = instruction(0x15, 0, 1, int.from_bytes(two_bytes))
    _attach(wanted, load + if_equal + instruction(0x06, 0, 0, 0) + instruction(0x06, 0, 0, 0xFFFFFFFF))


def _attach(wanted: socket.socket, program: bytes) -> None:
    code = ctypes.create_string_buffer(program, len(program))
    wanted.setsockopt(socket.SOL_SOCKET, SO_ATTACH_FILTER, struct.pack("HP", len(program) // 8, ctypes.addressof(code)))
