"""Sends datagrams and DNS questions from all holders, with sockets that this process has opened in their namespaces."""

import select
import socket
import struct
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from functools import cache, partial
from itertools import batched, cycle, groupby
from typing import NamedTuple

import dns.message
import dns.rcode
from matrix_holders import Holder
from matrix_hosts import STRANGERS_MARK

from ringipam.kernel.namespaces import inside

SERVER = "169.254.53.53", 53
IP_TRANSPARENT, IPV6_TRANSPARENT, SO_RCVBUFFORCE = 19, 75, 33
BUFFER = 1 << 22
QUESTIONS_AT_ONCE = 50
SETTLE_S, PAUSE_S = 90, 1
LINGER_S = 1
"""How long forbidden datagrams are awaited."""
SHOWN_MAX = 60
_ports = cycle(range(10_000, 32_000))
"""A new port for each socket, so that no tracked connection of an earlier round lets a datagram through."""


class Datagram(NamedTuple):
    source: Holder
    target: Holder
    address: str
    forged: str = ""
    """The source address, if it is not the sender's own."""

    def __str__(self) -> str:
        return f"{self.source} → {self.target} at {self.address}" + (f" as {self.forged}" if self.forged else "")


def family_of(address: str) -> socket.AddressFamily:
    return socket.AF_INET6 if ":" in address else socket.AF_INET


def _open(holder: Holder, family: socket.AddressFamily) -> socket.socket:
    """The socket may use an address that its namespace lacks."""
    opened = inside(holder.namespace, partial(socket.socket, family, socket.SOCK_DGRAM))
    opened.setblocking(False)
    opened.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, BUFFER)
    if family == socket.AF_INET:
        opened.setsockopt(socket.IPPROTO_IP, IP_TRANSPARENT, 1)
    else:
        opened.setsockopt(socket.IPPROTO_IPV6, IPV6_TRANSPARENT, 1)
        opened.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
    return opened


class Volley:
    """One attempt of each datagram, from fresh ports. Each target echoes what arrives."""

    def __init__(self, datagrams: Iterable[Datagram], stack: ExitStack, ttl: int) -> None:
        self._datagrams = list(datagrams)
        self._numbers = {datagram: number for number, datagram in enumerate(self._datagrams)}
        self._stack = stack
        self._ttl = ttl
        self._port = next(_ports)
        self._poll = stack.enter_context(select.epoll())
        self._receivers: dict[int, socket.socket] = {}
        self._echoes: dict[int, socket.socket] = {}
        self._senders: dict[tuple[Holder, socket.AddressFamily], socket.socket] = {}
        self.arrived: set[Datagram] = set()
        self.echoed: set[Datagram] = set()
        for target, address in {(datagram.target, datagram.address) for datagram in self._datagrams}:
            receiver = self._bound(target, address, self._port)
            self._receivers[receiver.fileno()] = receiver

    def _bound(self, holder: Holder, address: str, port: int) -> socket.socket:
        opened = self._stack.enter_context(_open(holder, family_of(address)))
        opened.bind((address, port))
        self._poll.register(opened, select.EPOLLIN)
        return opened

    def _sender(self, holder: Holder, family: socket.AddressFamily) -> socket.socket:
        if (holder, family) not in self._senders:
            sender = self._bound(holder, "0.0.0.0" if family == socket.AF_INET else "::", next(_ports))
            if family == socket.AF_INET:
                sender.setsockopt(socket.IPPROTO_IP, socket.IP_TTL, self._ttl)
            else:
                sender.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_UNICAST_HOPS, self._ttl)
            if not holder.host:
                sender.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, STRANGERS_MARK)
            self._senders[holder, family] = sender
            self._echoes[sender.fileno()] = sender
        return self._senders[holder, family]

    def send(self, datagrams: Iterable[Datagram]) -> None:
        for batch in batched(datagrams, 200, strict=False):
            for datagram in batch:
                sender = self._sender(datagram.source, family_of(datagram.address))
                payload = str(self._numbers[datagram]).encode()
                with suppress(OSError):  # such as "no route to host"
                    sender.sendmsg([payload], _source_option(datagram.forged), 0, (datagram.address, self._port))
            self.listen(0)

    def listen(self, quiet_s: float) -> None:
        """Receive and echo, until nothing has come for so long."""
        while events := self._poll.poll(quiet_s):
            for descriptor, _ in events:
                self._drain(descriptor)

    def _drain(self, descriptor: int) -> None:
        receiver = self._receivers.get(descriptor)
        with suppress(BlockingIOError):
            while True:
                payload, sender = (receiver or self._echoes[descriptor]).recvfrom(16)
                datagram = self._datagrams[int(payload)]
                if receiver is None:
                    self.echoed.add(datagram)
                    continue
                self.arrived.add(datagram)
                with suppress(OSError):
                    receiver.sendto(payload, sender)


def _source_option(address: str) -> list[tuple[int, int, bytes]]:
    if not address:
        return []
    packed = socket.inet_pton(family_of(address), address)
    if ":" in address:
        return [(socket.IPPROTO_IPV6, socket.IPV6_PKTINFO, struct.pack("16sI", packed, 0))]
    return [(socket.IPPROTO_IP, socket.IP_PKTINFO, struct.pack("I4s4x", 0, packed))]


