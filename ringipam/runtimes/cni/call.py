"""Parses and checks one call of the plugin: its environment and standard input (SPEC, section 2)."""

import json
import re
from collections import defaultdict
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from difflib import get_close_matches
from functools import lru_cache
from typing import Any

from ringipam.errors import RequestError
from ringipam.model.lease import ID_LENGTH_MAX, LABEL_LENGTH_MAX
from ringipam.runtimes.cni.errors import BAD_ENVIRONMENT, INCOMPATIBLE_VERSION, UNDECODABLE, CniError
from ringipam.runtimes.cni.netns import listed_addresses

VERSIONS = ("0.1.0", "0.2.0", "0.3.0", "0.3.1", "0.4.0", "1.0.0", "1.1.0")
REQUIRED = {
    "ADD": ("CNI_CONTAINERID", "CNI_NETNS", "CNI_IFNAME"),
    "DEL": ("CNI_CONTAINERID", "CNI_IFNAME"),
    "CHECK": ("CNI_CONTAINERID", "CNI_NETNS", "CNI_IFNAME"),
    "STATUS": (),
    "GC": (),
    "VERSION": (),
}
"""Required environment variables by verb (SPEC, section 2). CNI_PATH is missing, as nothing is executed here."""
SINCE = {"CHECK": "0.4.0", "STATUS": "1.1.0", "GC": "1.1.0"}
NAME = re.compile(r"[a-zA-Z0-9][a-zA-Z0-9_.\-]*")
"""Names of networks and containers (SPEC, sections 1 and 2)."""
NAME_LENGTH_MAX = LABEL_LENGTH_MAX - len("ringipam.network")
INTERFACE_LENGTH_MAX = 15
"""The kernel's IFNAMSIZ, without the zero byte."""
NOT_IN_INTERFACES = frozenset("/: ")
"""All other white space is not printable."""

CONFIGS_CACHED = 8
"""Most calls repeat the configuration of an earlier one."""


@dataclass(frozen=True, slots=True)
class Call:
    """A call of the plugin. `container` and `interface` are not valid names before `check_names`."""

    command: str
    container: str
    netns: str
    interface: str
    args: str
    shares_netns: bool
    """CNI_NETNS_OVERRIDE: the container may have the plugin's own network namespace."""
    stdin: bytes
    address_lists: str
    """The kernel's lists of the addresses in CNI_NETNS, if the program could read them. For a DEL, it does so only if
    CNI_IFNAME is not there. The main plugin then removes none of the addresses."""
    undoes_add: bool
    """The main plugin sends this DEL as its ADD has failed. It may leave the address on the interface."""
    is_stored: bool = False
    """This DEL is a tombstone, so its main plugin has ended. One from an old disk can be older than the last ADD."""

    @property
    def addresses(self) -> frozenset[str]:
        """The addresses in `address_lists`. An ADD needs them only if the container has a lease already."""
        return listed_addresses(self.address_lists)


def parse_call(body: bytes) -> Call:
    """Parse a request of the CNI program (ringipam.c). Raises CniError 4 if the environment is incomplete."""
    head, parted, stdin = (b"\0" + body).partition(b"\0\0")  # the leading zero byte is for requests without variables
    if not parted:
        raise CniError(UNDECODABLE, "the request ends before the environment does")
    variables = defaultdict[str, str](str)
    for pair in head.split(b"\0"):
        name, _, value = pair.partition(b"=")
        try:
            variables[name.decode()] = value.decode()
        except UnicodeDecodeError:
            raise CniError(BAD_ENVIRONMENT, f"{name.decode(errors='replace')} is not UTF-8") from None
    command = variables["CNI_COMMAND"]
    if command not in REQUIRED:
        raise CniError(BAD_ENVIRONMENT, f"CNI_COMMAND is one of {', '.join(REQUIRED)}, not {brief(command)}")
    missing = [name for name in REQUIRED[command] if not variables[name]]
    if missing:
        raise CniError(BAD_ENVIRONMENT, f"{command} needs {', '.join(missing)} in the environment")
    return Call(
        command,
        variables["CNI_CONTAINERID"],
        variables["CNI_NETNS"],
        variables["CNI_IFNAME"],
        variables["CNI_ARGS"],
        variables["CNI_NETNS_OVERRIDE"].lower() in ("1", "true"),
        stdin,
        variables["RINGIPAM_ADDRESSES"],
        bool(variables["RINGIPAM_FAILED_ADD"]),
    )


