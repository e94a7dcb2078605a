"""What a host adds to the settings of a guest: its DNS server with the domain, and the MTU."""

import pytest
from lab import run

from ringipam import Client

pytestmark = [pytest.mark.root, pytest.mark.feature("dns")]

PLAN = {
    "pool": {
        "lan": {"cidr": "10.32.1.0/24", "managed": False},
        "own-servers": {"cidr": "10.32.2.0/24", "dns": ["10.9.0.53"]},
    }
}


def test_a_guest_gets_the_server_and_the_mtu_that_fit_its_place(make_lab):
    (host,) = make_lab(1, "10.32.0.0/12", "fd00:32::/64").hosts
    host.launch("--dns", "--dns-upstream", "192.168.77.53", "--docker-plugin", "none", "--docker-api", "none")

    def settings(lease):
        found = client.guest(lease)
        return found["name_servers"], found["search_domain"], found["mtu"]

    with Client(host.socket) as client:
        client.prime()
        client.apply(PLAN)
        behind, beside = client.allocate("behind"), client.claim("beside", "10.32.1.9/24")
        run(*host.inside, "ip", "route", "flush", "exact", "0.0.0.0/0")
        assert (settings(behind)[2], settings(beside)[2]) == (None, None)
        for command in (
            "route add default via 192.168.77.254 mtu 1450",
            "link add lan mtu 9000 type veth peer name lan-peer",
            "link set lan up",
            "address add 10.32.1.2/24 dev lan",
        ):
            run(*host.inside, "ip", *command.split())

        assert settings(behind) == (["169.254.53.53"], "ringipam.internal", 1450)
        assert settings(beside) == ([], None, 9000)
        assert settings(client.allocate("named", pool="own-servers")) == (["10.9.0.53"], None, 1450)
        assert settings(client.allocate("six", "fd00:32::/64")) == ([], None, 1450)
