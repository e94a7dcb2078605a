"""Hosts with IPv6 only, behind a VPN, or managed from inside the range."""

import json
import shutil
import subprocess
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from socket import create_connection, create_server

import pytest
from daemons import until, warnings
from lab import RINGIPAM, Host, Lab, entering, run
from reaching import RANGES, connect, lease, opened, unreached
from ways import Oracle, foreign, through

from ringipam.kernel.namespaces import inside

pytestmark = [pytest.mark.long, pytest.mark.root]
ROUTER = "192.168.77.250"


class DefaultHost(Host):
    """It is launched without `--listen`."""

    def command(self, *options: str) -> list[str]:
        return [word for word in super().command(*options) if word not in ("--listen", self.endpoint)]


@pytest.mark.parametrize(("network", "scope"), [("fd77::", ""), ("fe80::", "%br0")])
def test_containers_on_hosts_with_ipv6_only_reach_each_other(tmp_path: Path, network: str, scope: str) -> None:
    with Lab(tmp_path, 3, *RANGES, host_type=DefaultHost) as lab, ExitStack() as closing:
        for host in lab.hosts:
            run(*host.inside, "sysctl", "-qw", "net.ipv4.ip_forward=1", "net.ipv6.conf.all.forwarding=1")
            run(*host.inside, "ip", "-4", "address", "flush", "dev", "br0")
            run(*host.inside, "ip", "address", "add", f"{network}{host.number}/64", "dev", "br0", "nodad")
            host.launch("--init", "consensus=3", f"{network}1{scope}")
        sockets = {}
        for host in lab.hosts:
            addresses = lease(host, "c1")
            container = connect(host, addresses)
            sockets |= {at: closing.enter_context(inside(container, partial(opened, at))) for at in addresses}

        until("all reach each other", lambda: not unreached(sockets, sockets), 40)


def test_a_vpn_that_takes_all_traffic_is_not_foreign_but_a_route_to_the_range_is(tmp_path: Path) -> None:
    with Lab(tmp_path, 2) as lab:
        first, second = lab.hosts
        for host, prefix in (first, "0.0.0.0/1"), (second, "10.32.0.0/12"):
            run(*host.inside, "ip", "route", "add", prefix, "via", ROUTER)
        of_first, of_second = Oracle(first, "10.64.0.1"), Oracle(second, "10.32.0.1", "10.47.0.1")
        lab.launch_all()
        address = second.allocate("c1").partition("/")[0]

        of_first.check({address: through(second)})
        of_second.check()
        assert foreign(first) == {}
        assert foreign(second) == {"10.32.0.0/12": "router"}
        assert warnings(first, "gets no routes") == ""
        assert "ringipam range use 10.32.0.0/12" in warnings(second, "gets no routes")


def test_no_container_gets_an_address_of_its_host_in_a_link_local_range(tmp_path: Path) -> None:
    with Lab(tmp_path, 1, "169.254.20.0/28") as lab:
        (host,) = lab.hosts
        run(*host.inside, "ip", "address", "add", "169.254.20.1/32", "dev", "br0")
        host.launch("--init", "alone")

        assert host.allocate("c1") == "169.254.20.2/28"


def test_leases_are_copied_over_a_path_that_loses_large_packets(tmp_path: Path) -> None:
    with Lab(tmp_path, 2) as lab:
        first, second = lab.hosts
        run(*entering(lab.switch), "ip", "link", "set", "p2", "mtu", "1300")
        first.launch("--init", "alone")
        for number in range(50):
            assert first.http("POST", "/v1/leases", json.dumps({"id": f"{number:064}"}))[0] == 201
        second.launch("--init", "observer", first.endpoint)
        until("there is a copy", lambda: first.view("status")["copies"]["hosts"] == ["h2"])

        first.stop()

        until("the copy has all", lambda: len(second.view("leases?cluster=true")["leases"]) == 50)


def log_in(host: Host, source: str, stack: ExitStack) -> subprocess.Popen[str]:
    """Open an SSH session from an address of the switch. It repeats what it is sent."""
    key = host.directory / "key"
    run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(key))
    options = (
        f"-oListenAddress={host.address} -oAuthorizedKeysFile={key}.pub -oStrictModes=no -oPidFile=none -oUsePAM=yes"
    )
    serve = f"mount -t tmpfs none /run && mkdir /run/sshd && exec /usr/sbin/sshd -D -f /dev/null -h {key} {options}"
    stack.callback(stack.enter_context(subprocess.Popen([*host.inside, "unshare", "-m", "sh", "-c", serve])).kill)
    until("sshd listens", lambda: ":22 " in run(*host.inside, "ss", "-ltn"))
    known = host.directory / "known"
    known.write_text(f"{host.address} {key.with_suffix('.pub').read_text()}")
    client = f"ssh -F none -oBatchMode=yes -oServerAliveInterval=5 -oUserKnownHostsFile={known} -i {key} -b {source}"
    command = [*entering(host.lab.switch), *client.split(), host.address, "cat"]
    session = stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True))
    stack.callback(session.kill)
    return session


@pytest.mark.skipif(not (shutil.which("ssh") and Path("/usr/sbin/sshd").exists()), reason="needs ssh and sshd")
def test_ssh_sessions_from_inside_the_ranges_go_on_among_many_other_connections(tmp_path: Path) -> None:
    with Lab(tmp_path, 3) as lab, ExitStack() as stack:
        first, second, third = lab.hosts
        operators, clients = ["10.35.1.1", "10.64.1.1"], [f"10.33.{number}.1" for number in range(20)]
        for address in (f"{ROUTER}/24", *operators, *clients):
            run(*entering(lab.switch), "ip", "address", "add", address, "dev", "br0")
        for host in lab.hosts:
            run(*host.inside, "ip", "route", "add", "default", "via", ROUTER)
        sessions = [log_in(host, source, stack) for host, source in zip((first, second), operators, strict=True)]
        stack.enter_context(inside(first.namespace, partial(create_server, (first.address, 80))))
        for client in clients:
            stack.enter_context(inside(lab.switch, partial(create_connection, (first.address, 80), 5, (client, 0))))

        def check(step: str) -> None:
            for session in sessions:
                assert session.stdout is not None
                print(step, file=session.stdin, flush=True)
                assert session.stdout.readline() == f"{step}\n"

        def ours(host: Host) -> str:
            return run(*host.inside, "ip", "route", "show", "proto", "201")

        check("before")
        lab.launch_all()
        check("launch")
        first.cli("prime")
        until("there are routes", lambda: "unreachable" in ours(first) and third.address in ours(first))
        check("prime")
        run(*RINGIPAM, "range", "add", "10.64.0.0/16", "--yes", "--socket", str(first.socket))
        first.cli("allocate", "c0", "--subnet", "10.64.0.0/24")
        until("there are routes to the new range", lambda: "10.64." in ours(second))
        check("range add")
        third.cli("leave", "--yes")
        until("the owners have changed", lambda: third.address not in ours(first) + ours(second), 40)
        check("leave")
        assert operators[1] in second.cli("status")
        assert second.cli("allocate", "c1", "--subnet", "10.64.1.0/30").strip() == "10.64.1.2/30"
