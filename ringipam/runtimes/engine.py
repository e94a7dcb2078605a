"""Reads the containers and networks of Docker or Podman from Docker's Engine API.

An answer that is not understood in full is an error, as an address that is overlooked here would be released.
"""

import re
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import AbstractAsyncContextManager, suppress
from dataclasses import dataclass
from datetime import datetime
from functools import partial
from http import HTTPStatus
from pathlib import Path
from typing import NamedTuple
from urllib.parse import quote

import trio
from msgspec import DecodeError
from msgspec.json import decode, encode

from ringipam.errors import RequestError
from ringipam.kernel.shortage import process_directories, unless_short
from ringipam.model.address import Cidr, enclosing, parse_address, parse_interface
from ringipam.model.endpoint import Endpoint
from ringipam.model.lease import SHORT_ID_LENGTH
from ringipam.runtimes.apiclient import ApiClient, ApiError, RefusedError
from ringipam.runtimes.cni.netns import PROC, addresses_seen_by
from ringipam.runtimes.parents import ON_A_PARENT, ROUTED_MODES

CONTAINER_ID = re.compile(r"[0-9a-f]{64}")
STOPPED = frozenset({"exited", "stopped", "dead"})
"""States of a container that has run and is stopped. In all other states it is running, or will run."""
JOINS = "container:"
"""The network mode of a container that uses the network of another one begins with it. The full id follows, or the
name if that container did not exist yet."""
NEVER = "0001-01-01T00:00:00Z"
EVENTS = "/events?filters=%7B%22type%22%3A%5B%22container%22%5D%7D"
CHANGES = "start", "die", "died", "destroy", "remove", "rename", "connect", "disconnect"
"""In the terms of Docker and of Podman."""
HEALTH_CHANGES = "health_status", "pause"
"""Podman reports each health check, and Docker each new result. Docker calls a paused container unhealthy."""


class Identity(NamedTuple):
    """Tells engines apart. Their IDs do not: Podman makes up one for each answer, and Docker's may be lost."""

    root: str
    """The directory in which the engine keeps its containers."""
    data_id: str = ""
    """Has the id of Docker's network `none`, which is made anew if `root` is empty, as when it is not mounted."""


@dataclass(frozen=True, slots=True)
class State:
    status: str
    ended_s: float  # Unix time


@dataclass(frozen=True, slots=True)
class Network:
    name: str
    ipam: str
    """The name of its IPAM driver."""
    gateways: dict[Cidr, int | None]
    """The gateway of each subnet, or None if the IPAM driver chose it."""
    addresses: set[int]
    """Those of containers, of endpoints without a running container (listed as `ep-…`), and the reserved ones."""
    reserved: set[int]
    """Those of `--aux-address`, if this engine has asked for them: not for a template or a network of a swarm."""
    parts: dict[Cidr, Cidr]
    """The `--ip-range` of each subnet that has one."""
    parent: str
    """The interface of this host on whose wire its containers are, or ""."""
    is_bridge: bool


@dataclass(frozen=True, slots=True)
class Snapshot:
    networks: list[Network]
    addresses: set[int]
    """Addresses of endpoints and containers, and those that networks reserve."""
    unknown_addresses: set[int]
    """Addresses of running containers that the engine does not know."""
    engine: Identity


class Running(NamedTuple):
    """A container as the list shows it. While this stays the same, so do its names."""

    id: str
    names: tuple[str, ...]
    addresses: frozenset[int]


UntilSocket = Callable[[Path], Awaitable[None]]
"""Waits until there is a socket at a path, so that a host without an engine need not try it again and again."""


async def at_once(path: Path) -> None:
    """An `UntilSocket` that does not wait."""


