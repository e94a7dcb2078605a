"""The configuration of a node. It is checked as a whole before anything is opened."""

import os
import re
import shlex
import socket
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, fields
from grp import getgrnam
from pathlib import Path
from typing import Any

from ringipam.errors import RequestError
from ringipam.model.address import (
    Address,
    Cidr,
    Network,
    Range,
    parse_address,
    parse_range,
    parse_span,
    parse_subnet,
    to_address,
)
from ringipam.model.arguments import (
    as_flag,
    as_integer,
    as_number,
    as_path,
    as_text,
    as_text_mapping,
    as_texts,
    check_up_to,
)
from ringipam.model.flags import naming_arguments
from ringipam.model.forming import Mode, check_ranges, parse_init
from ringipam.model.hostport import PORT_DEFAULT, is_loopback, parse_endpoint, peer_endpoint
from ringipam.model.locations import DATABASE, SYSTEM_DATA, SYSTEM_SOCKET, default_data_dir, default_socket
from ringipam.model.names import TAGS_MAX, check_name, check_tags, is_dns_name
from ringipam.model.paths import ROUTES, RouteMode, against_tunnels
from ringipam.model.text import typed

DOMAIN_MAX = 128
DNS_UPSTREAM_MAX = 3
COPIES_MAX = 9
DHCP_OWN = "own"
DNS_ADDRESS = "169.254.53.53"
KUBERNETES_ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
LOG_FORMATS = ("text", "json")
WATCHED = ("/var/run/docker.sock", "/run/podman/podman.sock")
"""The sockets of Docker and Podman. They are watched even if they do not exist yet."""
GROUP_NUMBER_MAX = (1 << 32) - 2
SOCKETS = ("socket", "docker_plugin", "docker_api")


def _as_fixed_path(name: str, value: object) -> Path:
    """A program may change its directory later. The path of a socket may be too long as an absolute one."""
    path = as_path(name, value)
    if not os.path.lexists(path):  # an earlier release may have made a directory `~`
        path = Path(os.path.expanduser(path))
    return path if name in SOCKETS else path.absolute()


def _as_one_or_more(name: str, value: object) -> tuple[str, ...]:
    return tuple(as_texts(name, [value] if isinstance(value, str | Address | Network | os.PathLike) else value))


def parse_ranges(value: object) -> tuple[Cidr, ...]:
    """Return the sorted ranges of `iprange`, which is one CIDR or a list of CIDRs. Raises RequestError."""
    return tuple(sorted(set(map(parse_range, _as_one_or_more("iprange", value))), key=lambda cidr: cidr.start))


def _optional(convert_to: Callable[[str, Any], object]) -> Callable[[str, Any], object]:
    return lambda name, value: None if value is None else convert_to(name, value)


CONVERTERS: dict[object, Callable[[str, Any], object]] = {
    str: as_text,
    bool: as_flag,
    int: as_integer,
    float: as_number,
    Path: _as_fixed_path,
    str | None: _optional(as_text),
    Path | None: _optional(_as_fixed_path),
    tuple[str, ...]: _as_one_or_more,
    str | tuple[str, ...]: _as_one_or_more,
    dict[str, str]: as_text_mapping,
}
"""By the type of a field of `Config`: what converts the caller's value to it."""


