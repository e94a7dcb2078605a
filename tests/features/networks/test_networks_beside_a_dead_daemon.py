"""A network is made while a daemon is dead. Its host still forwards packets, and has no filter for that network."""

import json
import signal

import pytest
from boxes import Box, open_among
from daemons import until
from lab import RINGIPAM, Lab, entering, run

from ringipam import Client
from ringipam.kernel.namespaces import add_namespace, inside

pytestmark = [
    pytest.mark.long,
    pytest.mark.root,
    pytest.mark.needs("nft", "ip", "ping"),
    pytest.mark.feature("routes", "guests"),
]
RANGES = "10.32.0.0/16", "fd00:32::/48"


def start_guest(host, **request) -> Box:
    namespace = f"{host.namespace}-g{len(host.containers)}"
    add_namespace(namespace)
    host.containers.append(namespace)
    with Client(host.socket) as client:
        leases = client.allocate_all(namespace, **request)
        inside(host.namespace, lambda: client.connect_guest(leases, netns=namespace))
    return Box(namespace, entering(namespace), [str(lease.address) for lease in leases])


def start_masqueraded(host) -> Box:
    """Return a container as in Docker's default network, whose packets leave with the address of its host."""
    namespace = host.start_container("172.17.0.2/16")
    run(*entering(namespace), "ip", "route", "add", "default", "via", "172.17.0.1")
    rule = "table ip masking { chain out { type nat hook postrouting priority 100; ip saddr 172.17.0.2 masquerade; }; }"
    script = f"ip address add 172.17.0.1/16 dev veth0; sysctl -qw net.ipv4.ip_forward=1; nft '{rule}'"
    run(*host.inside, "sh", "-ec", script)
    return Box("masqueraded", entering(namespace))


def test_no_container_of_a_silent_host_reaches_a_new_network_of_both_families(tmp_path) -> None:
    with Lab(tmp_path, 3, *RANGES) as lab:
        first, second, silent = lab.hosts
        for host in lab.hosts:
            run(*host.inside, "ip", "address", "add", f"fd77::{host.number}/64", "dev", "br0", "nodad")
        stranger, own = start_masqueraded(silent), Box("the silent host", silent.inside)
        lab.launch_all()
        first.cli("prime")
        plain = start_guest(first, subnets=RANGES)
        stranger.await_reach(plain.address)
        silent.stop(signal.SIGKILL)

        made = json.loads(run(*RINGIPAM, "network", "create", "red", "--ipv6", "--json", "--socket", str(first.socket)))
        guests = [start_guest(host, pool="red") for host in (first, second)]

        assert made["network"]["pools"] == ["red", "red.v6"]
        assert not made["warnings"]
        guests[0].await_reach(*guests[1].addresses)
        for host, guest in zip((first, second), guests, strict=True):  # as if its old routes led straight there
            run(*silent.inside, "ip", "route", "replace", guest.address, "via", host.address)
        assert open_among((source, guest) for source in (stranger, own, plain) for guest in guests) == []

        listing = *first.inside, "nft", "--handle", "--terse", "--stateless", "list", "table", "inet", "ringipam-6783"
        rules = run(*listing)
        run(*RINGIPAM, "network", "create", "blue", "--socket", str(first.socket))
        guests.append(start_guest(first, pool="blue"))
        run(*silent.inside, "ip", "route", "replace", guests[-1].address, "via", first.address)
        assert not own.reaches(guests[-1].address)
        assert run(*listing) == rules, "a further network changes only elements"

        silent.launch()
        until("the host is let in", lambda: all(own.reaches(guest.address) for guest in guests), 60)
        assert open_among((stranger, guest) for guest in guests) == []
