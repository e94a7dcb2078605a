"""Plays Docker's API for the tests of the reconciler."""

import copy
import json
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import trio
from calls import config

from ringipam import Node, open_node
from ringipam.runtimes.docker.driver import Driver
from ringipam.runtimes.docker.reconciler import Reconciler
from ringipam.runtimes.engine import Engine

NET = "local:10.32.5.0/24"
GATEWAY = "10.32.5.1"
BUILT_IN: dict[str, Any] = {"Name": "none", "Id": "82b1", "IPAM": {"Driver": "default", "Options": None, "Config": []}}
NETWORK: dict[str, Any] = {
    "Name": "n1",
    "Id": "fc3a",
    "Scope": "local",
    "Driver": "bridge",
    "IPAM": {"Driver": "ringipam", "Options": {}, "Config": [{"Subnet": "10.32.5.0/24", "Gateway": GATEWAY}]},
    "Containers": {},
}


def endpoint(address: str, v6: str = "") -> dict[str, Any]:
    return {
        "Name": "c1",
        "EndpointID": "5d73",
        "MacAddress": "02:42:0a:63:05:02",
        "IPv4Address": address,
        "IPv6Address": v6,
    }


@dataclass
class Api:
    """A fake of Docker's API at `path`.

    `networks` and `containers` are its state; `spoil` changes the bytes of an answer.
    """

    path: Path
    networks: list[dict[str, Any]] = field(default_factory=lambda: [BUILT_IN, copy.deepcopy(NETWORK)])
    containers: list[dict[str, Any]] = field(default_factory=list)
    spoil: Callable[[str, bytes], bytes] = lambda target, answer: answer
    engine: str = "/var/lib/docker"
    meanwhile: Callable[[], Awaitable[None]] | None = None
    """Called once, before the next answer."""
    gone: set[str] = field(default_factory=set)
    """Ids of networks that are listed, but no longer exist when they are requested."""

    def answer(self, target: str) -> bytes:
        if target == "/containers/4f8b/json":
            shown: object = {"State": {"Pid": 4514}}
        elif target == "/networks":
            shown = [{**network, "Containers": {}} for network in self.networks]
        elif target == "/containers/json":
            shown = self.containers
        elif target == "/info":
            shown = {"DockerRootDir": self.engine}
        else:
            found = [network for network in self.networks if target == f"/networks/{network['Id']}"]
            if not found or found[0]["Id"] in self.gone:
                return http(b'{"message":"network fc3a not found"}', "404 Not Found")
            shown = found[0]
        return http(json.dumps(shown).encode())

    async def serve(self, stream: trio.SocketStream) -> None:
        async with stream:
            request = b""
            while b"\r\n\r\n" not in request:
                if not (more := await stream.receive_some()):
                    return  # the client was cancelled
                request += more
            target = request.split()[1].decode()
            happens, self.meanwhile = self.meanwhile, None
            if happens is not None:
                await happens()
            answer = self.spoil(target, self.answer(target))
            with suppress(trio.BrokenResourceError):  # the client was cancelled
                for start in range(0, len(answer), 100):  # real answers do not arrive in one piece either
                    await stream.send_all(answer[start : start + 100])


def http(body: bytes, status: str = "200 OK") -> bytes:
    return f"HTTP/1.1 {status}\r\nContent-Type: application/json\r\nContent-Length: {len(body)}\r\n\r\n".encode() + body


def chunked(answer: bytes) -> bytes:
    """Return `answer` in chunks, as Docker sends long answers."""
    _, _, body = answer.partition(b"\r\n\r\n")
    chunks = [body[start : start + 7] for start in range(0, len(body), 7)]
    head = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"
    return head + b"".join(b"%x\r\n%b\r\n" % (len(chunk), chunk) for chunk in chunks) + b"0\r\n\r\n"


@asynccontextmanager
async def playing(directory: Path) -> AsyncIterator[Api]:
    api = Api(directory / "docker.sock")
    with trio.socket.socket(trio.socket.AF_UNIX) as listener:
        await listener.bind(str(api.path))
        listener.listen()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(trio.serve_listeners, api.serve, [trio.SocketListener(listener)])
            yield api
            nursery.cancel_scope.cancel()


@dataclass
class Host:
    node: Node
    api: Api
    driver: Driver
    reconciler: Reconciler

    async def held(self) -> set[str]:
        """Return the ids of Docker's leases."""
        return {lease.id for lease in await self.node.leases() if lease.labels.get("ringipam.via") == "docker"}

    async def give(self, address: str = "", pool_id: str = NET) -> str:
        return (await self.driver.request_address(pool_id, address)).partition("/")[0]

    async def gateway(self, pool_id: str = NET, address: str = GATEWAY) -> None:
        await self.driver.request_address(pool_id, address, gateway=True)

    async def look(self) -> None:
        await self.reconciler.compare()


@asynccontextmanager
async def hosting(directory: Path, **more: Any) -> AsyncIterator[Host]:
    directory.mkdir(exist_ok=True)
    async with open_node(config(directory, **more)) as node, playing(directory) as api:
        driver = Driver(node)
        reconciler = Reconciler(driver, Engine(api.path), "ringipam", directory / "docker-engine")
        yield Host(node, api, driver, reconciler)
