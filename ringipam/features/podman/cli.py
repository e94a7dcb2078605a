"""The commands `podman create` and `podman remove`."""

__lazy_modules__ = ["ringipam.features.podman.commands"]

import re
from argparse import Namespace

from ringipam.errors import RequestError
from ringipam.features.podman.commands import create, remove
from ringipam.terminal.arguments import (
    IF_NEEDED,
    JSON,
    TIMEOUT,
    Commands,
    add_command,
    add_group,
    argument,
    checked,
    flag,
)

NAME = re.compile(r"[a-zA-Z0-9][a-zA-Z0-9_.-]{0,127}")
CREATE = (
    "Run it as root, on each host. It leases a block for this host, and makes an ordinary bridge network of it. If the"
    " network exists, its lease is renewed where it is missing, and it gets the daemon's DNS server if it has none."
)
REMOVE = "Run it as root. It is refused while containers use the network."


def add_commands(commands: Commands) -> None:
    actions = add_group(commands, "podman", "make or remove a network of a Podman without CNI", "create|remove")
    name = argument("name", "NAME", "the name of the network", type=checked(_check_name))
    # Only this host's daemon may lease the block, so there are no options for TCP.
    socket = argument("--socket", "PATH", "the unix socket of the daemon; also from RINGIPAM_SOCKET")
    add_command(
        actions,
        "create",
        "lease a block, and make a Podman network of it",
        _create,
        name,
        argument("--block", "LEN", "the prefix length of the block (24, or more in a small range)", type=int),
        argument("--pool", "NAME", "take the block from this pool of the address plan", default=""),
        flag("--ipv6", "add a block of IPv6 to that of IPv4"),
        argument(
            "--mtu",
            "BYTES",
            "for containers (that of the tunnels or the host)",
            type=checked(_check_mtu, int),
        ),
        TIMEOUT,
        socket,
        JSON,
        epilog=CREATE,
    )
    about = "remove such a network, and release its block"
    add_command(actions, "remove", about, _remove, name, IF_NEEDED, socket, JSON, epilog=REMOVE)


def _check_name(name: str) -> None:
    if not NAME.fullmatch(name):
        raise RequestError(f"a network's name has up to 128 letters, digits, dots, dashes and underscores: {name!r}")


def _check_mtu(mtu: int) -> None:
    if not 68 <= mtu <= 65_535:
        raise RequestError(f"an MTU is a number from 68 to 65535, not {mtu}")


def _create(options: Namespace) -> None:
    create(options)


def _remove(options: Namespace) -> None:
    remove(options)
