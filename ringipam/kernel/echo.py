"""Tests whether packets go from an address of this host to another one and back."""

from __future__ import annotations

import errno
import os
import socket

import trio

from ringipam.address import address_text, family_of
from ringipam.kernel.pings import ECHO, ECHO_REPLY, icmp_packet

TOKEN_BYTES = 8
REPEAT_S = 0.2
ASK, ANSWER = b"ringipam? ", b"ringipam! "


async def find_problem(source: int, target: int, port: int, timeout_s: float) -> str:
    """Return why `target` does not answer packets from `source`, or "" if it does. Without a port, it is pinged."""
    is_four = family_of(source) == 4
    family = socket.AF_INET if is_four else socket.AF_INET6
    token = os.urandom(TOKEN_BYTES)
    if port:
        kind, protocol, packet, answer = socket.SOCK_DGRAM, 0, ASK + token, ANSWER + token
    else:
        kind, protocol = socket.SOCK_RAW, socket.IPPROTO_ICMP if is_four else socket.IPPROTO_ICMPV6
        packet, answer = _echo(ECHO[family_of(source)], token), _echo(ECHO_REPLY[family_of(source)], token)
    shown = f"{address_text(target)}{f' port {port}' if port else ''}"
    try:
        with trio.socket.socket(family, kind, protocol) as opened:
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


def _echo(kind: int, token: bytes) -> bytes:
    return icmp_packet(kind, int.from_bytes(token[:2]), 1, token[2:])


def _is_answer(packet: bytes, answer: bytes) -> bool:
    """Compare all but the checksum. IPv4 also gives the header of the packet."""
    found = packet[-len(answer) :]
    return found == answer or (not answer.startswith(ANSWER) and (found[:2], found[4:]) == (answer[:2], answer[4:]))


async def answer_requests(host: str, port: int) -> None:
    """Answer the tests of other hosts until cancelled. The answer is no longer than the request."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    with trio.socket.socket(family, socket.SOCK_DGRAM) as opened:
        await opened.bind((host, port))
        while True:
            packet, sender = await opened.recvfrom(1500)
            if packet.startswith(ASK) and len(packet) == len(ASK) + TOKEN_BYTES:
                try:
                    await opened.sendto(ANSWER + packet[len(ASK) :], sender)
                except OSError:  # the sender cannot be reached
                    continue
