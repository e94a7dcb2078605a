"""Simulated container runtimes. They repeat, reorder, delay and lose calls, restart, and forget containers."""

import json
import math
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from datetime import UTC, datetime
from functools import partial
from itertools import count

import trio
from container_host import Host

from ringipam.api.leases import Allocate, Leased, Reconcile
from ringipam.errors import RingIpamError
from ringipam.model.address import parse_subnet
from ringipam.runtimes.apiclient import ApiError, RefusedError
from ringipam.server.http import Request, Response
from ringipam.server.routes import Arguments

POOL = "local:10.0.2.0/24"
CONF = {"cniVersion": "1.1.0", "name": "net", "type": "ptp", "ipam": {"type": "ringipam", "subnet": "10.0.1.0/27"}}
TO_GATEWAY = {"RequestAddressType": "com.docker.network.gateway"}
ROOT = "/var/lib/docker"
UNMOUNTED = "the empty directory below ROOT"
RECONCILE_S = 60
"""`ringipam reconcile` keeps leases younger than this, so its list must not be older."""


class Runtime:
    """Starts containers now and then, until the host is calm."""

    def __init__(self, host: Host) -> None:
        self.host = host
        self.rng = host.rng.fork()
        self._names = count(1)

    async def run(self) -> None:
        async with trio.open_nursery() as nursery:
            while not self.host.calm.is_set():
                nursery.start_soon(self.container, next(self._names))
                await trio.sleep(self.rng.between(1, 60))

    async def container(self, number: int) -> None:
        raise NotImplementedError

    async def live(self) -> None:
        with trio.move_on_after(self.rng.between(1, 30 if self.rng.chance(700) else 300)):
            await self.host.calm.wait()


class Cni(Runtime):
    """A kubelet or Podman. It gives each container a network namespace, and executes a program to get an address."""

    def __init__(self, host: Host) -> None:
        super().__init__(host)
        self.known: set[str] = set()
        """The containers that GC lists."""
        self._before_boot: list[str] = []
        """Containers from before the last boot. Podman starts some of them again, and sends no DEL for the others."""

    async def run(self) -> None:
        self._before_boot = sorted(self.known)
        self.known.clear()
        await super().run()

    async def container(self, number: int) -> None:
        host, kernel = self.host, self.host.kernel
        podman = self.rng.chance(500)  # its containers keep their names; a kubelet uses new ones
        name = self._before_boot.pop() if self._before_boot and podman else f"pod-{number}"
        self.known.add(name)
        netns = ""
        for _ in range(self.rng.between(1, 3) if podman else 1):
            netns = netns or kernel.new_namespace()
            address = await self._call("ADD", name, netns)
            if address:
                host.use(name, address)
                await host.pause(5)
                kernel.running.add(namespace := kernel.paths[netns])
                await self.live()
                if self.rng.chance(200) and await self._call("ADD", name, netns, address):
                    await self._call("DEL", name, netns)  # as `ptp` does if the interface exists
                if self.rng.chance(200):
                    del kernel.paths[netns]  # somebody unmounts it, which does not affect its threads
                await self.live()
                kernel.running.discard(namespace)
                host.unuse(name)
            answers = [await self._call("DEL", name, netns if podman else "") for _ in range(self.rng.below(3))]
            if not answers or None in answers or netns not in kernel.paths or self.rng.chance(500):
                kernel.paths.pop(netns, None)
                netns = ""  # otherwise it is used again, as no earlier call can be on its way
        kernel.paths.pop(netns, None)
        self.known.discard(name)

    async def collect(self) -> None:
        """Call GC with a list that is outdated when it arrives."""
        listed = [{"containerID": name, "ifname": "eth0"} for name in sorted(self.known)]
        await self.host.pause(30)
        await self._call("GC", "", "", conf={**CONF, "cni.dev/valid-attachments": listed})

    async def _call(
        self, command: str, name: str, netns: str, address: str = "", conf: dict[str, object] = CONF
    ) -> str | None:
        """Return what the program printed, or None if the runtime gave up on it. The program then dies or continues."""
        self.host.note(f"{command} {name} {netns}")
        listed = f"|-- {address}\n  /32 host LOCAL\n" if address else ""
        env = {"CNI_COMMAND": command, "CNI_CONTAINERID": name, "CNI_NETNS": netns, "CNI_IFNAME": "eth0"}
        pairs = "".join(f"{key}={value}\0" for key, value in {**env, "RINGIPAM_ADDRESSES": listed}.items())
        body = f"{pairs}\0{json.dumps(conf)}".encode()
        said: list[str] = []
        over, program = trio.Event(), trio.CancelScope()

        async def execute() -> None:
            with program:
                said.append(await self._program(command, body))
            over.set()

        self.host.processes.start_soon(execute)
        with trio.move_on_after(self.rng.between(0, 10) if self.rng.chance(150) else 120):
            await over.wait()
            return said[0]
        if self.rng.chance(500):
            program.cancel()
        return None

    async def _program(self, command: str, body: bytes) -> str:
        """Act like program/ringipam.c, and return the address if there is one.

        A DEL without an answer is stored as a file.
        """
        await self.host.pause(20)
        daemon = self.host.daemon
        status, text = 0, b""
        if daemon is not None:
            route = daemon.cni
            call = partial(route.respond, daemon.driver, Arguments({}, "", body))
            answer = await daemon.serve(call, 10 if command == "DEL" else 60)
            answer = route.refuse(answer) if isinstance(answer, RingIpamError) else answer
            if answer is not None:
                status, text = answer.status, answer.body
        if command == "DEL" and status in (0, 503):
            self.host.mark("a DEL was left as a file")
            hidden = self.host.tombstones / f".{next(self._names)}"
            hidden.write_bytes(body)
            hidden.rename(hidden.with_name(f"del-{hidden.name[1:]}"))
        return json.loads(text)["ips"][0]["address"].partition("/")[0] if status == 200 and text else ""


