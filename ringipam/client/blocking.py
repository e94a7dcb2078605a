"""The blocking client. It keeps one connection open, and must not be used by several threads at once."""

__lazy_modules__ = ["ringipam", "ringipam.client"]

import socket as sockets
import time
from collections.abc import Callable, Coroutine, Iterator
from contextlib import AbstractContextManager, nullcontext
from functools import wraps
from inspect import iscoroutinefunction
from pathlib import Path
from typing import Any, override

from ringipam import results
from ringipam.api.interface import USUAL_TIMEOUT
from ringipam.api.request import Verb
from ringipam.api.typed import BlockingMethods
from ringipam.client import wiring
from ringipam.client.daemon import DaemonInterface, written_out
from ringipam.client.events import Events
from ringipam.client.guests import Wiring
from ringipam.errors import ArgumentTypeError
from ringipam.model.times import TIMEOUT_S

RECEIVE_SIZE = 64 * 1024
CONNECT_S = 10.0


def _finished[T](call: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine without an event loop. Over a blocking connection, it is never suspended."""
    try:
        call.send(None)
    except StopIteration as returned:
        result: T = returned.value
        return result
    raise AssertionError("a blocking call was suspended")


def _blocking(method: Callable[..., Coroutine[Any, Any, Any]]) -> Callable[..., Any]:
    @wraps(method)
    def blocking(client: Client, /, *args: Any, **kwargs: Any) -> Any:
        return _finished(method(client._daemon, *args, **kwargs))

    return blocking


async def _sleep(seconds: float) -> None:
    time.sleep(seconds)


def each_event(events: Events) -> Iterator[results.EventDict]:
    while (event := _finished(_next(events))) is not None:
        yield event


async def _next(events: Events) -> results.EventDict | None:
    return await anext(events, None)


class Client(BlockingMethods):
    """Asks the daemon at `socket`. The default is the socket of `ringipam launch`.

    Most programs need `allocate`, `connect_guest`, `release` and `reconcile`, and sometimes `claim`, `lookup`,
    `leases`, `disconnect_guest`, `status`, `events` and `metrics`. The other methods are those of an operator.

    The client connects when it is first used, and again after the daemon was restarted. Every method raises
    DaemonUnreachableError if no daemon answers, and otherwise the same errors as the node's method. Use it as a context
    manager, or call `close`; a client that is deleted closes its connection too.

    :param socket: A path, `unix://PATH`, or `http[s]://HOST:PORT` for a daemon's `--http`.
    :param token: The token for `--http`. A unix socket ignores tokens.
    :param token_file: A file with the token, instead of `token`. Default: that of RINGIPAM_TOKEN_FILE.
    :param ca: The authority of the daemon's certificate. Default: the system's authorities.
    :param cert: The caller's certificate, for a daemon with `--http-ca`.
    :param key: The key of `cert`.
    :param timeout: The default of each call's `timeout`, in seconds. The client waits 20 s longer for the answer.
    """

    def __init__(
        self,
        socket: str | Path | None = None,
        *,
        token_file: str | Path | None = None,
        ca: str | Path | None = None,
        cert: str | Path | None = None,
        key: str | Path | None = None,
        token: str | None = None,
        timeout: float = TIMEOUT_S,
    ) -> None:
        self._daemon: DaemonInterface = _Daemon(
            socket, token_file=token_file, ca=ca, cert=cert, key=key, token=token, timeout=timeout
        )

    def __del__(self) -> None:
        if hasattr(self, "_daemon"):
            self.close()

    def __enter__(self) -> Client:
        return self

    def __exit__(self, kind: object, error: object, at: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the connection. The next call opens a new one."""
        _finished(self._daemon.aclose())

    def events(
        self, after: int | None = 0, *, follow: bool = True, interval: float = 1.0, timeout: float = USUAL_TIMEOUT
    ) -> Iterator[results.EventDict]:
        """Iterate over the daemon's events, oldest first, and wait for new ones.

        An event of the kind `gap` stands for events that were missed, and one of the kind `restart` for a restart of
        the daemon. After either, read the state again. `open_node` has no events.

        >>> [event["level"] for event in host.events(follow=False) if "formed the ring" in event["text"]]
        ['info']

        :param after: Begin after the event with this number: 0 for all that the daemon has, None for only new ones.
        :param follow: If false, end after the events that the daemon has now.
        :param interval: Ask the daemon every so many seconds.
        :param timeout: How long the daemon may be away once it has answered. Then its error is raised.
        """
        daemon = self._daemon
        return each_event(Events(daemon.perform, _sleep, after, follow, interval, daemon._timeout_of(timeout)))

    def perform(self, kind: type[Verb], /, **arguments: Any) -> Any:
        """Send one request, with its arguments as users name them. The other methods use it; programs need not."""
        return _finished(self._daemon.perform(kind, **arguments))


for _name in written_out():
    setattr(Client, _name, _blocking(getattr(DaemonInterface, _name)))


class _Connection:
    def __init__(self, connected: sockets.socket) -> None:
        self.socket = connected

    def limit(self, timeout_s: float) -> AbstractContextManager[object]:
        self.socket.settimeout(timeout_s)
        return nullcontext()

    async def send(self, data: bytes) -> None:
        self.socket.sendall(data)

    async def receive(self) -> bytes:
        return self.socket.recv(RECEIVE_SIZE)

    async def aclose(self) -> None:
        self.socket.close()


class _Daemon(DaemonInterface):
    """A `DaemonInterface` whose coroutines block instead of waiting for an event loop."""

    @override
    async def _result_of(self, function: Callable[[], object]) -> object:
        if iscoroutinefunction(function):
            raise ArgumentTypeError("a coroutine function needs `AsyncClient`: give `Client` a plain function")
        return function()

    @override
    def _wiring(self) -> Wiring:
        return wiring

    @override
    async def _dial(self) -> _Connection:
        address = self._address
        if address.path is not None:
            connected = sockets.socket(sockets.AF_UNIX, sockets.SOCK_STREAM)
        else:
            connected = sockets.create_connection((address.host, address.port), CONNECT_S)
        try:
            if address.path is not None:
                connected.connect(str(address.path))
            else:
                connected.setsockopt(sockets.IPPROTO_TCP, sockets.TCP_NODELAY, 1)
            if address.context is not None:
                connected = address.context.wrap_socket(connected, server_hostname=address.host)
        except BaseException:
            connected.close()
            raise
        return _Connection(connected)