class Engine:
    """The engine that answers at the unix socket `path`. Every method raises ApiError."""

    def __init__(self, path: Path, until_socket: UntilSocket = at_once) -> None:
        self.path = path
        self.until_there = partial(until_socket, path)
        self._api = ApiClient(path)

    async def identity(self) -> Identity:
        """Return it for containers. Unlike networks, they are also hidden by another storage driver."""
        info = await self._find("/info")
        root = _root(info)
        none_id = _get(await self._find_network("none"), "Id", str)
        return Identity(root, f"{none_id} {_get(info, 'Driver', str)}".strip())

    async def containers(self) -> dict[str, str]:
        """Return the states of all containers, by id."""
        listed = await self._list("/containers/json?all=1")
        states = {_get(container, "Id", str): _get(container, "State", str) for container in listed}
        if not all(CONTAINER_ID.fullmatch(container) and state for container, state in states.items()):
            raise _unexpected("its list of containers")
        return states

    async def joined_networks(self) -> set[str]:
        """Return the containers in whose network namespace another one is running (`--net container:ID`).

        The namespace keeps its addresses, also if the container that it was made for is stopped or removed.
        """
        listed = await self._list("/containers/json?all=1")
        modes: dict[str, str] = {}
        for shown in listed:
            container = _get(shown, "Id", str)
            modes[container] = _get(_get(shown, "HostConfig", dict), "NetworkMode", str)
        ids: dict[str, str] = {}
        for shown in listed:
            for name in _get(shown, "Names", list):
                ids[str(name).removeprefix("/")] = _get(shown, "Id", str)
        joins = {joiner: mode.removeprefix(JOINS) for joiner, mode in modes.items() if mode.startswith(JOINS)}
        joins = {joiner: ids.get(target, target) for joiner, target in joins.items()}
        joined: set[str] = set()
        for shown in listed:
            if _get(shown, "State", str) not in (*STOPPED, "created"):
                container = _get(shown, "Id", str)
                while container := joins.pop(container, ""):  # that one may have joined a third
                    joined.add(container)
        return joined

    async def state(self, container: str) -> State | None:
        """Return the state of a container by its full or short id, or None if it does not exist."""
        shown = await self._find(f"/containers/{container}/json")
        if shown is None:
            return None
        state = _get(shown, "State", dict)
        status = _get(state, "Status", str)
        if status and _get(shown, "Id", str).startswith(container):
            with suppress(ValueError):
                ended = datetime.fromisoformat(_get(state, "FinishedAt", str) or NEVER)
                return State(status, ended.timestamp())
        raise _unexpected("its answer about a container")

    async def networks(self) -> list[Network]:
        """Return the networks without the addresses of their containers, in one call."""
        try:
            return list(map(_network, await self._list("/networks")))
        except RequestError as error:
            raise ApiError(error.message) from None

    async def snapshot(self) -> Snapshot:
        networks: list[Network] = []
        addresses: set[int] = set()
        forgotten: set[int] = set()
        none_id = ""
        try:
            for listed in await self._list("/networks"):
                network = await self._find(f"/networks/{quote(_get(listed, 'Id', str), safe='')}")
                if network is not None:  # otherwise it was removed meanwhile
                    networks.append(_network(network))
                    addresses |= networks[-1].addresses
                    none_id = _get(network, "Id", str) if networks[-1].name == "none" else none_id
            for container in await self._list("/containers/json"):
                shown = _get(_get(container, "NetworkSettings", dict), "Networks", dict)
                known = {name: set(_addresses(shown[name], "IPAddress", "GlobalIPv6Address")) for name in shown}
                addresses.update(*known.values())
                if any(network.gateways and known.get(network.name) == set() for network in networks):
                    forgotten |= await self._real_addresses(_get(container, "Id", str))
                mode = _get(_get(container, "HostConfig", dict), "NetworkMode", str)
                if mode.startswith(JOINS):
                    joined = await self._real_addresses(mode.removeprefix(JOINS))
                    forgotten |= await self._real_addresses(_get(container, "Id", str)) - joined - addresses
        except RequestError as error:
            raise ApiError(error.message) from None
        return Snapshot(networks, addresses | forgotten, forgotten, Identity(_root(await self._find("/info")), none_id))

    async def _real_addresses(self, container: str) -> set[int]:
        """Return the addresses in the container's network namespace.

        If Docker is killed while it starts a container, with `--live-restore`, it finds the container running
        afterwards. But it does not know the container's address, and releases it. If a container ends while Docker is
        down, it releases the address too, and leaves the interface to a sidecar.
        """
        shown = await self._find(f"/containers/{quote(container, safe='')}/json")
        pid = _get(_get(shown or {}, "State", dict), "Pid", int)
        return await trio.to_thread.run_sync(_addresses_of, PROC / str(pid))

    def events(self) -> AbstractAsyncContextManager[AsyncIterator[bytes]]:
        """Yield the events of containers from now on. `read_event` decodes them."""
        return self._api.stream(EVENTS)

    async def running(self) -> list[Running]:
        found = []
        for shown in await self._list("/containers/json"):
            names = tuple(map(str, _get(shown, "Names", list)))
            found.append(Running(_get(shown, "Id", str), names, frozenset(_endpoints(shown))))
        return found

    async def unhealthy(self) -> set[str]:
        """Return the running containers that fail their health check. Podman's list shows that only by this filter."""
        listed = await self._list(f"/containers/json?{_filters(health=['unhealthy'])}")
        return {_get(container, "Id", str) for container in listed}

    async def names(self, container: str) -> dict[int, Endpoint]:
        """Return each address of a container. Its names are its own, and its host name with a final dot."""
        shown = await self._find(f"/containers/{quote(container, safe='')}/json") or {}
        config = _get(shown, "Config", dict)
        host_name = f"{_get(config, 'Hostname', str)}.{_get(config, 'Domainname', str)}".strip(".")
        own = {_get(shown, "Name", str).removeprefix("/")}
        if "." in host_name:
            own.add(f"{host_name}.")
        found = {}
        endpoints = _endpoints(shown)
        for address, endpoint in endpoints.items():
            aliases = frozenset(map(str, _get(endpoint, "Aliases", list))) - {*own, container[:SHORT_ID_LENGTH]}
            is_internal = await self._is_internal(_get(endpoint, "NetworkID", str))
            found[address] = Endpoint(frozenset(own), aliases, frozenset(endpoints), is_internal)
        return found

    async def _is_internal(self, network: str) -> bool:
        return bool(network) and _get(await self._find_network(network), "Internal", bool)

    async def _find_network(self, network: str) -> dict[str, object]:
        """Return a network, or {} if it is gone. A proxy may also allow only questions about containers."""
        try:
            return await self._find(f"/networks/{quote(network, safe='')}") or {}
        except RefusedError as error:
            if error.status >= HTTPStatus.INTERNAL_SERVER_ERROR:
                raise
            return {}

    def changes(self) -> AbstractAsyncContextManager[AsyncIterator[bytes]]:
        """Yield the events from now on after which `running` or `unhealthy` may differ."""
        return self._api.stream(f"/events?{_filters(event=[*CHANGES, *HEALTH_CHANGES])}")

    async def _list(self, target: str) -> list[object]:
        return _parse(list, await self._api.get(target))

    async def _find(self, target: str) -> dict[str, object] | None:
        """Return the object at `target`, or None if the engine says that it does not exist."""
        try:
            return _parse(dict, await self._api.get(target))
        except RefusedError as error:
            if error.status == HTTPStatus.NOT_FOUND:
                return None
            raise


