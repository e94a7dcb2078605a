"""Without credentials, only processes of this user or of root are members: every user can connect to loopback.

Both ends check, as any user can also listen on the port of a peer that is down.
"""

import trio

from ringipam.errors import PeerError
from ringipam.kernel.sockets import Owner, owner_of

ROOT = 0
ACCEPT_S = 3.0
"""For so long a process that was dialled may take to accept the connection."""
LOOK_S = 0.01
ADVICE = "give both the same --password-file"


async def check_user(sock: trio.socket.SocketType, *, server: bool) -> None:
    """Raise PeerError unless the other end belongs to this user or to root, or OSError if it has gone."""
    here = sock.getsockname()[:2]
    there = sock.getpeername()[:2]
    own = _owner(sock.family, here, there)
    other = _owner(sock.family, there, here)
    with trio.move_on_after(0 if server else ACCEPT_S):
        while other is not None and other.user is None:
            await trio.sleep(LOOK_S)
            other = _owner(sock.family, there, here)
    sock.getpeername()  # raises if the connection was reset meanwhile
    if own is None:
        raise PeerError(f"the kernel does not say whose process it is: run `modprobe tcp_diag`, or {ADVICE}")
    if other is None:
        raise PeerError(f"it is no process of this host, and this node has no credentials: {ADVICE}")
    if other.user is None:
        raise ConnectionAbortedError(f"it does not take the connection. If it runs as another user, {ADVICE}")
    if other.user not in (own.user, ROOT):
        raise PeerError(f"it is a process of another user ({other.user}), and this node has no credentials: {ADVICE}")


def _owner(family: int, local: tuple[str, int], remote: tuple[str, int]) -> Owner | None:
    try:
        return owner_of(family, local, remote)
    except OSError as error:
        raise PeerError(f"cannot find out whose process it is ({error.strerror}): {ADVICE}") from None
