"""Simulates a Docker whose containers restart all the time, so that the driver gives them their addresses back.

Docker sometimes releases an address that a process or a veth still has, searches fail, and the daemon is killed.
Besides the host's rule, two things must never happen: a container gets an address that is still in use, or an address
whose release Docker may still repeat.
"""

import errno
from pathlib import Path
from unittest.mock import patch

import trio
from container_host import Host, in_model
from container_model import Violation
from container_runtimes import Docker, Engine

from ringipam.core.rng import Rng
from ringipam.model.address import parse_address
from ringipam.runtimes import engine as engine_module
from ringipam.runtimes import leases as runtime_leases

SERVICES = ("web", "app", "db", "cache")
REST_S = 30
LINGER_S = 20
"""Less than a rest. After that, only a daemon that has not restarted protects what Docker has released."""


class RestartingDocker(Docker):
    def __init__(self, host: Host, engine: Engine) -> None:
        super().__init__(host, engine)
        self._tells_names = self.rng.chance(500)
        self._lingering: dict[str, str] = {}
        """Address → "process" or "veth": where it still is, although Docker has released it."""
        self._releasing_since_s: dict[str, float] = {}

    def search(self, place: str) -> dict[int, str]:
        if self.rng.chance(100):
            self.host.mark("a search failed")
            raise OSError(errno.EMFILE, "Too many open files")
        return {parse_address(address): "7" for address, where in self._lingering.items() if where == place}

    async def service(self, name: str) -> None:
        host, before = self.host, None
        options = {"com.docker.network.endpoint.name": name} if self._tells_names else None
        while True:
            await host.pause(2)
            address = await self._call("RequestAddress", Address="", Options=options)
            if address is None:
                continue
            self._check(name, address)
            if address == before:
                host.mark("a container got its address back")
            before = address
            host.use(name, address)
            await host.pause(10)
            host.unuse(name)
            if self.rng.chance(200):
                self._lingering[address] = self.rng.pick(("process", "veth"))
                host.mark(f"an address stayed in a {self._lingering[address]}")
                host.processes.start_soon(self._end_lingering, address)
            self._releasing_since_s[address] = trio.current_time()
            await self._call("ReleaseAddress", Address=address)
            self._releasing_since_s.pop(address, None)

    def _check(self, name: str, address: str) -> None:
        if address in self._lingering:
            self.host.fail(f"{address} was issued to {name}, and is still in a {self._lingering[address]}")
        if trio.current_time() < self._releasing_since_s.get(address, -REST_S) + REST_S:
            self.host.fail(f"{address} was issued to {name} before its release was answered")

    async def _end_lingering(self, address: str) -> None:
        await trio.sleep(self.rng.between(1, LINGER_S))
        del self._lingering[address]


async def restarts(seed: int, directory: Path) -> Host:
    """Run a host with one seed, and return it with all that happened. Raises Violation."""
    rng = Rng(seed)
    host = Host(rng.fork(), directory)
    engine = Engine(host)
    docker = RestartingDocker(host, engine)
    with (
        in_model(lambda _: engine),
        patch.object(engine_module, "_addresses_in_containers", lambda: docker.search("process")),
        patch.object(runtime_leases, "addresses_behind_veths", lambda: set(docker.search("veth"))),
    ):
        async with trio.open_nursery() as host.processes:
            await host.start_daemon()
            for name in SERVICES:
                host.processes.start_soon(docker.service, name)
            for _ in range(3):
                await trio.sleep(rng.between(5, 30))
                host.kill_daemon()
                await host.pause(10)
                await host.start_daemon()
            host.reboot()
    if host.violation:
        raise Violation(host.violation)
    return host
