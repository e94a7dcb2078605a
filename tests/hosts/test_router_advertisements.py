"""A host that has its IPv6 default route from router advertisements keeps it, or learns how to."""

import json
import re
import socket
import struct
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import pytest
from daemons import until
from lab import RINGIPAM, Host, Lab, run
from pods import PLUGINS, add_pod

from ringipam.errors import RequestError
from ringipam.kernel import advertisements
from ringipam.kernel.advertisements import endangered, setting
from ringipam.kernel.links import index_of
from ringipam.kernel.namespaces import inside

pytestmark = [pytest.mark.root, pytest.mark.needs("ip", "sysctl")]

UPLINK = "up0.100"
ADVERTISEMENT = struct.pack("!BBHBBHII", 134, 0, 0, 64, 0, 1800, 0, 0)
"""Of a default router for 1,800 s (RFC 4861, 4.2)."""
PREFIX = struct.pack("!BBBBIII", 3, 4, 64, 0xC0, 3600, 3600, 0) + socket.inet_pton(socket.AF_INET6, "2001:db8:77::")
"""The option with which hosts make addresses of their own (4.6.2)."""


def connect(host: Host, router: Host) -> None:
    run(*host.inside, "ip", "link", "add", UPLINK, "type", "veth", "peer", "down0", "netns", router.namespace)
    run(*host.inside, "ip", "link", "set", UPLINK, "up")
    run(*router.inside, "ip", "link", "set", "down0", "up")
    run(*router.inside, "ip", "address", "add", "fe80::1/64", "dev", "down0", "nodad")


def advertise(host: Host, router: Host) -> None:
    """Send advertisements until the host has a default route."""

    def is_heard() -> bool:
        with inside(router.namespace, lambda: socket.socket(socket.AF_INET6, socket.SOCK_RAW, 58)) as sender:
            index = index_of(sender, "down0")
            sender.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_HOPS, 255)
            sender.bind(("fe80::1", 0, 0, index))
            with suppress(OSError):  # the link has no carrier yet
                sender.sendto(ADVERTISEMENT + PREFIX, ("ff02::1", 0, 0, index))
        return has_default_route(host)

    until("the host has a default route", is_heard)


def has_default_route(host: Host) -> bool:
    return bool(run(*host.inside, "ip", "-6", "route", "show", "default"))


def sysctl(host: Host, assignment: str) -> None:
    run(*host.inside, "sysctl", "-w", assignment)


def test_only_routes_that_forwarding_deletes_are_endangered(make_lab: Callable[..., Lab]) -> None:
    host, router = make_lab(2).hosts
    connect(host, router)
    assert inside(host.namespace, endangered) == []
    advertise(host, router)
    assert inside(host.namespace, endangered) == [UPLINK]

    sysctl(host, f"{setting(UPLINK)}=2")
    assert inside(host.namespace, endangered) == []
    sysctl(host, "net.ipv6.conf.all.forwarding=1")
    assert has_default_route(host)


def test_a_setting_that_cannot_be_stored_is_a_refusal_with_the_remedy(
    make_lab: Callable[..., Lab], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    host, router = make_lab(2).hosts
    connect(host, router)
    advertise(host, router)
    monkeypatch.setattr(advertisements, "settings_file", lambda interface: tmp_path)

    with pytest.raises(RequestError, match="accept_ra=2"):
        inside(host.namespace, lambda: advertisements.keep_default_routes(after_reboot=True))


def test_a_route_of_a_network_manager_is_not_endangered(make_lab: Callable[..., Lab]) -> None:
    host, router = make_lab(2).hosts
    connect(host, router)
    sysctl(host, f"{setting(UPLINK)}=0")
    run(*host.inside, "ip", "-6", "route", "add", "default", "via", "fe80::1", "dev", UPLINK, "proto", "ra")
    assert inside(host.namespace, endangered) == []
    sysctl(host, "net.ipv6.conf.all.forwarding=1")
    assert has_default_route(host)


@pytest.mark.long
@pytest.mark.needs(str(PLUGINS / "ptp"), "unshare")
def test_the_first_pod_with_ipv6_keeps_the_route_or_is_refused(make_lab: Callable[..., Lab]) -> None:
    host, router = make_lab(2, "10.32.0.0/16", "fd00:32::/112").hosts
    connect(host, router)
    advertise(host, router)
    host.launch("--init", "alone", "--docker-api", "none")
    host.cli("prime")
    ptp, ipv6 = {"type": "ptp"}, {"subnet": "fd00:32::/112"}
    sysctl(host, "net.ipv6.conf.default.accept_dad=0")
    assert of_status(host) == [], "without Docker, nothing costs the route"

    assert "ips" in add_pod(host, ptp, {"subnet": "10.32.0.0/16"})
    assert inside(host.namespace, endangered) == [UPLINK]

    leases = host.view("leases")["leases"]
    read_only = "unshare", "--mount", "sh", "-ec", 'mount -o bind,ro /proc/sys /proc/sys; exec "$0"'
    assert "accept_ra=2" in add_pod(host, ptp, ipv6, read_only)["msg"]
    assert host.view("leases")["leases"] == leases

    assert "ips" in add_pod(host, ptp, ipv6)
    assert run(*host.inside, "sysctl", "-n", "net.ipv6.conf.all.forwarding").strip() == "1"
    assert has_default_route(host)


def of_status(host: Host) -> list[str]:
    return [text for text in host.view("status")["warnings"] if "accept_ra" in text]


def of_install(host: Host, *options: str) -> list[str]:
    places = ("--socket", str(host.socket), "--bin-dir", str(host.directory), "--conf-dir", str(host.directory))
    answer = run(*host.inside, *RINGIPAM, "cni", "install", "--dry-run", "--json", *places, *options)
    return [text for text in json.loads(answer)["warnings"] if "accept_ra" in text]


def test_status_names_the_setting_before_docker_costs_the_route_and_cni_install_too_afterwards(
    make_lab: Callable[..., Lab], tmp_path: Path
) -> None:
    host, router = make_lab(2, "10.32.0.0/16").hosts
    connect(host, router)
    advertise(host, router)
    host.launch("--docker-plugin", str(host.directory / "docker.sock"), "--docker-api", "none")
    host.cli("prime")
    assert of_status(host) == []

    run(*RINGIPAM, "range", "add", "fd00:32::/112", "--yes", "--socket", str(host.socket))
    (before,) = until("status warns", lambda: of_status(host))
    assert "then loses its IPv6 default route on up0.100" in before
    assert of_install(host, "--subnet", "fd00:32::/112") == []

    sysctl(host, "net.ipv6.conf.all.forwarding=1")
    assert not has_default_route(host)
    (after,) = of_status(host)
    assert after.startswith("this host has no IPv6 default route")
    assert (of_install(host), of_install(host, "--subnet", "fd00:32::/112")) == ([], [after])

    (command,) = {re.findall("`(.*)`", text)[0] for text in (before, after)}
    run(*host.inside, "sh", "-ec", command.replace("/etc/sysctl.d", str(tmp_path)))
    assert (tmp_path / "90-ringipam-up0.100.conf").read_text() == "net.ipv6.conf.up0/100.accept_ra=2\n"
    assert of_status(host) == []
    advertise(host, router)
