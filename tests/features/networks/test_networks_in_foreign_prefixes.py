"""The filters keep their rules for guests whose addresses turn out to lie in a foreign prefix."""

import sys
from ipaddress import ip_network
from pathlib import Path

import pytest
from daemons import until
from lab import Lab

sys.path.insert(0, str(Path(__file__).parents[1] / "guests"))

from guest_hosts import GuestHost, reaches, udp_in

pytestmark = [
    pytest.mark.long,
    pytest.mark.root,
    pytest.mark.needs("nft", "ip", "ping"),
    pytest.mark.feature("routes", "guests"),
]
POOL, VPN = ip_network("10.32.8.0/24"), "10.32.0.0/20"


def test_a_network_and_a_guest_stay_filtered_when_a_vpn_appears_over_them(tmp_path: Path) -> None:
    with Lab(tmp_path, 1, "10.32.0.0/16", host_type=GuestHost) as lab:
        (host,) = lab.hosts
        host.launch("--init", "alone")
        host.client.create_network("red", subnet=str(POOL))
        web, in_web = host.start_guest("web", pool="red")
        stranger, in_stranger = host.start_guest("stranger")
        assert stranger.address in ip_network(VPN)

        host.sh(f"ip route add {VPN} via 192.168.77.9")

        until("the filter knows the devices", lambda: "10.32.9.0" in host.sh("nft list ruleset"), 60)
        assert not any(POOL.overlaps(ip_network(part)) for part in host.view("routes")["unrouted"])
        _, in_database = host.start_guest("database", pool="red")
        _, in_newer = host.start_guest("newer")
        until("a network reaches its own", lambda: reaches(in_database, web.address))
        until("other guests reach each other", lambda: reaches(in_newer, stranger.address))
        assert not reaches(in_stranger, web.address)
        assert not reaches(in_web, stranger.address)
        with udp_in(in_stranger, stranger.address) as guest, udp_in(host.namespace, host.address) as service:
            guest.sendto(b"from the guest", service.getsockname())
            assert reaches(in_stranger, host.address), "a ping is allowed, and arrives after the datagram"
            service.sendto(b"from the host", service.getsockname())
            assert service.recv(100) == b"from the host"