@contextmanager
def volley(datagrams: Collection[Datagram], ttl: int = 64) -> Iterator[Volley]:
    with ExitStack() as stack:
        sent = Volley(datagrams, stack, ttl)
        sent.send(datagrams)
        yield sent


# ── questions ────────────────────────────────────────────────────────────────────────────────────


class Question(NamedTuple):
    asker: Holder
    name: str
    type: str

    def __str__(self) -> str:
        return f"{self.asker} asks for {self.type} of {self.name}"


type Answer = frozenset[str] | None
"""None if the server has failed, or has not answered."""


@cache
def _query(name: str, record_type: str) -> bytes:
    return dns.message.make_query(name, record_type).to_wire()[2:]


@cache
def _parsed(without_id: bytes) -> Answer:
    message = dns.message.from_wire(b"\0\0" + without_id)
    if message.rcode() not in (dns.rcode.NOERROR, dns.rcode.NXDOMAIN):
        return None
    return frozenset(record.to_text() for records in message.answer for record in records)


def ask(questions: Iterable[Question], timeout_s: float = 15) -> dict[Question, Answer]:
    """Ask the server of each asker's host. The questions of an asker must follow each other."""
    answers: dict[Question, Answer] = {}
    for asker, own in groupby(questions, lambda question: question.asker):
        numbered = dict(enumerate(own))
        answers |= dict.fromkeys(numbered.values())
        with _open(asker, socket.AF_INET) as opened, suppress(OSError):  # its other questions stay unanswered
            for batch in batched(numbered, QUESTIONS_AT_ONCE, strict=False):
                end = time.monotonic() + timeout_s
                for number in batch:
                    opened.sendto(number.to_bytes(2) + _query(*numbered[number][1:]), SERVER)
                for _ in batch:
                    opened.settimeout(max(0.001, end - time.monotonic()))
                    reply = opened.recv(4096)
                    answers[numbered[int.from_bytes(reply[:2])]] = _parsed(reply[2:])
    return answers


# ── rounds ───────────────────────────────────────────────────────────────────────────────────────


def summary(what: str, wrong: Collection[object]) -> str:
    lines = sorted(map(str, wrong))
    return "\n".join([f"{len(lines)} {what}:", *lines[:SHOWN_MAX], ""]) if lines else ""


def _settle(attempt: Callable[[], str]) -> None:
    """Repeat an attempt until it finds nothing wrong."""
    end = time.monotonic() + SETTLE_S
    while wrong := attempt():
        assert time.monotonic() < end, wrong
        time.sleep(PAUSE_S)


def _insist(sent: Volley, wanted: Collection[Datagram], got: set[Datagram]) -> set[Datagram]:
    """Repeat the wanted datagrams while that helps, as a tunnel or a neighbour's queue may lose some."""
    missing = {*wanted} - got
    while missing:
        sent.listen(0.1)
        sent.send(missing - got)
        sent.listen(0.1)
        if got.isdisjoint(missing):
            break
        missing -= got
    return missing


def check_all_arrive(datagrams: Collection[Datagram]) -> None:
    missing = {*datagrams}

    def attempt() -> str:
        with volley(missing) as sent:
            _insist(sent, missing, sent.arrived)
            missing.difference_update(sent.arrived)
        return summary("datagrams do not arrive", missing)

    _settle(attempt)


def check_datagrams(allowed: Collection[Datagram], forbidden: Collection[Datagram], ttl: int = 64) -> None:
    """Once every allowed datagram is echoed in a volley in which no other arrives, none must arrive any more."""

    def attempt() -> str:
        with volley([*forbidden, *allowed], ttl) as sent:
            missing = _insist(sent, allowed, sent.echoed)
            arrived = sent.arrived.intersection(forbidden)
        lost = summary("allowed datagrams do not arrive", missing - sent.arrived)
        unanswered = summary("echoes do not arrive", missing & sent.arrived)
        return lost + unanswered + summary("forbidden datagrams arrive", arrived)

    _settle(attempt)
    check_none_arrives(forbidden, ttl)


def check_none_arrives(forbidden: Collection[Datagram], ttl: int) -> None:
    with volley(forbidden, ttl) as sent:
        sent.listen(LINGER_S)
        assert not sent.arrived, summary("forbidden datagrams arrive on settled hosts", sent.arrived)


def check_answers(expected: Mapping[Question, frozenset[str]]) -> None:
    """Ask until all answers are right in one go."""

    def wrong_among(questions: Iterable[Question]) -> dict[Question, Answer]:
        return {question: answer for question, answer in ask(questions).items() if answer != expected[question]}

    wrong: dict[Question, Answer] = {}

    def attempt() -> str:
        nonlocal wrong
        wrong = wrong_among(wrong) or wrong_among(expected)  # all are asked again only when the last faults have gone
        lines = [
            f"{question}: {answer and {*answer}}, not {[*expected[question]]}" for question, answer in wrong.items()
        ]
        return summary("answers are wrong", lines)

    _settle(attempt)