async def addresses_in_containers() -> dict[int, str]:
    """Return the addresses in the network namespaces that the daemon sees, except its own, each with a process id.

    An engine whose data was deleted knows no containers, but they can go on running. One that is killed as it starts a
    container can leave `runc init` behind, which has the address and answers for it. Raises OSError.
    """
    return await trio.to_thread.run_sync(_addresses_in_containers)


def _addresses_in_containers() -> dict[int, str]:
    found: dict[int, str] = {}
    seen: set[int] = set()
    for process in (PROC / "self", *process_directories(PROC)):
        with unless_short():  # it has ended
            # Each namespace has its own file. Unlike `ns/net`, every user may look at it.
            if (namespace := (process / "net/fib_trie").stat().st_ino) in seen:
                continue
            addresses = _addresses_of(process) if process.name != "self" else set()
            if (process / "net/fib_trie").exists():  # otherwise another process has to show this namespace
                seen.add(namespace)
            found |= dict.fromkeys(addresses, process.name)
    return found


def _addresses_of(process: Path) -> set[int]:
    return set(map(parse_address, addresses_seen_by(process)))


def read_event(line: bytes) -> tuple[str, str]:
    """Return the container of an event and the engine's term for what happened to it.

    Both are empty if the event is about something else.
    """
    match _parse(dict, line):
        case {"Type": "container", "Action": str(action), "Actor": {"ID": str(container)}}:
            return (container, action) if CONTAINER_ID.fullmatch(container) else ("", "")
        case _:
            return "", ""


