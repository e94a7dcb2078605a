"""The command `routes`, which shows the routes to containers on other hosts, tests and removes them."""

__lazy_modules__ = [
    "msgspec.structs",
    "ringipam",
    "ringipam.features.routes.checking",
    "ringipam.features.routes.reach",
    "ringipam.kernel",
    "ringipam.kernel.netlink",
    "ringipam.kernel.routes",
    "ringipam.results",
    "ringipam.terminal.paths",
]

from argparse import Namespace
from bisect import bisect_right
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Any

from msgspec.structs import replace

from ringipam import Client
from ringipam.errors import DaemonUnreachableError, RequestError
from ringipam.features.routes.checking import check
from ringipam.features.routes.reach import Routing, Tested, check_hosts
from ringipam.kernel import wireguard
from ringipam.kernel.filter import iptables, nftables
from ringipam.kernel.netlink import Netlink
from ringipam.kernel.routes import delete_route, routes
from ringipam.model.address import Cidr, parse_address, parse_cidr
from ringipam.model.apart import tenants_in_plan
from ringipam.model.counts import count_text
from ringipam.model.lease import Lease, with_helpers
from ringipam.model.networks import Networks
from ringipam.results import RouteDict, TokenDict, TunnelsDict
from ringipam.terminal import progress
from ringipam.terminal.arguments import (
    DAEMON,
    TIMEOUT,
    Commands,
    add_command,
    argument,
    client,
    flag,
)
from ringipam.terminal.output import (
    print_answer,
    print_change,
    print_json,
    print_rows,
    print_table,
    warn,
)
from ringipam.terminal.paths import other_hosts, ranges_without_routes

TUNNELS = (
    "`on` first tests whether all hosts shake hands with each other, and changes nothing if they do not. They need the"
    " daemon's port for UDP too. After `off`, packets between containers are not encrypted."
)


def add_commands(commands: Commands) -> None:
    add_command(
        commands,
        "routes",
        "show and test the routes to containers on other hosts",
        _routes,
        flag(
            "--remove",
            "remove all routes, firewall rules and tunnels of ringipam from this host, which opens its networks",
        ),
        flag("--check", "only test the way to each other host, without containers; fail unless all are reached"),
        flag("--no-test", "send no packets between containers"),
        *DAEMON,
    )
    add_command(
        commands,
        "tunnels",
        "show the encrypted tunnels between the hosts, or switch them on or off",
        _tunnels,
        argument("state", "on|off", "switch the tunnels of all hosts", nargs="?", choices=("on", "off")),
        flag("--force", "with `on`: also if some hosts have no tunnel, which cuts their containers off"),
        TIMEOUT,
        *DAEMON,
        epilog=TUNNELS,
    )


def _routes(options: Namespace) -> None:
    if options.check and (options.remove or options.no_test):
        options.wrong_usage("--check goes with neither --remove nor --no-test")
    if options.check:
        check(options)
        return
    if options.remove:
        _remove(options)
        return
    daemon = client(options)
    found = daemon.routes()
    if options.json:
        tests = [] if options.no_test else _tests(daemon, found)
        print_json({**found, "tests": [test._asdict() for test in tests]})
        return
    rows = [(route["prefix"], route["host"], _way(route)) for route in found["routes"]]
    causes = [] if rows else ranges_without_routes(daemon.status())
    print_rows(("PREFIX", "HOST", "ROUTE"), rows, "; ".join(causes) or "no routes: no other host has addresses")
    for problem in found.get("problems", ()):
        print(f"warning: {problem}")
    if not options.no_test and (tests := _tests(daemon, found)):
        print()
        results = [(test.host, test.source, test.target, f"{test.result}: {test.detail}") for test in tests]
        print_table(("HOST", "FROM", "TO", "PACKETS BETWEEN CONTAINERS"), results)
        if any(test.result == "not tested" for test in tests):
            print("`ringipam routes --check` tests the way without containers")