class Engine:
    """Docker Engine and its API: what it reports about its networks and containers, and when it does not answer."""

    def __init__(self, host: Host) -> None:
        self.path = host.engine_socket
        self.answers = trio.Event()
        self.answers.set()
        self.root = ROOT
        """Has another value while another engine answers."""
        self.states: dict[str, str] = {}
        self.endpoints: dict[str, str] = {}
        """Addresses by container, once the API shows them."""
        self.gateway = ""
        self._ended_s: dict[str, float] = {}
        self._host = host
        self._rng = host.rng.fork()
        self._lost = self._rng.pick((0, 50, 500))
        """Lost events per thousand."""
        self._streams: list[trio.MemorySendChannel[bytes]] = []

    async def get(self, target: str) -> bytes:
        await self._reached()
        answer = json.dumps(self._answer(target)).encode()
        await self._reached()
        return answer

    async def _reached(self) -> None:
        await self._host.pause(3)
        if not self.answers.is_set():
            raise ApiError("cannot connect")

    def _answer(self, target: str) -> object:
        ours = self.root == ROOT
        states, endpoints = (self.states, self.endpoints) if ours else ({}, {})
        if target == "/info":
            return {"DockerRootDir": ROOT if self.root == UNMOUNTED else self.root}
        if target == "/networks":
            return [{"Id": "none"}, {"Id": "n1"}] if ours and self.gateway else [{"Id": "none"}]
        if target == "/networks/none":
            return {"Name": "none", "Id": f"made in {self.root}", "IPAM": {"Driver": "default"}}
        if target == "/networks/n1":
            ipam = {"Driver": "ringipam", "Config": [{"Subnet": "10.0.2.0/24", "Gateway": self.gateway}]}
            containers = {name: {"IPv4Address": address} for name, address in endpoints.items()}
            return {"Name": "n1", "IPAM": ipam, "Containers": containers}
        if target.startswith("/containers/json"):
            return [{"Id": name, "State": state, "NetworkSettings": {}} for name, state in states.items()]
        container = target.split("/")[2]
        if container not in states:
            raise RefusedError(404, "No such container")
        ended = datetime.fromtimestamp(time.time() - trio.current_time() + self._ended_s.get(container, 0), UTC)
        return {"Id": container, "State": {"Status": states[container], "FinishedAt": ended.isoformat()}}

    @asynccontextmanager
    async def stream(self, target: str) -> AsyncIterator[trio.MemoryReceiveChannel[bytes]]:
        await self._reached()
        send, receive = trio.open_memory_channel[bytes](1000)
        self._streams.append(send)
        yield receive

    def happen(self, container: str, action: str, state: str | None) -> None:
        """Change the state of a container, where None means that it is gone. The event about it may get lost."""
        self._host.note(f"{container} {action}")
        self.states.pop(container, None)
        if state is not None:
            self.states[container] = state
        if state == "exited":
            self._ended_s[container] = trio.current_time()
        event = json.dumps({"Type": "container", "Action": action, "Actor": {"ID": container}}).encode()
        for stream in self._streams if self.root == ROOT and not self._rng.chance(self._lost) else ():
            stream.send_nowait(event)

    def boot(self) -> None:
        """Begin to answer. The containers from before were removed (`--rm`), without an event."""
        self.states.clear()
        self.endpoints.clear()
        self._lose()
        self.root = ROOT
        self.answers.set()

    async def ready(self) -> None:
        """Wait until this engine answers, and no other one in its place."""
        while not self.answers.is_set() or self.root != ROOT:
            await trio.sleep(1)

    async def restart(self) -> None:
        """Restart the engine.

        Its containers continue to run, as with `--live-restore`. Another engine may answer at the socket for a while.
        """
        self._lose()
        await trio.sleep(self._rng.between(1, 200))
        if self._rng.chance(300):
            self._host.mark("another engine answered")
            self.root = self._rng.pick(("/other", UNMOUNTED))
            self.answers.set()
            await trio.sleep(self._rng.between(1, 400))
            self._lose()
            await self._host.pause(20)
        self.root = ROOT
        self.answers.set()

    def _lose(self) -> None:
        self.answers = trio.Event()
        for stream in self._streams:
            if self._rng.chance(500):  # otherwise the listener does not notice
                stream.close()
        self._streams.clear()


