"""Tests whether packets go from an address of this host to another one and back."""

import errno
import os
import socket
from contextlib import suppress

import trio

from ringipam.kernel.netlink import family_number
from ringipam.kernel.pings import ECHO, ECHO_REPLY, PROTOCOLS, icmp_packet
from ringipam.model.address import address_text, family_of

TOKEN_BYTES = 8
REPEAT_S = 0.2
ASK, ANSWER = b"ringipam? ", b"ringipam! "


async def find_problem(source: int, target: int, port: int, timeout_s: float) -> str:
    """Return why `target` does not answer packets from `source`, or "" if it does. Without a port, it is pinged."""
    family = family_of(source)
    token = os.urandom(TOKEN_BYTES)
    if port:
        kind = socket.SOCK_DGRAM
        protocol = 0
        packet = ASK + token
        answer = ANSWER + token
    else:
        kind = socket.SOCK_RAW
        protocol = PROTOCOLS[family]
        identifier = int.from_bytes(token[:2])
        packet = icmp_packet(ECHO[family], identifier, 1, token[2:])
        answer = icmp_packet(ECHO_REPLY[family], identifier, 1, token[2:])
    shown = address_text(target)
    if port:
        shown += f" port {port}"
    try:
        with trio.socket.socket(family_number(source), kind, protocol) as opened:
            await opened.bind((address_text(source), 0))
            with trio.move_on_after(timeout_s):
                while True:
                    await opened.sendto(packet, (address_text(target), port))
                    with trio.move_on_after(REPEAT_S):
                        while not _is_answer(await opened.recv(1500), answer):
                            pass
                        return ""
    except OSError as error:
        if error.errno == errno.EHOSTUNREACH:
            return f"{shown} is not on the network"
        return f"cannot send to {shown}: {error.strerror}"
    return f"sent to {shown}, no answer: does the switch filter unknown addresses?"


def _is_answer(packet: bytes, answer: bytes) -> bool:
    """Compare all but the two bytes where a ping has its checksum. IPv4 also gives the header of the packet."""
    return packet.endswith(answer[4:]) and packet[-len(answer) :].startswith(answer[:2])


async def answer_requests(host: str, port: int) -> None:
    """Answer the tests of other hosts until cancelled. The answer is no longer than the request."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    with trio.socket.socket(family, socket.SOCK_DGRAM) as opened:
        await opened.bind((host, port))
        while True:
            packet, sender = await opened.recvfrom(1500)
            if packet.startswith(ASK) and len(packet) == len(ASK) + TOKEN_BYTES:
                with suppress(OSError):  # the sender cannot be reached
                    await opened.sendto(ANSWER + packet[len(ASK) :], sender)
