"""Tests the way to the other hosts without a container, for `setup` and `routes --check`.

A ping goes from a lease of this host to the other host's own address. The request has a source of the cluster, and
the answer has a destination of the cluster, which the other host must route here. Only the other host's own test shows
whether that host may send from addresses of the cluster. With tunnels, a handshake shows that the way is open.
"""

import socket
import time
from collections.abc import Iterable
from contextlib import suppress
from typing import NamedTuple

from ringipam import Client
from ringipam.errors import RequestError
from ringipam.kernel import wireguard
from ringipam.kernel.netlink import Netlink
from ringipam.kernel.pings import answering
from ringipam.kernel.routes import way_to
from ringipam.model.address import family_of, parse_address, parse_cidr
from ringipam.model.hostport import parse_endpoint
from ringipam.model.names import titles
from ringipam.model.paths import BLOCKED, FOREIGN_ADDRESSES, NO_PART
from ringipam.model.peers import GONE, peer_id
from ringipam.results import PeerDict, RouteDict, StatusDict, TunnelHostDict
from ringipam.terminal.progress import waits_for

WAIT_S = 6.0
"""For so long the other hosts may need to learn their routes to this one."""
HANDSHAKES_S = 15.0
"""WireGuard repeats a handshake after 5 s."""
AGAIN_S = 0.3
NO_PINGS = "it answers no pings: if it is running, allow ICMP between the hosts, also in a cloud's firewall"


class Path(NamedTuple):
    host: str
    result: str
    """`ok`, `failed` or `not tested`."""
    detail: str = ""


def other_hosts(daemon: Client, reports: Iterable[RouteDict | TunnelHostDict]) -> dict[str, PeerDict]:
    """Return the other hosts by what the reports call them: a name, or an id if two hosts have that name.

    The silent former peer of a host that is back is left out.
    """
    own = daemon.status()["peer"]
    me = peer_id(own)
    reported = {report["host"] for report in reports}
    members = {peer_id(peer): peer for peer in daemon.peers()["peers"] if peer["state"] not in GONE}
    heard = {peer for peer, member in members.items() if member["state"] != "dead"}
    running = {own["name"], *(members[peer]["name"] for peer in heard)}
    former = {peer for peer, member in members.items() if member["name"] in running} - heard - reported
    hosts = sorted(members.keys() - former)
    return {title: members[peer] for peer, title in titles([*hosts, me]).items() if peer != me}


def check_paths(daemon: Client, source: int) -> list[Path]:
    """Test the way from the leased address `source` to each host that can be reached."""
    hosts = other_hosts(daemon, daemon.routes()["routes"])
    peers = {host: peer["address"] for host, peer in hosts.items() if peer["state"] == "alive"}
    status = daemon.status()
    if status["routes"] != "direct":
        return [Path(host, "not tested", f"this host runs with --routes {status['routes']}") for host in peers]
    if problems := ranges_without_routes(status, source):
        return [Path(host, "not tested", problems[0]) for host in peers]
    waits_for("test packets between addresses of the cluster")
    end_s = time.monotonic() + WAIT_S
    found = dict[str, Path]()
    while True:
        found |= _try(daemon, source, peers)
        peers = {host: address for host, address in peers.items() if found[host].result == "failed"}
        if not peers or time.monotonic() > end_s:
            return _past_the_firewall(daemon, found.values())
        time.sleep(AGAIN_S)


def ranges_without_routes(status: StatusDict, address: int | None = None) -> list[str]:
    """Say which whole ranges this host leaves without routes, and why. With `address`, only its range counts."""
    ranges = {shown["range"] for shown in status["ranges"]}
    return [
        f"the range {shown['prefix']} gets no routes, as it is {shown['why']}: see `ringipam range use`"
        for shown in status.get("foreign", ())
        if shown["prefix"] in ranges and (address is None or address in parse_cidr(shown["prefix"]).range)
    ]