def _tests(daemon: Client, found: Mapping[str, Any]) -> list[Tested]:
    status = daemon.status()
    here = status["peer"]["name"]
    ranges = [parse_cidr(whole["range"]) for whole in status["ranges"]]
    others = other_hosts(daemon, found["routes"])
    progress.waits_for("test packets between the containers of this host and those of the others")
    unrouted = list(map(parse_cidr, found["unrouted"]))
    shown = found["routes"] if found["mode"] == "direct" else ()
    problems = {(route["host"], parse_cidr(route["prefix"]).family): route["problem"] for route in shown}
    plan = daemon.plan()["plan"]
    docker: dict[str, dict[Cidr, str]] = {}
    if hasattr(daemon, "networks"):  # a feature adds that method
        for network in daemon.networks().get("docker", ()):
            docker.setdefault(network["host"], {})[parse_cidr(network["subnet"])] = network["name"]
    leases = with_helpers(daemon.leases(cluster=True))
    if namesakes := {host: peer["name"] for host, peer in others.items() if host != peer["name"]}:
        docker |= {host: docker.get(name, {}) for host, name in namesakes.items()}
        leases = _with_ids(leases, namesakes, daemon.ring()["tokens"])
    routing = Routing(ranges, unrouted, problems, Networks.in_plan(plan), tenants_in_plan(plan), docker)
    return check_hosts(here, others, leases, routing) if others else []


def _with_ids(leases: Iterable[Lease], namesakes: Mapping[str, str], ring: Sequence[TokenDict]) -> list[Lease]:
    """A lease has only its host's name. If two hosts have that name, the owner of the address shows which one."""
    owners = {parse_address(token["first"]): token["owner"] for token in ring}
    starts = sorted(owners)

    def host_of(lease: Lease) -> str:
        owner = owners[starts[bisect_right(starts, lease.at) - 1]]
        return owner if namesakes.get(owner) == lease.host else lease.host

    return [replace(lease, host=host_of(lease)) for lease in leases]


def _way(shown: RouteDict) -> str:
    if shown["problem"]:
        return f"missing: {shown['problem']}"
    via = f"via {shown['via']} " if shown["via"] else ""
    return f"{via}dev {shown['device']}" if shown["device"] else "offered to a routing daemon"


def _remove(options: Namespace) -> None:
    with suppress(DaemonUnreachableError):
        if client(options).status()["routes"] != "off":
            raise RequestError("the daemon would install the routes again: restart it with --routes off first")
    try:
        with Netlink() as netlink:
            found = routes(netlink)
            for route in found:
                delete_route(netlink, route)
            had_tunnel = wireguard.withdraw(netlink)
        had_rules = iptables.withdraw(), nftables.withdraw()
    except OSError as error:
        raise RequestError(f"cannot remove routes: {error.strerror or error}") from None
    removed = list(dict.fromkeys(str(route.destination) for route in found))  # a tunnel has two for each prefix
    text = f"removed {count_text(len(removed), 'route')} and the firewall rules of ringipam"
    print_change(options, {"removed": removed}, text, changed=any((removed, had_tunnel, *had_rules)))


CONNECT_AGAIN = "programs on the hosts themselves must connect again to the containers of other hosts"
NEXT_STEPS = {
    "on": "if you use `ringipam cni install`, repeat it on each host, so that new containers get the tunnels' MTU",
    "off": "nothing between containers is encrypted now, and only hosts of one LAN have routes: see `ringipam routes`",
}


def _tunnels(options: Namespace) -> None:
    if options.force and options.state != "on":
        raise RequestError("--force goes with `tunnels on`")
    if options.state is None:
        found = client(options).tunnels()
        if options.json:
            print_json(found)
        else:
            _print_tunnels(found)
        return
    trying = "handshakes between all hosts (this goes on after Ctrl-C; `ringipam tunnels off` ends it)"
    progress.waits_for(trying if options.state == "on" else "the other hosts")
    done = client(options).switch_tunnels(options.state, options.force, options.timeout)
    print_answer(options, done, f"the tunnels are {done['state']}{'' if done['changed'] else ' already'}")
    if options.json:
        return
    for text in done["warnings"]:
        warn(f"warning: {text}")
    if done["changed"]:
        warn(CONNECT_AGAIN)
        warn(NEXT_STEPS[done["state"]])


def _print_tunnels(found: TunnelsDict) -> None:
    if found["state"] == "off":
        print("the tunnels are off, so packets between containers are not encrypted: see `ringipam tunnels on`")
        return
    state = "the tunnels are on" if found["state"] == "on" else "the tunnels are being tried"
    if found["problem"]:
        print(f"{state}, but this host has none: {found['problem']}")
        return
    own = " and ".join(found["addresses"]) or "no address yet"
    print(f"{state}: {found['interface']} ({found['backend']}), UDP port {found['port']}, MTU {found['mtu']}, {own}")
    rows = [
        (host["host"], host["endpoint"], " ".join(host["addresses"]), host["problem"] or f"{host['handshake_s']} s ago")
        for host in found["hosts"]
    ]
    print_rows(("HOST", "ENDPOINT", "ADDRESSES", "HANDSHAKE"), rows, "there is no other host")