@dataclass(frozen=True)
class Config:
    """The options of `ringipam launch`, with the same defaults. Raises RequestError if they are invalid.

    Paths can be text, and addresses and networks can be objects of `ipaddress`. The options marked "Whole host"
    are for the daemon and `open_host`. `open_node` ignores them, and warns.

    :param iprange: The address ranges that the hosts share, as CIDRs. A host that joins a ring needs none.
    :param subnet: The default subnet of a request, which may be larger than a range. Default: the ranges of one family.
    :param name: This host's name, which must be unique in the ring. Default: the machine's short host name.
    :param listen: HOST:PORT on which other hosts reach this one. Default: port 6783, with credentials on all addresses,
        and without them on 127.0.0.1.
    :param advertise: The HOST:PORT that other hosts should dial, if it differs from `listen`, as behind NAT.
    :param data_dir: Where the ring and the leases are stored. Default: /var/lib/ringipam for root, and otherwise
        ~/.local/state/ringipam.
    :param init: How the first hosts form the ring: `consensus=N`, `seed=NAME,NAME`, `observer` or `alone`. Default: by
        agreement of all `peers`, or alone if there are none.
    :param exclude: Addresses and CIDRs that no host of the ring allocates. They can be claimed. An exclusion outlasts
        the option, until `use_prefix` lifts it.
    :param tags: Words that describe this host. A pool of the address plan can be for hosts with certain tags only.
    :param password_file: A file with the password that all hosts share.
    :param ca: Instead of a password: the authority that certifies all hosts.
    :param cert: This host's certificate, from `ca`.
    :param key: The private key of `cert`.
    :param insecure: Talk to other hosts without credentials, also over the network.
    :param peers: Other hosts to connect to, as HOST or HOST:PORT.
    :param on_restart: How long a host waits after a start until another host confirms its data: `trust` 2 s, and
        20 s after a reboot, `verify` for ever.
    :param copies: How many other hosts have a copy of this host's leases.
    :param voter: Whole host: it takes no virtual addresses, and only helps to decide where they are.
    :param quarantine_s: How long a released address rests before it is issued again, if others are free.
    :param reap_after_s: Whole host: after a reboot, leases of CNI containers are kept this long for runtimes that ask
        again.
    :param socket: Whole host: the unix socket of its API.
    :param socket_mode: Whole host: the socket's mode, in octal. Default: 0600, or 0660 with `socket_group`.
    :param socket_group: Whole host: a group whose members may use the socket.
    :param http: Whole host: HOST:PORT to serve the API over TCP too. Other addresses than loopback need credentials.
    :param http_token_file: Whole host: a file with the tokens that callers over TCP must show.
    :param http_read_token_file: Whole host: a file with tokens that can only read.
    :param http_shared_tokens: Whole host: callers over TCP need a token, and those of `ringipam token add` count too.
        It implies `audit`.
    :param audit: Whole host: record the requests to its API that could change something.
    :param http_cert: Whole host: a certificate, with which it serves `http` over TLS.
    :param http_key: Whole host: the private key of `http_cert`.
    :param http_ca: Whole host: the authority that certifies callers over TCP. It differs from `ca`.
    :param docker_plugin: Whole host: the socket of its IPAM driver for Docker, or `none`. Default: the usual place, if
        this host has Docker.
    :param docker_api: Whole host: Docker's socket, or `none`. There it sees which addresses Docker no longer uses.
    :param watch: Whole host: the API sockets of container engines, or `none`. A lease is released when its container is
        gone. Default: those of Docker and Podman for root, and otherwise none.
    :param dhcp: Whole host: `own` to run a DHCP server for machines, or the `dhcp-hostsdir` of a dnsmasq that runs.
    :param routes: Whole host: how containers on other hosts are reached: `direct`, `export` or `off`. Default: `direct`
        if it may change routes.
    :param tunnels: Whole host: its containers reach other hosts only through encrypted tunnels, until an operator
        switches them off. A ring that it founds has tunnels, also with `open_node`, which encrypts nothing itself.
    :param dns: Whole host: serve the names of containers by DNS.
    :param dns_domain: Whole host: the domain of these names.
    :param dns_listen: Whole host: ADDRESS or ADDRESS:PORT of its name server. An address of 169.254.0.0/16 is put on
        `lo`.
    :param dns_upstream: Whole host: ADDRESS or ADDRESS:PORT of the name servers for all other names. Default: those
        that the containers had before.
    :param kubernetes_peers: Whole host: dial the InternalIP of Kubernetes' Nodes, on the port of `listen`. It needs
        `init` with `seed=…` or `observer`.
    :param kubernetes_remove_deleted: Whole host: remove the peers of deleted Nodes. This is your word that the machine
        of a deleted Node is off for good.
    :param kubernetes_account: Whole host: the directory with the `token` and `ca.crt` of the service account for these
        two.
    :param log_format: Only the daemon: `text` or `json`.
    :param cni_dir: Whole host: where the CNI program stores releases while it is down. Default: `cni` in `data_dir`.
    :param commands: Whole host: command lines for the checks and hooks of groups, by name. They are not in the address
        plan, as that is shared, and must not choose what runs on a host.
    """

    iprange: str | tuple[str, ...] = ()
    subnet: str | None = None
    name: str = field(default_factory=lambda: socket.gethostname().partition(".")[0])
    listen: str | None = None
    advertise: str | None = None
    data_dir: Path = field(default_factory=default_data_dir)
    socket: Path = field(default_factory=default_socket)
    socket_mode: str | None = None
    socket_group: str | None = None
    http: str | None = None
    http_token_file: Path | None = None
    http_read_token_file: Path | None = field(default=None, kw_only=True)
    http_shared_tokens: bool = field(default=False, kw_only=True)
    audit: bool = field(default=False, kw_only=True)
    http_cert: Path | None = None
    http_key: Path | None = None
    http_ca: Path | None = None
    docker_plugin: Path | None = None
    docker_api: Path = Path("/var/run/docker.sock")
    init: str | None = None
    exclude: tuple[str, ...] = ()
    tags: tuple[str, ...] = ()
    password_file: Path | None = None
    ca: Path | None = None
    cert: Path | None = None
    key: Path | None = None
    insecure: bool = False
    peers: tuple[str, ...] = ()
    watch: tuple[str, ...] = ()
    on_restart: str = "trust"
    copies: int = 2
    voter: bool = False
    dhcp: str | None = None
    routes: str | None = None
    tunnels: bool = field(default=False, kw_only=True)
    dns: bool = field(default=False, kw_only=True)
    dns_domain: str = field(default="ringipam.internal", kw_only=True)
    dns_listen: str = field(default=f"{DNS_ADDRESS}:53", kw_only=True)
    dns_upstream: tuple[str, ...] = field(default=(), kw_only=True)
    kubernetes_peers: bool = field(default=False, kw_only=True)
    kubernetes_remove_deleted: bool = field(default=False, kw_only=True)
    kubernetes_account: Path = field(default=KUBERNETES_ACCOUNT, kw_only=True)
    log_format: str = "text"
    quarantine_s: float = 30.0
    cni_dir: Path | None = None
    reap_after_s: float = 300.0
    commands: dict[str, str] = field(default_factory=dict)

    def __post_init__(self) -> None:
        for setting in fields(Config):  # a subclass may have fields of other types
            convert_to = CONVERTERS[setting.type]
            object.__setattr__(self, setting.name, convert_to(setting.name, getattr(self, setting.name)))
        with naming_arguments(ARGUMENTS):
            self._check()

    def _check(self) -> None:
        if re.match(r"https?:/", str(self.socket)):
            raise RequestError(f"the daemon's own --socket is a path, not {self.socket}")
        check_name("a host's name (--name)", self.name)
        check_tags(self.tags)
        self._check_kubernetes()
        self._check_ranges()
        self._check_credentials()
        for peer in self.peers:
            peer_endpoint(peer)
        _check_commands(self.commands)
        self._check_endpoints()
        _ = self.socket_permissions, self.watched, self.domain, self.dns_endpoint, self.dns_upstream_endpoints
        parse_init(self.init, self.peers)
        if self.on_restart not in ("trust", "verify"):
            raise RequestError(f"--on-restart takes trust or verify, not {self.on_restart!r}")
        check_up_to("--copies", self.copies, COPIES_MAX, "")
        if self.log_format not in LOG_FORMATS:
            raise RequestError(f"--log-format is {' or '.join(LOG_FORMATS)}, not {self.log_format!r}")
        if self.dhcp is not None and self.dhcp != DHCP_OWN and not as_path("dhcp", self.dhcp).is_absolute():
            raise RequestError(f"--dhcp is {DHCP_OWN}, or the absolute path of a directory, not {self.dhcp!r}")
        if self.routes not in (None, *ROUTES):
            raise RequestError(f"--routes is {', '.join(ROUTES[:-1])} or {ROUTES[-1]}, not {self.routes!r}")
        if self.tunnels and (why := against_tunnels(self.routes, insecure=self.insecure)):
            raise RequestError(f"--tunnels cannot be used with {why}")
        check_up_to("quarantine_s", self.quarantine_s)
        check_up_to("--reap-after", self.reap_after_s)

    def _check_kubernetes(self) -> None:
        if not self.kubernetes_peers:
            return
        if parse_init(self.init, self.peers).mode not in (Mode.SEED, Mode.OBSERVER):
            raise RequestError(
                "--kubernetes-peers needs --init seed=NAME,NAME,… or --init observer, or new nodes could form a second"
                " ring"
            )
        if not parse_endpoint(self.listen_on)[1]:
            raise RequestError("--kubernetes-peers dials the other Nodes on the port of --listen, which cannot be 0")

    def _check_ranges(self) -> None:
        subnet = self.default_subnet
        exclude = self.excluded
        ranges = self.ranges
        if not ranges:
            has_ring = os.path.exists(self.data_dir / DATABASE)  # the database may contain the ranges
            if not has_ring and self.init != "observer" and (self.init is not None or not self.peers):
                raise RequestError(
                    "--iprange CIDR is needed to form a ring: the addresses all hosts share, for example 10.32.0.0/12."
                    " A host that joins one needs the address of a PEER instead"
                )
            return
        check_ranges(ranges, "--iprange")
        outside = f"is outside --iprange {' or '.join(map(str, ranges))}: add its range with another --iprange"
        # The subnet may be larger than the range. Addresses outside the range can then be set by hand.
        if subnet is not None and not any(subnet.range.intersect(cidr.range) for cidr in ranges):
            raise RequestError(f"--subnet {subnet} {outside}")
        for text, excluded in zip(self.exclude, exclude, strict=True):
            if not any(cidr.range.covers(excluded) for cidr in ranges):
                raise RequestError(f"--exclude {text} {outside}. A member of a ring can restart without any --iprange")

    def _check_endpoints(self) -> None:
        host, _ = parse_endpoint(self.listen_on)
        if not self.has_credentials and not self.insecure and not is_loopback(host):
            raise RequestError(
                f"--listen {self.listen_on} is open to the network: give --password-file, or --ca, --cert and --key,"
                " or --insecure if you mean it"
            )
        if bool(self.http_cert) != bool(self.http_key):
            raise RequestError("--http-cert and --http-key go together")
        if self.http_ca and not self.http_cert:
            raise RequestError("--http-ca needs --http-cert and --http-key")
        has_tokens = self.http_token_file or self.http_read_token_file or self.http_shared_tokens
        if self.http is None:
            if self.http_shared_tokens:
                raise RequestError("--http-shared-tokens needs --http")
            if self.http_read_token_file:
                raise RequestError("--http-read-token-file needs --http")
            if has_tokens or self.http_cert:
                raise RequestError("--http-token-file, --http-cert, --http-key and --http-ca need --http")
        elif not is_loopback(parse_endpoint(self.http, None)[0]) and not (has_tokens or self.http_ca):
            raise RequestError(
                f"--http {self.http} is open to the network: give --http-token-file, --http-shared-tokens, or --http-ca"
                " with --http-cert and --http-key; for the page and metrics, --http-read-token-file is enough"
            )
        if self.advertise is not None and not parse_endpoint(self.advertise)[0]:
            raise RequestError(f"--advertise needs a host: {self.advertise!r}")

    def _check_credentials(self) -> None:
        certificates = [self.ca, self.cert, self.key]
        if any(certificates) and not all(certificates):
            raise RequestError("--ca, --cert and --key go together")
        if sum(map(bool, (self.password_file, self.ca, self.insecure))) > 1:
            raise RequestError("give one of --password-file, --ca with --cert and --key, or --insecure")

    @property
    def ranges(self) -> tuple[Cidr, ...]:
        """The ranges of --iprange, sorted."""
        return parse_ranges(self.iprange)

    @property
    def default_subnet(self) -> Cidr | None:
        return None if self.subnet is None else parse_subnet(self.subnet)

    @property
    def excluded(self) -> tuple[Range, ...]:
        """Addresses that are never allocated, but can be claimed."""
        return tuple(parse_span(text, None) for text in self.exclude)

    @property
    def all_tags(self) -> tuple[str, ...]:
        """The tags, and the host's name if there is room. So hosts of all releases know it by its name in `hosts`."""
        return self.tags if self.name in self.tags else (*self.tags, self.name)[:TAGS_MAX]

    @property
    def socket_permissions(self) -> tuple[int, int | None]:
        """The mode and the group id of the API's unix socket; None: the daemon's group."""
        mode = self.socket_mode
        if mode is not None and not re.fullmatch(r"0?[67][0-7][0-7]", mode):
            raise RequestError(
                f"--socket-mode is an octal mode with read and write access for the owner, such as 0660, not {mode!r}"
            )
        group = None if self.socket_group is None else _group_number(self.socket_group)
        return int(mode or ("0600" if group is None else "0660"), 8), group

    @property
    def watched(self) -> tuple[Path, ...]:
        """The sockets of the container engines to watch."""
        if self.watch == ("none",):
            return ()
        if "none" in self.watch or not all(self.watch):
            raise RequestError("--watch takes the path of a socket, or none and nothing else")
        chosen = self.watch or (WATCHED if os.geteuid() == 0 else ())
        return tuple(dict.fromkeys(as_path("watch", path) for path in chosen))

    @property
    def cni_directory(self) -> Path:
        """Where the CNI program stores releases while the daemon is down.

        The program uses the system's data directory with the system's socket, unless it was installed with other
        options. So a daemon on that socket looks there, even if its own data is elsewhere.
        """
        data_dir = SYSTEM_DATA if self.socket == SYSTEM_SOCKET else self.data_dir
        return self.cni_dir or data_dir / "cni"

    @property
    def domain(self) -> str:
        """That of DNS, in lower case and without a final dot."""
        domain = typed(self.dns_domain).lower().removesuffix(".")
        if not is_dns_name(domain) or len(domain) > DOMAIN_MAX:
            raise RequestError(f"--dns-domain is a name such as ringipam.internal, not {self.dns_domain[:80]!r}")
        return domain

    @property
    def dns_endpoint(self) -> tuple[str, int]:
        if endpoint := _dns_endpoint(self.dns_listen):
            return endpoint
        raise RequestError(f"--dns-listen is one address of this host, with or without a port, not {self.dns_listen!r}")

    @property
    def dns_upstream_endpoints(self) -> tuple[tuple[str, int], ...]:
        found = tuple(map(_name_server, self.dns_upstream))
        if self.dns_endpoint in found:
            raise RequestError("--dns-upstream names this daemon's own server: give the address of another one")
        if len(found) > DNS_UPSTREAM_MAX:
            raise RequestError(f"--dns-upstream takes up to {DNS_UPSTREAM_MAX} servers, not {len(found)}")
        return found

    @property
    def route_mode(self) -> RouteMode:
        """`off` without `routes`. A whole host has chosen its mode before it asks."""
        return next((mode for mode in ROUTES if mode == self.routes), "off")

    @property
    def has_credentials(self) -> bool:
        return bool(self.password_file or self.ca)

    @property
    def listen_on(self) -> str:
        if self.listen is not None:
            return self.listen
        host = "" if self.has_credentials or self.insecure else "127.0.0.1"
        return f"{host}:{PORT_DEFAULT}"


ARGUMENTS = frozenset(setting.name for setting in fields(Config))


def _dns_endpoint(text: str) -> tuple[str, int] | None:
    with suppress(RequestError):
        host, port = parse_endpoint(typed(text), 53)
        if port:
            address = to_address(parse_address(host))
            if not address.is_unspecified:
                return str(address), port
    return None


def _name_server(text: str) -> tuple[str, int]:
    if endpoint := _dns_endpoint(text):
        return endpoint
    raise RequestError(f"--dns-upstream is the address of a name server, with or without a port, not {text[:80]!r}")


def _check_commands(commands: Mapping[str, str]) -> None:
    for name, line in commands.items():
        check_name("the name of a command", name)
        with suppress(ValueError):  # an open quotation
            if shlex.split(line) and "\0" not in line:
                continue
        raise RequestError(f"commands: {name} is not a command with arguments: {line!r}")


def _group_number(group: str) -> int:
    with suppress(KeyError, ValueError):
        number = int(group) if re.fullmatch(r"[0-9]{1,10}", group) else getgrnam(group).gr_gid
        if number <= GROUP_NUMBER_MAX:
            return number
    raise RequestError(f"--socket-group: there is no group {group!r} on this host")
