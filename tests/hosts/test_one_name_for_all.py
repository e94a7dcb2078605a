"""One name has the addresses of all hosts, as with round-robin DNS (S5)."""

from pathlib import Path
from socket import AF_INET

import pytest
from lab import Host, Lab, run

from ringipam.kernel.namespaces import inside
from ringipam.node.transport import _is_own

pytestmark = [pytest.mark.long, pytest.mark.root]


@pytest.mark.parametrize("own", ["", "127.0.1.1"])
def test_hosts_with_that_name_as_their_peer_form_one_ring(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, own: str
) -> None:
    command = Host.command
    with_names = ["unshare", "--mount", "sh", "-c", 'mount --bind "$0" /etc/hosts && exec "$@"']
    monkeypatch.setattr(
        Host, "command", lambda host, *more: [*with_names, f"{tmp_path}/{host.address}", *command(host, *more)]
    )
    monkeypatch.setenv("RESOLV_MULTI", "on")
    with Lab(tmp_path, 3, "10.32.0.0/24") as lab:
        for host in lab.hosts:
            entries = own or host.address, *(other.address for other in lab.hosts if other is not host)
            (tmp_path / host.address).write_text("".join(f"{entry} ipam.test\n" for entry in entries))
            host.launch("ipam.test")

        addresses = {host.cli("allocate", "web") for host in lab.hosts}

        assert len(addresses) == 3
        assert len({host.view("status")["cluster"] for host in lab.hosts}) == 1
        lab.hosts[0].cli("forget", "ipam.test")


def test_a_secondary_address_is_the_hosts_own_and_one_that_it_may_only_bind_is_not(tmp_path: Path) -> None:
    with Lab(tmp_path, 1, "10.32.0.0/24") as lab:
        (host,) = lab.hosts
        run(*host.inside, "ip", "address", "add", "192.168.77.101/24", "dev", "eth0")
        run(*host.inside, "sh", "-c", "echo 1 > /proc/sys/net/ipv4/ip_nonlocal_bind")

        assert inside(host.namespace, lambda: _is_own(AF_INET, "192.168.77.101", 6783))
        assert not inside(host.namespace, lambda: _is_own(AF_INET, "192.168.77.102", 6783))