class Docker(Runtime):
    """Containers in a network that was created with `--ipam-driver ringipam`."""

    def __init__(self, host: Host, engine: Engine) -> None:
        super().__init__(host)
        self._engine = engine

    async def run(self) -> None:
        gateway = self._engine.gateway or await self._call("RequestAddress", Address="", Options=TO_GATEWAY)
        if gateway:
            self._engine.gateway = gateway
            self.host.use("bridge", gateway)
            await super().run()

    async def container(self, number: int) -> None:
        host, engine, name = self.host, self._engine, f"{number:x}".ljust(64, "d")
        await engine.ready()
        address = await self._call("RequestAddress", Address="", Options=None)
        if address is None:
            return
        host.use(name, address)
        await host.pause(60)
        engine.endpoints[name] = address
        engine.happen(name, "start", "running")
        await self.live()
        host.unuse(name)
        await engine.ready()
        del engine.endpoints[name]
        engine.happen(name, "destroy", None)
        if not self.rng.chance(200):  # otherwise Docker is killed before it reports that
            await self._call("ReleaseAddress", Address=address)

    async def _call(self, name: str, **fields: object) -> str | None:
        """Return the address in the answer, if there is one.

        Docker repeats a failed call for half a minute, but without its body.
        """
        body = json.dumps({"PoolID": POOL, **fields}).encode()
        for pause_s in (1, 2, 4, 8, 15):
            daemon = self.host.daemon
            if daemon is not None:
                request = Request("POST", f"/IpamDriver.{name}", "", {}, body, keep_alive=False)
                answer = await daemon.serve(partial(daemon.docker.handle, request), math.inf)
                if isinstance(answer, Response):
                    return str(json.loads(answer.body).get("Address", "")).partition("/")[0] or None
                body = b""
            await trio.sleep(pause_s)
        return None


class Manual(Runtime):
    """`ringipam allocate $(docker create …)`, by a user who follows docs/watcher.md."""

    def __init__(self, host: Host, engine: Engine) -> None:
        super().__init__(host)
        self._engine = engine

    async def container(self, number: int) -> None:
        host, engine, name = self.host, self._engine, f"{number:x}".ljust(64, "b")
        await engine.ready()
        engine.happen(name, "create", "created")
        for _ in range(self.rng.between(1, 3)):
            address = await self._allocate(name if self.rng.chance(500) else name[:12])
            if address is None:
                break
            host.use(name, address)
            for _ in range(self.rng.between(1, 3)):
                await host.pause(20)
                engine.happen(name, "start", "running")
                await self.live()
                engine.happen(name, "die", "exited")  # it starts again within its grace period
            host.unuse(name)
            await host.pause(100)
        await engine.ready()
        engine.happen(name, "destroy", None)

    async def _allocate(self, holder: str) -> str | None:
        while not self.host.calm.is_set():
            daemon = self.host.daemon
            if daemon is not None:
                verb = Allocate(holder, parse_subnet("10.0.3.0/27"), 5_000)
                answer = await daemon.serve(partial(daemon.api.ask, verb), 10)
                if isinstance(answer, Leased):
                    return str(answer.lease.address)
            await trio.sleep(1)
        return None

    async def reconcile(self) -> None:
        """Reconcile with a list that is nearly as old as it may be."""
        live = frozenset(container[:12] for container in self._engine.states)
        await self.host.pause(RECONCILE_S - 15)
        if self.host.daemon is not None:
            await self.host.daemon.serve(partial(self.host.daemon.api.ask, Reconcile(live, RECONCILE_S * 1000)), 10)