def check_names(call: Call) -> None:
    """Raise CniError 4 if no container or interface can have these names."""
    if not NAME.fullmatch(call.container) or len(call.container) > ID_LENGTH_MAX:
        raise CniError(
            BAD_ENVIRONMENT,
            f"CNI_CONTAINERID must have at most {ID_LENGTH_MAX} letters, digits, '_', '.' and '-', and begin with a"
            f" letter or digit, not {brief(call.container)}",
        )
    interface = call.interface
    is_possible_name = 1 <= len(interface.encode()) <= INTERFACE_LENGTH_MAX and interface not in (".", "..")
    if not is_possible_name or not interface.isprintable() or not NOT_IN_INTERFACES.isdisjoint(interface):
        raise CniError(
            BAD_ENVIRONMENT,
            f"CNI_IFNAME has 1 to {INTERFACE_LENGTH_MAX} bytes, none of them '/', ':' or a space, and is not '.' or"
            f" '..', unlike {brief(interface)}",
        )
    if not call.netns.isprintable():
        raise CniError(BAD_ENVIRONMENT, f"CNI_NETNS is a path of printable characters, not {brief(call.netns)}")


class Section:
    """An object in a network configuration, at `path`. Null counts as missing. A wrong type raises RequestError."""

    def __init__(self, data: object, path: str = "") -> None:
        if not isinstance(data, dict):
            raise wrong(path, "an object", data)
        self.data: dict[str, Any] = data
        self.path = path

    def path_of(self, key: str) -> str:
        return f"{self.path}.{key}" if self.path else key

    def get[T](self, key: str, kind: type[T], what: str) -> T | None:
        """Return a member, or None. `what` describes `kind` to the user."""
        value = self.data.get(key)
        if value is None or type(value) is kind:
            return value
        raise wrong(self.path_of(key), what, value)

    def text(self, key: str) -> str:
        return self.get(key, str, "a string") or ""

    def section(self, key: str) -> Section:
        return Section(self.get(key, dict, "an object") or {}, self.path_of(key))

    def items(self, key: str, what: str) -> list[tuple[object, str]]:
        """Return the items of a list of `what`, each with its path."""
        items = self.get(key, list, f"a list of {what}") or []
        return [(item, f"{self.path_of(key)}[{index}]") for index, item in enumerate(items)]

    def check_keys(self, known: Sequence[str]) -> None:
        """Refuse an unknown key, which is probably misspelt."""
        for key in self.data:
            if key not in known:
                by_lower = {name.lower(): name for name in known}
                close = get_close_matches(key.lower(), by_lower, 1)
                advice = f"did you mean {by_lower[close[0]]}?" if close else f"known are {', '.join(known)}"
                raise RequestError(f"{self.path} has the unknown key {brief(key)}: {advice}")


class NetworkConfig(Section):
    """The configuration on standard input. Each verb reads only what it needs, so a DEL works with a wrong `ipam`."""

    def __init__(self, stdin: bytes) -> None:
        """Raises CniError 6. `version` and `name` are not valid before `check`."""
        try:
            data = _decode(stdin.decode())
        except ValueError, RecursionError:
            raise CniError(UNDECODABLE, "the network configuration on standard input is not JSON") from None
        if not isinstance(data, dict):
            raise CniError(UNDECODABLE, "the network configuration on standard input is not a JSON object")
        super().__init__(data)
        version = data.get("cniVersion")
        if not isinstance(version, str | None):
            raise CniError(UNDECODABLE, f"cniVersion is a string, not {brief(version)}")
        self.version = version or VERSIONS[0]  # this version had no such key
        self.name: Any = data.get("name")

    def check(self, command: str) -> None:
        """Raise CniError 1 if the version is unknown or lacks `command`, and RequestError if the name is wrong."""
        version, name = self.version, self.name
        if version not in VERSIONS:
            raise CniError(
                INCOMPATIBLE_VERSION, f"cniVersion {brief(version)} is not supported, only {', '.join(VERSIONS)}"
            )
        since = SINCE.get(command, version)
        if VERSIONS.index(version) < VERSIONS.index(since):
            raise CniError(INCOMPATIBLE_VERSION, f"{command} needs cniVersion {since} or later, not {version}")
        if not isinstance(name, str) or not NAME.fullmatch(name) or len(name) > NAME_LENGTH_MAX:
            raise RequestError(
                f"name must have at most {NAME_LENGTH_MAX} letters, digits, '_', '.' and '-', and begin with a letter"
                f" or digit, not {brief(name)}"
            )


read_network = lru_cache(maxsize=CONFIGS_CACHED)(NetworkConfig)
"""Returns the same object for the same input, so what is read from it can be cached too. Nothing may change it."""


def asked_version(stdin: bytes) -> str:
    """Return the version for the answer to VERSION: that of its input, even if the rest is wrong, or the newest."""
    with suppress(CniError):
        if (version := NetworkConfig(stdin).text("cniVersion")) in VERSIONS:
            return version
    return VERSIONS[-1]


def wrong(path: str, what: str, value: object) -> RequestError:
    return RequestError(f"{path} is {what}, not {brief(value)}")


def brief(value: object) -> str:
    """Return a value from JSON or the environment as short text on one line."""
    try:
        text = json.dumps(value)
    except RecursionError:  # it could be parsed, as fewer calls were on the stack then
        return "something nested too deeply"
    return text if len(text) <= 60 else f"{text[:57]}…"


def _refuse_constant(name: str) -> object:
    raise ValueError(f"{name} is not JSON")


_decode = json.JSONDecoder(parse_constant=_refuse_constant).decode
