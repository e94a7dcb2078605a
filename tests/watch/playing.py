"""A fake container engine with its API on a real socket. Its answers have the form of Docker's and Podman's."""

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import trio

HEAD = b"HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nTransfer-Encoding: chunked\r\n\r\n"


class FakeEngine:
    """`happen` changes the state of a container and sends an event. `say` sends any bytes to the event streams."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.root = "/var/lib/docker"
        self.states: dict[str, str] = {}
        self.network_modes: dict[str, str] = {}
        self.addresses: dict[str, str] = {}
        self.unhealthy: set[str] = set()
        self.heads_at_once = True
        """If False, an event stream begins with its first event, as with Podman."""
        self.instead: dict[str, tuple[int, bytes]] = {}
        """Status and body by path, in place of the real answers."""
        self.asked: list[str] = []
        self.holding: trio.Event | None = None
        """While set, requests about one container wait for it."""
        self._streams: set[trio.SocketStream] = set()

    @asynccontextmanager
    async def playing(self) -> AsyncIterator[None]:
        sock = trio.socket.socket(trio.socket.AF_UNIX)
        await sock.bind(str(self.path))
        sock.listen(100)
        async with trio.SocketListener(sock) as listener, trio.open_nursery() as nursery:
            nursery.start_soon(trio.serve_listeners, self._serve, [listener])
            yield
            nursery.cancel_scope.cancel()
        self.path.unlink()

    async def happen(self, container: str, action: str, state: str | None = None) -> None:
        """Change the state of a container, where None means that it is gone, and send an event about it."""
        if state is None:
            self.states.pop(container, None)
        else:
            self.states[container] = state
        await self.say(event(container, action))

    async def say(self, data: bytes) -> None:
        for stream in list(self._streams):
            if not self.heads_at_once:
                await stream.send_all(HEAD)
            await stream.send_all(b"%x\r\n%b\r\n" % (len(data), data))
        self.heads_at_once = True

    async def hang_up(self) -> None:
        for stream in list(self._streams):
            await stream.aclose()

    @property
    def listeners(self) -> int:
        return len(self._streams)

    async def _serve(self, stream: trio.SocketStream) -> None:
        async with stream:
            request = b""
            while b"\r\n\r\n" not in request:
                if not (more := await stream.receive_some()):
                    return  # the client was cancelled
                request += more
            target = request.split()[1].decode()
            self.asked.append(target)
            path = target.partition("?")[0]
            with suppress(trio.BrokenResourceError, trio.ClosedResourceError):
                if path == "/events" and path not in self.instead:
                    await self._follow(stream)
                else:
                    status, body = await self._answer(path, target)
                    head = f"HTTP/1.1 {status} Said\r\nContent-Length: {len(body)}\r\n\r\n"
                    await stream.send_all(head.encode() + body)

    async def _follow(self, stream: trio.SocketStream) -> None:
        self._streams.add(stream)
        try:
            if self.heads_at_once:
                await stream.send_all(HEAD)
            await stream.receive_some()
        finally:
            self._streams.discard(stream)

    async def _answer(self, path: str, target: str) -> tuple[int, bytes]:
        if path in self.instead:
            return self.instead[path]
        if path == "/info":
            return 200, json.dumps({"ID": "A:B", "DockerRootDir": self.root}).encode()
        if path == "/networks/none":
            return 404, b'{"message":"network not found"}'
        if path == "/containers/json":
            listed = [
                {
                    "Id": one,
                    "Names": [f"/name-{one[:4]}"],
                    "State": state,
                    "HostConfig": {"NetworkMode": self.network_modes.get(one, "none")},
                    "NetworkSettings": self._network_settings(one),
                }
                for one, state in self.states.items()
                if "unhealthy" not in target or one in self.unhealthy
            ]
            return 200, json.dumps(listed).encode()
        if self.holding is not None:
            await self.holding.wait()
        container = next((one for one in self.states if one.startswith(path.split("/")[2])), None)
        if container is None:
            return 404, b'{"message":"No such container"}'
        state = {"Status": self.states[container]}
        shown = {"Id": container, "State": state, "NetworkSettings": self._network_settings(container)}
        return 200, json.dumps(shown).encode()

    def _network_settings(self, container: str) -> dict[str, object]:
        networks = {"web": {"IPAddress": self.addresses[container]}} if container in self.addresses else {}
        return {"Networks": networks}


def event(container: str, action: str) -> bytes:
    actor = {"ID": container, "Attributes": {"image": "bb", "name": "n"}}
    said = {
        "status": action,
        "id": container,
        "Type": "container",
        "Action": action,
        "Actor": actor,
        "time": 1795291149,
    }
    return json.dumps(said).encode() + b"\n"
