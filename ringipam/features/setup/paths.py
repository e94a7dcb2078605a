"""Tests the way between addresses of the cluster, from a host that has just joined and has no container yet.

A ping goes from this host's first lease to the other host's own address. The request has a source of the cluster, and
the answer has a destination of the cluster, which the other host must route here. So one ping tests both directions.
"""

from __future__ import annotations

import time
from typing import NamedTuple

from ringipam import Client
from ringipam.features.setup.checks import addresses_of
from ringipam.features.setup.dialogue import Dialogue
from ringipam.kernel.netlink import Netlink
from ringipam.kernel.pings import answering
from ringipam.kernel.routes import way_to
from ringipam.model.address import family_of, parse_address, parse_cidr
from ringipam.model.names import names_text
from ringipam.model.paths import FOREIGN_ADDRESSES
from ringipam.terminal.progress import waits_for

WAIT_S = 6.0
"""For so long the other hosts may need to learn their routes to this one."""
AGAIN_S = 0.3


class Path(NamedTuple):
    host: str
    result: str
    """`ok`, `failed` or `not tested`."""
    detail: str = ""


def check_paths(daemon: Client, source: int) -> list[Path]:
    """Test the way from the leased address `source` to each host that can be reached."""
    peers = {peer["name"]: peer["address"] for peer in daemon.peers()["peers"] if peer["state"] == "alive"}
    status = daemon.status()
    peers.pop(status["peer"]["name"], None)
    if status["routes"] != "direct":
        return [Path(host, "not tested", f"this host runs with --routes {status['routes']}") for host in peers]
    waits_for("test packets between addresses of the cluster")
    end_s, found = time.monotonic() + WAIT_S, dict[str, Path]()
    while True:
        found |= _try(daemon, source, peers)
        peers = {host: address for host, address in peers.items() if found[host].result == "failed"}
        if not peers or time.monotonic() > end_s:
            return sorted(found.values())
        time.sleep(AGAIN_S)


def _try(daemon: Client, source: int, peers: dict[str, str]) -> dict[str, Path]:
    report = daemon.routes()
    if any(source in parse_cidr(part).range for part in report.get("unrouted", ())):  # 0.4 does not say it
        return {host: Path(host, "not tested", "the first address lies in a network without routes") for host in peers}
    routes = {one["host"]: one for one in report["routes"] if parse_cidr(one["prefix"]).family == family_of(source)}
    found: dict[str, Path] = {}
    targets: dict[str, int] = {}
    for host, endpoint in peers.items():
        route = routes.get(host)
        own = [parse_address(route["via"])] if route and route["via"] else []
        usable = [at for at in (*own, *addresses_of(endpoint)) if family_of(at) == family_of(source) and _source(at)]
        if route and route["problem"]:
            found[host] = Path(host, "failed", f"no route leads there. {route['problem']}")
        elif usable:
            targets[host] = usable[0]
        else:
            found[host] = Path(host, "not tested", f"no IPv{family_of(source)} address of that host is known")
    try:
        answered = answering(source, targets.values())
        alive = answered | _answering_this_host({*targets.values()} - answered)
        vanish = f"the hosts reach each other, but packets with addresses of the cluster vanish. {FOREIGN_ADDRESSES}"
        for host, target in targets.items():
            lost = Path(host, "failed", vanish) if target in alive else Path(host, "not tested", "it answers no pings")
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


def tell(dialogue: Dialogue, paths: list[Path], *, in_tunnels: bool) -> None:
    """Say what was found, in one line for all hosts with the same result."""
    groups: dict[tuple[str, str], list[str]] = {}
    for path in paths:
        groups.setdefault((path.result, path.detail), []).append(path.host)
    for (result, detail), names in groups.items():
        hosts = names_text(names)
        if result == "ok" and in_tunnels:
            dialogue.say(f"encrypted tunnels connect this host with {hosts}")
        elif result == "ok":
            dialogue.say(f"packets with addresses of the cluster pass between this host and {hosts}")
        elif result == "failed":
            dialogue.warn([f"containers of this host will not reach those of {hosts}: {detail}"])
        else:
            dialogue.say(f"the path to containers on {hosts} was not tested: {detail}")
