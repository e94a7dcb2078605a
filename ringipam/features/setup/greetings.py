"""Finds out whether other hosts have a ring, by reading their greetings. It never greets, so they store nothing."""

import select
import socket
import ssl
import time
from collections.abc import Iterator
from contextlib import suppress
from typing import NamedTuple

from ringipam.core.wire.codec import HEADER_BYTES, decode, frame, frame_length
from ringipam.core.wire.links import Hello, Message, Refused
from ringipam.errors import PeerError, RequestError
from ringipam.model.hostport import PORT_DEFAULT, parse_endpoint
from ringipam.node.link import TLS_RECORDS
from ringipam.node.tls import Contexts, explain
from ringipam.node.transport import SEGMENT_MAX

ANSWER_S = 3.0
AGAIN_S = 0.5
KNOCK = frame(Refused("`ringipam setup` only looks"))
"""A daemon greets after the first valid frame, and ignores a refusal from somebody who has not greeted."""


class Answer(NamedTuple):
    """What was found at the address of another host."""

    endpoint: str
    hello: Hello | None = None
    problem: str = ""
    is_foreign: bool = False
    """Something runs there that does not share our password. It may have a ring."""


def ask(endpoint: str, contexts: Contexts) -> Answer:
    """Return the greeting of a host, or why there is none."""
    answer = _ask(endpoint, contexts)
    if answer.is_foreign:  # a daemon that stops looks the same, once
        time.sleep(AGAIN_S)
        return _ask(endpoint, contexts)
    return answer


def _ask(endpoint: str, contexts: Contexts) -> Answer:
    host, port = parse_endpoint(endpoint)
    try:
        connection = socket.create_connection((host, port), ANSWER_S)
    except ConnectionRefusedError:
        return Answer(endpoint, problem=f"no daemon runs there, or a firewall rejects TCP port {port}")
    except TimeoutError:
        return Answer(endpoint, problem=f"no answer: the host is down, or a firewall drops TCP port {port}")
    except (OSError, ValueError) as error:  # ValueError: an invalid host name
        return Answer(endpoint, problem=(getattr(error, "strerror", None) or str(error)).lower())
    is_trusted = False
    try:
        with connection, contexts[1].wrap_socket(connection) as secured:
            is_trusted = True
            secured.sendall(KNOCK)
            message = _receive(secured)
            if isinstance(message, Hello):
                return Answer(endpoint, message)
    except TimeoutError:
        return Answer(endpoint, problem="it accepts the connection, but does not answer")
    except PeerError as error:
        return Answer(endpoint, problem=error.message, is_foreign=True)
    except OSError as error:
        if not is_trusted or _is_about_certificates(error):
            return Answer(endpoint, problem=explain(error), is_foreign=True)
    return Answer(endpoint, problem="its daemon is not running yet, or is of release 0.1: upgrade that first")


def listen() -> socket.socket:
    """Listen where the daemon will. Raises RequestError."""
    both = socket.has_dualstack_ipv6()
    try:
        family = socket.AF_INET6 if both else socket.AF_INET
        listener = socket.create_server(("", PORT_DEFAULT), family=family, dualstack_ipv6=both)
    except OSError:
        raise RequestError(
            f"TCP port {PORT_DEFAULT} is in use on this host, for example by Weave Net or by `ringipam launch`:"
            f" `ss -tlnp sport = {PORT_DEFAULT}` shows the program"
        ) from None
    listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, SEGMENT_MAX)
    return listener


def callers(contexts: Contexts, wait_s: float) -> Iterator[Answer]:
    """Yield the daemons that connect to this host within `wait_s`, as members do who have known it before."""
    end_s = time.monotonic() + wait_s
    with listen() as listener:
        while (left_s := end_s - time.monotonic()) > 0 and select.select([listener], [], [], left_s)[0]:
            with suppress(OSError, PeerError):  # it is no daemon
                connection, sender = listener.accept()
                with connection:
                    connection.settimeout(AGAIN_S)
                    if answer := _caller(connection, sender[0].removeprefix("::ffff:"), contexts):
                        yield answer


def _caller(connection: socket.socket, host: str, contexts: Contexts) -> Answer | None:
    if not connection.recv(2, socket.MSG_PEEK).startswith(TLS_RECORDS):
        is_daemon = isinstance(_receive(connection), Hello)
        return Answer(host, problem="it runs without credentials", is_foreign=True) if is_daemon else None
    try:
        with contexts[0].wrap_socket(connection, server_side=True) as secured:
            message = _receive(secured)
    except ssl.SSLError as error:
        # A daemon that does not accept our certificate may close the connection without saying so.
        if isinstance(error, ssl.SSLEOFError) or _is_about_certificates(error):
            return Answer(host, problem="it has another password or certificate", is_foreign=True)
        raise
    return Answer(host, message) if isinstance(message, Hello) else None


def _is_about_certificates(error: OSError) -> bool:
    return isinstance(error, ssl.SSLCertVerificationError) or "ALERT" in (getattr(error, "reason", None) or "")


def _receive(connection: socket.socket) -> Message | None:
    """Return the first message, or None if the connection ends before. Raises OSError or PeerError."""
    with connection.makefile("rb") as stream:
        header = stream.read(HEADER_BYTES)
        return decode(stream.read(frame_length(header))) if len(header) == HEADER_BYTES else None
