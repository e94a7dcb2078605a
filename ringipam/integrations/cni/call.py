"""Parses and checks one call of the plugin: its environment and standard input (SPEC, section 2)."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass

from ringipam.integrations.cni.errors import (
    BAD_CONFIG,
    BAD_ENVIRONMENT,
    INCOMPATIBLE_VERSION,
    UNDECODABLE,
    CniError,
)
from ringipam.integrations.cni.netns import listed_addresses
from ringipam.lease import ID_LENGTH_MAX, LABEL_LENGTH_MAX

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
    addresses: frozenset[str] = frozenset()
    """For an ADD, the addresses of the interfaces in CNI_NETNS. Empty if the program could not read them."""


@dataclass(frozen=True, slots=True)
class Network:
    """A network configuration. Each verb reads what it needs from `data`."""

    name: str
    version: str
    data: Mapping[str, object]


def parse_call(body: bytes) -> Call:
    """Parse a request of the CNI program (ringipam.c). Raises CniError 4 if the environment is incomplete."""
    head, parted, stdin = (b"\0" + body).partition(b"\0\0")  # the leading zero byte is for requests without variables
    if not parted:
        raise CniError(UNDECODABLE, "the request ends before the environment does")
    variables: dict[str, str] = {}
    for pair in head.split(b"\0"):
        name, _, value = pair.partition(b"=")
        try:
            variables[name.decode()] = value.decode()
        except UnicodeDecodeError:
            raise CniError(BAD_ENVIRONMENT, f"{name.decode(errors='replace')} is not UTF-8") from None
    command = variables.get("CNI_COMMAND", "")
    if command not in REQUIRED:
        known = ", ".join(REQUIRED)
        raise CniError(BAD_ENVIRONMENT, f"CNI_COMMAND is one of {known}, not {brief(command)}")
    missing = [name for name in REQUIRED[command] if not variables.get(name)]
    if missing:
        raise CniError(BAD_ENVIRONMENT, f"{command} needs {', '.join(missing)} in the environment")
    return Call(
        command,
        variables.get("CNI_CONTAINERID", ""),
        variables.get("CNI_NETNS", ""),
        variables.get("CNI_IFNAME", ""),
        variables.get("CNI_ARGS", ""),
        variables.get("CNI_NETNS_OVERRIDE", "").lower() in ("1", "true"),
        stdin,
        listed_addresses(variables.get("RINGIPAM_ADDRESSES", "")),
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
    fits = 1 <= len(interface.encode()) <= INTERFACE_LENGTH_MAX and interface not in (".", "..")
    if not fits or not interface.isprintable() or any(char in "/:" or char.isspace() for char in interface):
        raise CniError(
            BAD_ENVIRONMENT,
            f"CNI_IFNAME has 1 to {INTERFACE_LENGTH_MAX} bytes, none of them '/', ':' or a space, and is not '.' or"
            f" '..', unlike {brief(interface)}",
        )
    if not call.netns.isprintable():
        raise CniError(BAD_ENVIRONMENT, f"CNI_NETNS is a path of printable characters, not {brief(call.netns)}")


def read_network(stdin: bytes, command: str) -> Network:
    """Parse the configuration on standard input. Raises CniError 6 or 7, or 1 if its version lacks `command`."""
    try:
        data = _decode(stdin.decode())
    except (ValueError, RecursionError):
        raise CniError(UNDECODABLE, "the network configuration on standard input is not JSON") from None
    if not isinstance(data, dict):
        raise CniError(UNDECODABLE, "the network configuration on standard input is not a JSON object")
    version = data.get("cniVersion")
    if version in (None, ""):
        version = VERSIONS[0]  # this version had no such key
    if not isinstance(version, str):
        raise CniError(UNDECODABLE, f"cniVersion is a string, not {brief(version)}")
    try:
        if version not in VERSIONS:
            raise CniError(
                INCOMPATIBLE_VERSION, f"cniVersion {brief(version)} is not supported, only {', '.join(VERSIONS)}"
            )
        since = SINCE.get(command, VERSIONS[0])
        if VERSIONS.index(version) < VERSIONS.index(since):
            raise CniError(INCOMPATIBLE_VERSION, f"{command} needs cniVersion {since} or later, not {version}")
        name = data.get("name")
        if not isinstance(name, str) or not NAME.fullmatch(name) or len(name) > NAME_LENGTH_MAX:
            raise CniError(
                BAD_CONFIG,
                f"name must have at most {NAME_LENGTH_MAX} letters, digits, '_', '.' and '-', and begin with a letter"
                f" or digit, not {brief(name)}",
            )
    except CniError as error:
        error.version = version if re.fullmatch(r"[0-9.]{1,16}", version) else ""
        raise
    return Network(name, version, data)


def asked_version(stdin: bytes) -> str:
    """Return the version for the answer to VERSION: that of its input, even if the rest is wrong, or the newest."""
    with suppress(ValueError, RecursionError, AttributeError):
        version = _decode(stdin.decode()).get("cniVersion")
        if version in VERSIONS:
            return str(version)
    return VERSIONS[-1]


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
