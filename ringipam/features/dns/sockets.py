"""Opens the sockets of the DNS server. systemd keeps them during a restart, so questions wait in the kernel."""

import errno
import socket
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from ringipam.errors import RequestError
from ringipam.forks import hide_from_children
from ringipam.host.sdnotify import keep_sockets, take_sockets
from ringipam.kernel.addresses import IP_FREEBIND, AddressTable, put_on_loopback
from ringipam.model.address import parse_address, parse_cidr
from ringipam.model.hostport import format_endpoint

ADDED = parse_cidr("169.254.0.0/16").range
"""The daemon puts such an address on `lo` by itself. It stays there, so that clients fail at once while it is down."""
KEPT_AS = "dns"
"""The unit has this name too."""
BACKLOG = 128
SO_RCVBUFFORCE = 33
WAITING_BYTES = 4 << 20
"""Room for about 10,000 questions. The usual buffer has room for 250."""


def close_kept() -> None:
    """A daemon without DNS must not leave containers waiting at the sockets of its predecessor."""
    for kept in take_sockets(KEPT_AS):
        kept.close()


@contextmanager
def listening(
    host: str, port: int, table: AddressTable, *, is_service: bool
) -> Iterator[tuple[socket.socket, socket.socket]]:
    """Yield the sockets for UDP and TCP. Only the daemon shares them with its service manager. Raises RequestError."""
    address = parse_address(host)
    kept = {}
    with ExitStack() as stack:
        if is_service:
            for inherited in take_sockets(KEPT_AS):
                stack.enter_context(inherited)
                if inherited.getsockname()[:2] == (host, port):
                    kept[inherited.type] = inherited
                else:
                    inherited.close()
        try:
            udp, tcp = (
                kept.get(kind) or _bound(stack, host, port, kind) for kind in (socket.SOCK_DGRAM, socket.SOCK_STREAM)
            )
            udp.setblocking(False)
            tcp.setblocking(False)
            tcp.listen(BACKLOG)
            _make_room(udp)
            if address in ADDED and all(present.interface.address != address for present in table.read()):
                put_on_loopback(table.netlink, address)
        except OSError as error:
            advice = {
                errno.EADDRINUSE: f"`ss -lntup sport = :{port}` shows the program: let it listen elsewhere",
                errno.EADDRNOTAVAIL: "give --dns-listen an address of this host, or one in 169.254.0.0/16",
            }.get(error.errno or 0, "run it as root, or with the capabilities CAP_NET_ADMIN and CAP_NET_BIND_SERVICE")
            where = format_endpoint(host, port)
            raise RequestError(f"cannot serve DNS at {where}: {error.strerror}; {advice}") from None
        if is_service:
            keep_sockets(KEPT_AS, (udp, tcp))
        yield udp, tcp


def _bound(stack: ExitStack, host: str, port: int, kind: socket.SocketKind) -> socket.socket:
    opened = stack.enter_context(socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET, kind))
    hide_from_children(opened)
    opened.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, kind == socket.SOCK_STREAM)
    opened.setsockopt(socket.IPPROTO_IP, IP_FREEBIND, parse_address(host) in ADDED)
    opened.bind((host, port))
    return opened


def _make_room(udp: socket.socket) -> None:
    try:
        udp.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, WAITING_BYTES)
    except PermissionError:  # without CAP_NET_ADMIN, the kernel's limit holds
        udp.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, WAITING_BYTES)
