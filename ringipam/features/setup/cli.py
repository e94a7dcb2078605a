"""The commands `setup` and `uninstall`."""

__lazy_modules__ = ["ringipam.features.setup.installing", "ringipam.features.setup.removing"]

import re
from argparse import Namespace
from ipaddress import ip_address

from ringipam.errors import RequestError
from ringipam.features.setup.installing import set_up
from ringipam.features.setup.removing import uninstall
from ringipam.model.address import parse_range
from ringipam.model.hostport import PORT_DEFAULT, parse_endpoint, peer_endpoint
from ringipam.model.locations import SYSTEM_DATA
from ringipam.model.names import check_name
from ringipam.model.times import check_timeout
from ringipam.terminal.arguments import JSON, TIMEOUT, YES, Commands, add_command, argument, checked, flag

WAIT_S = 60.0
SETUP = (
    "Run it as root. Without --yes it asks for what is missing. Without a PEER, this host begins a new ring. With"
    " PEERs it joins their ring; if none of them has one, all of them form it together, and each needs the same"
    " --iprange and all others as PEERs. It checks the port, the clock and the packet size to each PEER, writes"
    " /etc/ringipam/ringipam.toml and /etc/ringipam/password, adds the user and the systemd unit unless a package has,"
    " and starts the service; without systemd, a background process. It connects Docker if that is installed, and"
    " offers tunnels, CNI, DNS and the page; with --yes these need their options. It ends with an address, leased to"
    " the id `setup`. An existing configuration is never changed, so it is safe to repeat."
)
UNINSTALL = (
    "Run it as root. The host leaves the ring first, which is refused while containers have addresses here. Then the"
    " service is stopped, and what `setup` made or connected is removed. The files of a package stay, and so does a"
    f" configuration that was edited. {SYSTEM_DATA} stays unless --delete-data is given."
)


def check_advertised(text: str) -> None:
    """Raise RequestError if no other host could dial this endpoint."""
    host = parse_endpoint(peer_endpoint(text))[0]
    try:
        address = ip_address(host)
    except ValueError:
        last_label = host.rstrip(".").rpartition(".")[2]
        if not re.fullmatch(r"[\w.-]+", host) or last_label.isdecimal():
            raise RequestError(f"neither an address nor a host's name: {text!r}") from None
        return
    if address.is_unspecified or address.is_loopback or address.is_multicast:
        raise RequestError(f"other hosts cannot reach this host at {host}: give its public address")


def add_commands(commands: Commands) -> None:
    dry_run = flag("--dry-run", "only check, and show what would be done")
    add_command(
        commands,
        "setup",
        "configure this host, start its service, and get a first address",
        _setup,
        argument(
            "peers",
            "PEER",
            f"another host, HOST or HOST:PORT (port {PORT_DEFAULT}); this host's own address is ignored",
            nargs="*",
            type=checked(peer_endpoint),
        ),
        argument(
            "--iprange",
            "CIDR",
            "addresses that all hosts share; can be repeated (those of the PEERs, or a range that is free here)",
            action="append",
            default=[],
            type=checked(parse_range),
        ),
        argument(
            "--password-file",
            "FILE",
            "the secret that all hosts share, which is copied; - for stdin (a new one, for a first host)",
        ),
        argument(
            "--name",
            "NAME",
            "this host's name among the others (the host name)",
            type=checked(lambda name: check_name("a host's name", name)),
        ),
        argument(
            "--advertise",
            "HOST[:PORT]",
            "where other hosts reach this host, such as the public address that a cloud maps to it; can be given later",
            type=checked(check_advertised),
        ),
        argument(
            "--exclude",
            "ADDRESS|CIDR",
            "no host allocates these, but they can be claimed; can be repeated. One host is enough",
            action="append",
        ),
        argument("--subnet", "CIDR", "for requests that name none, as with `launch`"),
        argument(
            "--on-restart",
            about="verify if machines are restored from snapshots, as with `launch` (trust)",
            choices=("trust", "verify"),
        ),
        flag("--tunnels", "give a new ring encrypted tunnels, and prepare this host for them; a first host asks"),
        flag("--use-data", f"continue with the ring and the leases in {SYSTEM_DATA}, if there is no configuration"),
        flag("--no-docker", "do not connect Docker"),
        flag(
            "--read-docker-api",
            "let the daemon read Docker's API, to free addresses that Docker forgets. That equals root on this host",
        ),
        flag(
            "--read-podman-api",
            "let the daemon read Podman's API, for the names of its containers. That equals root on this host",
        ),
        flag("--cni", "run `ringipam cni install`, for containerd or CRI-O"),
        flag("--dns", "serve the names of containers by DNS. They need --read-docker-api or --read-podman-api"),
        flag("--docker-bridge", "with --dns: run `ringipam dns connect-docker`, for a plain `docker run`"),
        flag("--page", "serve the page on loopback, with a token that can only read"),
        flag("--no-wait", "end once the daemon runs, without an address. A later `setup` waits for the ring"),
        argument(
            "--timeout",
            "S",
            f"maximum wait in seconds for the other hosts, and then for the address ({WAIT_S:.0f})",
            type=checked(check_timeout, float),
            default=WAIT_S,
        ),
        YES,
        dry_run,
        JSON,
        epilog=SETUP,
    )
    add_command(
        commands,
        "uninstall",
        "leave the ring, stop the service, and remove what `setup` made",
        _uninstall,
        flag("--no-leave", "stay a member of the ring: this host keeps its ranges and its routes"),
        flag("--drop-leases", "release the leases of containers, as they are gone; claims stay"),
        flag("--delete-data", f"also delete {SYSTEM_DATA}"),
        YES,
        dry_run,
        TIMEOUT,
        JSON,
        epilog=UNINSTALL,
    )


def _setup(options: Namespace) -> None:
    set_up(options)


def _uninstall(options: Namespace) -> None:
    uninstall(options)
