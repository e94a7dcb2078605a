"""Routing daemons carry the ranges of hosts across a router: BIRD on one side, FRR on the other."""

import shutil
from collections.abc import Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from daemons import until
from lab import Host, Lab, entering, run
from reaching import RANGES, STATIC, connect, lease, opened, unreached
from routingdaemons import Daemons
from ways import Oracle, Way, foreign

from ringipam.kernel.addresses import add_address
from ringipam.kernel.links import add_bridge, add_veth, index_of, set_up
from ringipam.kernel.namespaces import add_namespace, inside, remove_namespace
from ringipam.kernel.netlink import Netlink
from ringipam.kernel.routes import Route, put_route
from ringipam.model.address import parse_address, parse_cidr

PROGRAMS = ("bird", "/usr/lib/frr/ospfd")
CONTAINERS = 5
pytestmark = [
    pytest.mark.long,
    pytest.mark.root,
    pytest.mark.skipif(not all(map(shutil.which, PROGRAMS)), reason=f"needs {' and '.join(PROGRAMS)}"),
]


class HostOfTwoNetworks(Host):
    """The third host is in another network than the first two."""

    @property
    def network(self) -> int:
        return 77 if self.number < 3 else 88

    @property
    def address(self) -> str:
        return f"192.168.{self.network}.{self.number}"


@pytest.fixture
def directory() -> Iterator[Path]:
    """A directory that the user `frr` can enter, unlike those of pytest."""
    with TemporaryDirectory() as name:
        Path(name).chmod(0o755)
        yield Path(name)


@pytest.fixture
def lab(directory: Path) -> Iterator[Lab]:
    """Three hosts in two networks, with a router between them that has BIRD."""
    with ExitStack() as stack:
        lab = stack.enter_context(Lab(directory, 3, *RANGES, host_type=HostOfTwoNetworks))
        daemons = Daemons(directory)
        stack.callback(daemons.stop)
        router = f"{lab.switch}-r"
        add_namespace(router)
        stack.callback(remove_namespace, router)
        with inside(lab.switch, Netlink) as switch, inside(router, Netlink) as between:
            add_bridge(switch, "br1")
            set_up(switch, "br1")
            set_up(switch, "p3", "br1")
            for bridge, network in ("br0", 77), ("br1", 88):
                add_veth(switch, f"r{network}", bridge, router)
                set_up(switch, f"r{network}", bridge)
                set_up(between, bridge)
                add_address(between, bridge, f"192.168.{network}.254/24")
        daemons.bird(router, "192.168.77.254", "br0", "br1")
        for host in lab.hosts:
            with inside(host.namespace, Netlink) as netlink:
                gateway = parse_address(f"192.168.{host.network}.254")
                put_route(netlink, Route(parse_cidr("0.0.0.0/0"), index_of(netlink, "br0"), gateway, STATIC))
            (daemons.frr if host.network == 88 else daemons.bird)(host.namespace, host.address, "br0")
        for namespace in (router, *(host.namespace for host in lab.hosts)):
            forwarding = ("net.ipv4.ip_forward=1", "net.ipv6.conf.all.forwarding=1")
            run(*entering(namespace), "sysctl", "-qw", *forwarding)
        yield lab


def test_every_container_and_every_host_reaches_every_container_through_bird_and_frr(lab: Lab) -> None:
    first, second, third = lab.hosts
    run(*first.inside, "ip", "link", "add", "storage", "up", "type", "veth", "peer", "name", "disks")
    run(*first.inside, "ip", "link", "set", "disks", "up")
    run(*first.inside, "ip", "address", "add", "10.45.0.1/24", "dev", "storage")
    of_first, of_third = Oracle(first, "10.45.0.9", "198.51.100.1"), Oracle(third, "198.51.100.1")
    lab.launch_all("--routes", "export")
    lab.hosts[0].cli("prime")
    with ExitStack() as closing:
        senders, receivers = {}, {}
        for host in lab.hosts:
            until(f"{host.name} is ready", lambda host=host: host.state() == "ready")
            for number in range(CONTAINERS):
                addresses = lease(host, f"c{number}")
                container = connect(host, addresses)
                for address in addresses:
                    receivers[address] = closing.enter_context(inside(container, partial(opened, address)))
            for unbound in ("0.0.0.0", "::"):
                socket = closing.enter_context(inside(host.namespace, partial(opened, unbound)))
                senders[f"{host.name} {unbound}"] = socket

        until("all containers are reached", lambda: not unreached(senders | receivers, receivers), 60)

        # The route of such a container has the same prefix as that of ringipam. It lies in a range of another host.
        for host, single in zip(lab.hosts, ("10.47.0.5", "10.32.9.5"), strict=False):
            host.cli("claim", "single", f"{single}/12")
            container = connect(host, (single, lease(host, "single")[1]))
            receivers[single] = closing.enter_context(inside(container, partial(opened, single)))
        until("containers at single addresses are reached", lambda: not unreached(senders, receivers), 60)

    at = {host.name: lease(host, "c0")[0] for host in lab.hosts}
    of_first.check({at["h2"]: Way("br0", second.address), at["h3"]: Way("br0", "192.168.77.254")})
    of_third.check(dict.fromkeys((at["h1"], at["h2"]), Way("br0", "192.168.88.254")))
    for host in lab.hosts:
        assert foreign(host) == {"10.45.0.0/24": "card"}, "our own routes, which come back, are not foreign"


def test_bird_passes_on_a_single_address_that_is_left_of_a_wider_prefix(lab: Lab) -> None:
    """OSPFv2 gives both the same id."""
    lab.launch_all("--routes", "export")
    first, second, _ = lab.hosts
    first.cli("prime")

    def claim(address: str, prefix: str) -> None:
        second.cli("claim", f"at-{address}", f"{address}/12")
        until(f"{prefix} arrives", lambda: run(*second.inside, "ip", "route", "show", prefix, "proto", "bird"), 30)

    claim("10.32.9.64", "10.32.9.66/31")
    claim("10.32.9.67", "10.32.9.66/32")


def test_frr_passes_on_addresses_by_routes_and_their_tickets_but_no_private_route(lab: Lab) -> None:
    far, _, host = lab.hosts
    for private in ("10.99.0.0/24", "fd99::/64"):
        run(*host.inside, "ip", "route", "add", private, "dev", "br0")
    host.launch()
    host.cli("prime")
    plan = host.directory / "plan"
    pools = {"four": "10.60.0.0/24", "six": "fd60::/64"}
    plan.write_text(
        "".join(f'[pool.{name}]\ncidr = "{pools[name]}"\nunique_by = "routes"\nsettle = 1\n' for name in pools)
    )
    host.cli("apply", str(plan), "--yes")
    taken = [host.cli("allocate", "c1", "--pool", name).partition("/")[0] for name in pools]

    def learnt() -> list[str]:
        shown = (run(*far.inside, "ip", family, "route", "show", "proto", "bird") for family in ("-4", "-6"))
        return " ".join(shown).split()

    def has_all() -> bool:
        there = learnt()
        return set(taken) <= set(there) and sum(one.startswith("fd72:6970:") for one in there) >= len(taken)

    until("the routes and tickets arrive", has_all, 60)
    assert [one for one in learnt() if one.startswith(("10.99.", "fd99:"))] == []