def _past_the_firewall(daemon: Client, paths: Iterable[Path]) -> list[Path]:
    """The test packets end at the hosts, so only the daemon knows of a rule that drops forwarded ones."""
    block = next((problem for problem in daemon.routes()["problems"] if problem.startswith(BLOCKED)), "")
    return sorted(Path(path.host, "failed", block) if block and path.result == "ok" else path for path in paths)


def _try(daemon: Client, source: int, peers: dict[str, str]) -> dict[str, Path]:
    report = daemon.routes()
    if any(source in parse_cidr(part).range for part in report["unrouted"]):
        return {host: Path(host, "not tested", "the first address lies in a network without routes") for host in peers}
    family = family_of(source)
    routes = {route["host"]: route for route in report["routes"] if parse_cidr(route["prefix"]).family == family}
    found: dict[str, Path] = {}
    targets: dict[str, int] = {}
    for host, endpoint in peers.items():
        route = routes.get(host)
        own = [parse_address(route["via"])] if route and route["via"] else []
        usable = [at for at in (*own, *addresses_of(endpoint)) if family_of(at) == family and _source(at)]
        if route and route["problem"]:
            found[host] = Path(host, "failed", f"no route leads there. {route['problem']}")
        elif usable:
            targets[host] = usable[0]
        else:
            found[host] = Path(host, "not tested", f"no IPv{family} address of that host is known")
    try:
        answered = answering(source, targets.values())
        alive = answered | _answering_this_host({*targets.values()} - answered)
        vanish = f"the hosts reach each other, but packets with addresses of the cluster vanish. {FOREIGN_ADDRESSES}"
        for host, target in targets.items():
            lost = Path(host, "failed", vanish) if target in alive else Path(host, "not tested", NO_PINGS)
            found[host] = Path(host, "ok") if target in answered else lost
    except OSError as error:
        found |= {host: Path(host, "not tested", f"cannot send pings: {error.strerror}") for host in targets}
    return found


def _source(target: int) -> int | None:
    with Netlink() as netlink:
        way = way_to(netlink, target)
    return way.source if way and not way.is_local else None


def _answering_this_host(targets: set[int]) -> set[int]:
    """Return the targets that answer a ping from this host's own address."""
    sources = {target: source for target in targets if (source := _source(target))}
    groups = {source: [target for target in sources if sources[target] == source] for source in sources.values()}
    return {target for source, group in groups.items() for target in answering(source, group)}


def addresses_of(endpoint: str) -> list[int]:
    with suppress(OSError, ValueError, RequestError):
        found = socket.getaddrinfo(*parse_endpoint(endpoint), type=socket.SOCK_STREAM)
        return [parse_address(str(socket_address[0]).partition("%")[0]) for *_, socket_address in found]
    return []


def check_handshakes(daemon: Client) -> list[Path]:
    """Wait for a handshake with each host that can be reached."""
    waits_for("handshakes in the tunnels")
    end_s = time.monotonic() + HANDSHAKES_S
    while True:
        found = daemon.tunnels()
        alive = {host for host, peer in other_hosts(daemon, found["hosts"]).items() if peer["state"] == "alive"}
        tunnels = [tunnel for tunnel in found["hosts"] if tunnel["host"] in alive]
        paths = [_path(tunnel["host"], tunnel["problem"], found["problem"]) for tunnel in tunnels]
        is_ready = bool(found["addresses"]) and all(path.result != "failed" for path in paths)
        if is_ready or found["problem"] == wireguard.MISSING or time.monotonic() > end_s:
            return _past_the_firewall(daemon, paths)
        time.sleep(AGAIN_S)


def _path(host: str, problem: str, own_problem: str) -> Path:
    if own_problem:
        return Path(host, "failed", f"this host has no tunnel: {own_problem}")
    if problem == NO_PART:
        return Path(host, "not tested", problem)
    return Path(host, "failed", f"no tunnel leads there: {problem}") if problem else Path(host, "ok")
