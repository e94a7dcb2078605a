"""A node with the CNI route on its socket, and calls in the form of the program that runtimes execute."""

import json
import subprocess
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, suppress
from copy import copy
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, BinaryIO

import trio

from ringipam import Config, Node, open_node
from ringipam.client.answers import AnswerParser
from ringipam.kernel.namespaces import add_namespace, remove_namespace
from ringipam.model.lease import Lease
from ringipam.node.environment import Environment
from ringipam.node.node import DEFAULT_ENVIRONMENT
from ringipam.runtimes.cni.attachments import Attachments
from ringipam.runtimes.cni.netns import PROC, Kernel
from ringipam.runtimes.cni.plugin import Plugin
from ringipam.runtimes.cni.reaper import Reaper
from ringipam.runtimes.cni.service import route
from ringipam.server.surface import serve_api

IPRANGE = "10.0.0.0/8"
SUBNET = "10.1.2.0/24"


@dataclass(frozen=True)
class Answer:
    """What the program prints, and whether it exits with status 0."""

    status: int
    text: str

    @property
    def done(self) -> bool:
        return self.status == 200

    @property
    def json(self) -> Any:
        return json.loads(self.text)

    @property
    def number(self) -> int:
        """The number of the error. Fails if the output is not a CNI error with a message of one line."""
        assert not self.done, self.text
        assert self.json.keys() <= {"cniVersion", "code", "msg"}
        assert self.json["msg"]
        assert self.json["msg"].isprintable()
        number: int = self.json["code"]
        return number

    @property
    def message(self) -> str:
        message: str = self.json["msg"]
        return message

    @property
    def address(self) -> str:
        """The first address of a result, in the form used since 0.3.0."""
        assert self.done, self.text
        address: str = self.json["ips"][0]["address"]
        return address


def body(env: Mapping[str, str | bytes], stdin: bytes | object) -> bytes:
    pairs = (
        b"%b=%b\0" % (name.encode(), value.encode() if isinstance(value, str) else value) for name, value in env.items()
    )
    return b"".join(pairs) + b"\0" + (stdin if isinstance(stdin, bytes) else json.dumps(stdin).encode())


def conf(version: str | None = "1.0.0", name: str = "net", *, ipam: Any = None, **more: Any) -> dict[str, Any]:
    """Return a network configuration. By default its addresses come from `SUBNET`."""
    given: dict[str, Any] = {"cniVersion": version} if version else {}
    keys = {"subnet": SUBNET} if ipam is None else ipam
    if isinstance(keys, dict):
        keys = {"type": "ringipam", **keys}
    return {**given, "name": name, "type": "bridge", "ipam": keys, **more}


@dataclass
class Host:
    """A node and its plugin. `directory` is for tombstones."""

    node: Node
    socket: Path
    directory: Path
    plugin: Plugin
    attachments: Attachments
    env: dict[str, str] = field(default_factory=dict)

    async def __call__(
        self,
        command: str,
        stdin: object = None,
        container: str = "c1",
        netns: str = "/nowhere/ns",
        interface: str = "eth0",
        args: str = "",
        **more: str | bytes,
    ) -> Answer:
        env: dict[str, str | bytes] = {
            "CNI_COMMAND": command,
            "CNI_CONTAINERID": container,
            "CNI_NETNS": netns,
            "CNI_IFNAME": interface,
            "CNI_ARGS": args,
            "CNI_PATH": "/opt/cni/bin",
            **more,
        }
        return await self.post(body(env, conf() if stdin is None else stdin))

    async def post(self, sent: bytes) -> Answer:
        async with await trio.open_unix_socket(self.socket) as stream:
            head = b"POST /v1/cni HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n" % len(sent)
            with suppress(trio.BrokenResourceError):  # a body that is too large is answered before it has arrived
                await stream.send_all(head + sent)
            answers = AnswerParser()
            while not answers.complete:
                answers.feed(await stream.receive_some())
            status, content = answers.take()
            return Answer(status, content.decode())

    async def leases(self) -> list[Lease]:
        return await self.node.leases()

    async def addresses(self) -> list[str]:
        return sorted(str(lease.address) for lease in await self.leases())

    def reaper(self, after_s: float = 0.0, check_interval_s: float = 0.0) -> Reaper:
        """Return a reaper with the locks of the plugin, whose asker a test can replace alone."""
        return Reaper(copy(self.attachments), after_s, check_interval_s)


def machine_of(directory: Path, boot: str, proc: Path = PROC) -> Kernel:
    """Return this machine with another boot id and, if given, another /proc."""
    path = directory / "boot_id"
    path.write_text(f"{boot}\n")
    return Kernel(proc, path)


def started(*within: str) -> subprocess.Popen[bytes]:
    """Start a process in its namespace, and return when it is there."""
    process = subprocess.Popen([*within, "sh", "-c", "echo; exec sleep 600"], stdout=subprocess.PIPE)
    assert process.stdout is not None
    with process.stdout as said:
        said.readline()
    return process


def keep_number(path: str) -> BinaryIO:
    """Open a namespace, so that the kernel gives its number to no other one. An open file does not count as a use.

    Otherwise a container of another test can get that number, and then this namespace does not seem to be gone.
    """
    return open(path, "rb")


@dataclass
class Netns:
    """A network namespace, mounted like those of `ip netns`."""

    name: str

    @property
    def path(self) -> str:
        return f"/run/netns/{self.name}"

    def make(self) -> None:
        add_namespace(self.name)

    def remove(self) -> None:
        remove_namespace(self.name)

    def process(self) -> subprocess.Popen[bytes]:
        """Start a process in the namespace, which stands for a container. It runs until it is killed."""
        return started("nsenter", f"--net={self.path}")


@asynccontextmanager
async def open_host(
    directory: Path, boot: str = "boot-1", environment: Environment = DEFAULT_ENVIRONMENT, **more: Any
) -> AsyncIterator[Host]:
    """A ring of one host. Its data stays in `directory`, so it can be opened again, also with another boot id."""
    settings = {"name": "host1", "listen": "127.0.0.1:0", "data_dir": directory / "data", "quarantine_s": 0.0, **more}
    settings.setdefault("socket", settings["data_dir"] / "socket")  # at the default path it would be this host's daemon
    config = Config(settings.pop("iprange", IPRANGE), **settings)
    directory.mkdir(exist_ok=True)
    machine = machine_of(directory, boot)
    async with open_node(config, environment) as node:
        attachments = Attachments(node, machine)
        plugin = Plugin(attachments, config.cni_directory)
        surface = serve_api(node, directory / "s", None, "0", more=[route(plugin)])
        async with surface:
            yield Host(node, directory / "s", config.cni_directory, plugin, attachments)