def is_about_health(event: bytes) -> bool:
    """Whether an event of `changes` leaves `running` as it is. Docker appends the result: `health_status: healthy`."""
    _, action = read_event(event)
    return action.startswith(HEALTH_CHANGES)


def _filters(**values: list[str]) -> str:
    return f"filters={quote(encode(values), safe='')}"


def _root(info: object) -> str:
    if root := _get(info, "DockerRootDir", str):
        return root
    raise _unexpected("its information")


def _network(shown: object) -> Network:
    ipam = _get(shown, "IPAM", dict)
    if not ipam:
        raise _unexpected("IPAM")
    gateways, parts = {}, {}
    reserved: set[int] = set()
    for config in _get(ipam, "Config", list):
        if subnet := _get(config, "Subnet", str):
            whole = enclosing(*parse_interface(subnet))  # users may set host bits
            gateways[whole] = next(_addresses(config, "Gateway"), None)
            if part := _get(config, "IPRange", str):
                parts[whole] = enclosing(*parse_interface(part))
        auxiliary = _get(config, "AuxiliaryAddresses", dict)
        reserved.update(_addresses(auxiliary, *auxiliary))
    addresses = set(reserved)
    for endpoint in _get(shown, "Containers", dict).values():
        addresses.update(_addresses(endpoint, "IPv4Address", "IPv6Address"))
    if _get(shown, "ConfigOnly", bool) or _get(shown, "Scope", str) != "local":
        reserved = set()
    options = _get(shown, "Options", dict) if _get(shown, "Driver", str) in ON_A_PARENT else {}
    parent = "" if _get(options, "ipvlan_mode", str) in ROUTED_MODES else _get(options, "parent", str)
    name = _get(shown, "Name", str)
    is_bridge = _get(shown, "Driver", str) == "bridge"
    return Network(name, _get(ipam, "Driver", str), gateways, addresses, reserved, parts, parent, is_bridge)


def _endpoints(container: object) -> dict[int, object]:
    """Return each address of a container with what the engine says of its network."""
    networks = _get(_get(container, "NetworkSettings", dict), "Networks", dict).values()
    try:
        return {
            address: endpoint
            for endpoint in networks
            for address in _addresses(endpoint, "IPAddress", "GlobalIPv6Address")
        }
    except RequestError as error:
        raise ApiError(error.message) from None


def _addresses(data: object, *names: str) -> Iterator[int]:
    for name in names:
        if text := _get(data, name, str):
            yield parse_address(text.partition("/")[0])


def _get[T](data: object, name: str, kind: type[T]) -> T:
    """Return a member of an object, or an empty value if it is missing or null."""
    if isinstance(data, dict):
        value = data.get(name)
        if value is None:
            return kind()
        if isinstance(value, kind):
            return value
    raise _unexpected(name)


def _parse[T](kind: type[T], body: bytes) -> T:
    try:
        return decode(body, type=kind)
    except DecodeError, UnicodeDecodeError, RecursionError:
        raise _unexpected("its answer") from None


def _unexpected(what: str) -> ApiError:
    return ApiError(f"cannot read {what}: Docker and Podman do not answer like this")
