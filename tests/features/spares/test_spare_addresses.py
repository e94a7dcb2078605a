"""Hosts keep spare addresses ready on their interfaces, whatever happens to them (docs/spares.md)."""

import re
import shutil
import signal
import socket
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from daemons import until, warnings
from lab import Host, Lab, copied_to, entering, fill, leases_of, run
from support.repeating import twice
from ways import foreign

from ringipam.features.virtual.host import LEFTOVER_S
from ringipam.kernel.addresses import FOREVER, SPARE, add_address, delete_address, present_addresses, put_address
from ringipam.kernel.links import set_down, set_up
from ringipam.kernel.namespaces import inside
from ringipam.kernel.netlink import Netlink
from ringipam.model.address import address_text, parse_address

pytestmark = [pytest.mark.long, pytest.mark.root]

ROUTER = "192.168.77.250"
STRANGER = "192.168.77.130"
PLAN = f"""
[pool.public]
cidr = "192.168.77.128/26"
announce = ["arp"]
standby = 2
test = "{ROUTER}"
release_after_s = 1
"""
SERVICE = "import socket, sys; one = socket.create_server((sys.argv[1], 80)); print(flush=True); one.accept()"


class Site:
    """Four hosts with two spare addresses each, and a router that answers them."""

    def __init__(self, lab: Lab) -> None:
        self.lab = lab
        with inside(lab.switch, Netlink) as switch:
            add_address(switch, "br0", f"{ROUTER}/24")
            add_address(switch, "br0", f"{STRANGER}/24")
        for host in lab.hosts:  # without a router, a bridge of veths is no LAN
            run(*host.inside, "ip", "route", "add", "default", "via", ROUTER)
        lab.launch_all()
        lab.hosts[0].cli("prime")
        (lab.hosts[0].directory / "plan").write_text(PLAN)
        lab.hosts[0].cli("apply", str(lab.hosts[0].directory / "plan"), "--yes")

    def states(self, host: Host) -> dict[str, str]:
        """Return the state of each spare address, without those that are left alone."""
        return {one["address"]: one["state"] for one in shown(host) if one["state"] != "unmanaged"}

    def await_ready(self) -> None:
        for host in self.lab.hosts:
            try:
                until("two stand by", lambda host=host: self.ready(host) == 2, 60)  # type: ignore[misc]
            except AssertionError as error:
                raise AssertionError(f"{error}: {shown(host)}, {host.view('status')['warnings']}, {host.log}") from None
        self.check()

    def ready(self, host: Host) -> int:
        return Counter(self.states(host).values())["standby"]

    def check(self) -> None:
        """No address is on two hosts, and each host has exactly what it shows."""
        found = Counter(address for host in self.lab.hosts for address in on_interfaces(host))
        assert max(found.values()) == 1
        assert STRANGER not in found


def shown(host: Host) -> list[dict[str, str]]:
    found: list[dict[str, str]] = host.view("addresses")["addresses"]
    return found


def on_interfaces(host: Host) -> set[str]:
    with inside(host.namespace, Netlink) as netlink:
        return {address_text(one.interface.address) for one in present_addresses(netlink) if one.tag == SPARE}


def flush(host: Host) -> None:
    with inside(host.namespace, Netlink) as netlink:
        for one in present_addresses(netlink):
            if one.tag == SPARE:
                delete_address(netlink, *one.interface)


def launch_alone(lab: Lab, more_plan: str = "") -> Host:
    """Launch the only host of a lab with a small pool, beside a router."""
    (host,) = lab.hosts
    run(*entering(lab.switch), "ip", "address", "add", f"{ROUTER}/24", "dev", "br0")
    host.launch()
    (host.directory / "plan").write_text(PLAN.replace("/26", "/29") + more_plan)
    host.cli("apply", str(host.directory / "plan"), "--yes")
    return host


@pytest.fixture(scope="module")
def all_tests(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    with Lab(tmp_path_factory.mktemp("spares"), 4, "192.168.77.128/26") as lab:
        yield Site(lab)


@pytest.fixture
def site(all_tests: Site) -> Site:
    all_tests.await_ready()
    return all_tests


@pytest.mark.sample
def test_a_service_makes_an_address_active_and_another_one_replaces_it(site: Site) -> None:
    host = site.lab.hosts[0]
    address = min(site.states(host))

    with (
        subprocess.Popen(
            [*host.inside, sys.executable, "-c", SERVICE, address], stdout=subprocess.PIPE, text=True
        ) as service,
        ExitStack() as ending,
    ):
        ending.callback(service.kill)  # otherwise a failure would wait for it for ever
        assert service.stdout is not None
        service.stdout.readline()
        until("the address is active", lambda: site.states(host)[address] == "active")
        site.await_ready()
        (row,) = [line for line in host.cli("addresses").splitlines() if f"{address} " in line]
        assert "active" in row
        assert f"({service.pid})" in row

        assert {"reserved", "standby"} <= set(re.findall(r"spare:public:\d+ \((\w+)\)", host.cli("why", address)))

        client = ["python3", "-c", f"import socket; socket.create_connection(('{address}', 80), 5)"]
        run(*site.lab.hosts[1].inside, *client)
    until("the surplus is given up", lambda: len(site.states(host)) == 2)


def test_a_raw_socket_makes_an_address_active(site: Site) -> None:
    host = site.lab.hosts[1]
    address = min(site.states(host))

    with inside(host.namespace, lambda: socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_GRE)) as tunnel:
        tunnel.bind((address, 0))
        until("the address is active", lambda: site.states(host)[address] == "active")
    until("the surplus is given up", lambda: len(site.states(host)) == 2 == site.ready(host), 60)


def test_status_does_not_warn_that_the_pool_lies_in_the_network_of_the_hosts(site: Site) -> None:
    host = site.lab.hosts[0]

    assert foreign(host) == {"192.168.77.128/26": "covered"}
    assert warnings(host, "gets no routes") == ""


def test_an_address_of_a_stranger_is_left_alone_and_shown(site: Site) -> None:
    hosts = site.lab.hosts
    conflicts = [one for host in hosts for one in host.view("conflicts")["conflicts"]]

    assert STRANGER not in [one["address"] for host in hosts for one in shown(host)]
    assert {one["first"] for one in conflicts} == {STRANGER}


def test_after_a_kill_a_flush_and_a_flapping_link_all_is_as_before(site: Site) -> None:
    host = site.lab.hosts[1]
    used = min(site.states(host))
    twice(host.cli, "use", used)
    site.await_ready()
    before = site.states(host)
    assert before[used] == "active"

    host.stop(signal.SIGKILL)
    assert on_interfaces(host) == before.keys(), "the services go on"
    host.launch(*site.lab.peers_of(host))
    until("nothing has changed", lambda: site.states(host) == before)

    flush(host)
    until("the addresses are back", lambda: on_interfaces(host) == before.keys())

    with inside(host.namespace, Netlink) as netlink:
        for _ in range(3):
            set_down(netlink, "br0")
            set_up(netlink, "br0")
    until("the addresses are still there", lambda: on_interfaces(host) == before.keys())
    assert site.states(host) == before
    site.check()

    host.stop(signal.SIGKILL)  # the host restarts
    flush(host)
    host.launch(*site.lab.peers_of(host))
    until("they are configured again", lambda: on_interfaces(host) == before.keys())
    assert site.states(host) == before
    twice(host.cli, "use", used, "--off")


def test_an_address_that_gets_no_answer_is_not_ready_and_the_reason_is_shown(site: Site) -> None:
    host = site.lab.hosts[2]
    with inside(site.lab.switch, Netlink) as switch:
        run("nsenter", f"--net=/run/netns/{site.lab.switch}", "ip", "address", "del", f"{ROUTER}/24", "dev", "br0")
        try:
            host.cli("use", min(site.states(host)))
            until("the reason is shown", lambda: any(ROUTER in one["problem"] for one in shown(host)))
            assert site.ready(host) == 1
        finally:
            add_address(switch, "br0", f"{ROUTER}/24")


def test_a_device_that_missed_the_first_search_keeps_its_address(site: Site) -> None:
    """So it is if the cable is out, or the switch does not forward yet."""
    host, switch = site.lab.hosts[3], entering(site.lab.switch)
    device = site.lab.hosts[0].start_container(bridge="br0")
    run(*switch, "ip", "address", "del", f"{ROUTER}/24", "dev", "br0")
    try:
        host.cli("use", min(site.states(host)))
        address = until("a test fails", lambda: next((one["address"] for one in shown(host) if one["problem"]), ""))
        run(*entering(device), "ip", "address", "add", f"{address}/24", "dev", "eth0")
    finally:
        run(*switch, "ip", "address", "add", f"{ROUTER}/24", "dev", "br0")

    until("it is decided", lambda: site.states(host).get(address) != "reserved")
    assert address not in site.states(host)
    assert "is up here" not in host.cli("status", check=False), "it must not be defended against its owner"


def test_an_address_that_a_service_uses_without_a_lease_is_the_hosts_own(tmp_path: Path) -> None:
    with Lab(tmp_path, 1, "192.168.77.128/29") as lab, ExitStack() as ending:
        host = launch_alone(lab)
        address = min(until("one stands by", lambda: [at["address"] for at in shown(host) if at["state"] == "standby"]))
        command = [*host.inside, sys.executable, "-c", SERVICE, address]
        service = ending.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE))
        ending.callback(service.kill)
        assert service.stdout is not None
        service.stdout.readline()
        host.stop()
        shutil.rmtree(host.data)
        host.launch()

        assert fill(host)
        assert address not in {lease["address"] for lease in leases_of(host)}

        host.cli("claim", "web", f"{address}/24")
        assert address in on_interfaces(host)


def test_an_address_does_not_come_back_while_the_cable_is_out(tmp_path: Path) -> None:
    """The disk may be old, and the next holder of the address could not answer."""
    with Lab(tmp_path, 1, "192.168.77.128/29") as lab:
        host = launch_alone(lab)
        address = min(until("one stands by", lambda: [at["address"] for at in shown(host) if at["state"] == "standby"]))
        host.stop()
        run(*host.inside, "ip", "address", "flush", "to", f"{address}/32")
        run(*entering(lab.switch), "ip", "link", "set", "group", "default", "down")

        host.launch()

        until("it says why", lambda: any("no carrier" in one["problem"] for one in shown(host)))
        assert address not in on_interfaces(host)
        run(*entering(lab.switch), "ip", "link", "set", "group", "default", "up")
        until("it is back", lambda: address in on_interfaces(host))


def test_no_address_comes_up_on_a_bridge_whose_card_is_down(tmp_path: Path) -> None:
    with Lab(tmp_path, 1, "192.168.77.128/29") as lab:
        (host,) = lab.hosts
        commands = "link add br1 up type bridge\nlink add card link br0 type macvlan\nlink set card master br1\n"
        commands += f"address flush to {host.address}/32\naddress add {host.address}/24 dev br1\n"
        run(*host.inside, "ip", "-batch", "-", input_text=commands)
        host.start_container(bridge="br1")

        launch_alone(lab)

        until("it says why", lambda: any("no carrier" in one["problem"] for one in shown(host)))
        assert not on_interfaces(host)


def test_a_claimed_address_stays_on_its_interface_after_a_lost_disk(tmp_path: Path) -> None:
    claimed, leftover = "192.168.77.131", "192.168.77.132"
    with Lab(tmp_path, 2, "192.168.77.128/29") as lab:
        first, host = lab.hosts
        lab.launch_all()
        host.cli("claim", "web", f"{claimed}/24")
        until("it has a whole replica", lambda: host.view("status")["copies"]["hosts"])
        until("the claim is copied", lambda: copied_to(first).get("web") == claimed)
        host.stop()
        shutil.rmtree(host.data)
        with inside(host.namespace, Netlink) as netlink:
            for address in claimed, leftover:
                put_address(netlink, 1, parse_address(address), 32, FOREVER, tag=SPARE)

        host.launch("--init", "observer", first.address)

        until("the other one is removed", lambda: leftover not in on_interfaces(host), 30)
        assert on_interfaces(host) == {claimed}


def test_a_host_that_only_votes_now_says_that_it_cannot_remove_its_spare_addresses(tmp_path: Path) -> None:
    """Without that, `leave` would wait for them, and nobody would know why."""
    with Lab(tmp_path, 1, "192.168.77.128/29") as lab:
        host = launch_alone(lab)
        until("one stands by", lambda: [one for one in shown(host) if one["state"] == "standby"])
        host.stop()

        host.launch("--voter")

        until("it says so", lambda: "cannot remove its spare addresses" in warnings(host))
        assert on_interfaces(host)


def test_a_trial_on_the_same_host_leaves_spare_and_virtual_addresses_alone(tmp_path: Path) -> None:
    virtual = "192.168.77.100"
    with Lab(tmp_path, 1, "192.168.77.128/29") as lab:
        host = launch_alone(lab, f'[group.web]\naddresses = ["{virtual}/24"]')
        until("two stand by", lambda: [one["state"] for one in shown(host)].count("standby") == 2, 60)
        until("the group is up", lambda: virtual in run(*host.inside, "ip", "address"), 60)
        spares = on_interfaces(host)
        trial = Host(lab, 2, host.namespace, tmp_path)

        with subprocess.Popen([*host.inside, "ip", "monitor", "address"], stdout=subprocess.PIPE, text=True) as monitor:
            try:
                trial.launch("--listen", "127.0.0.1:7000")
                (trial.directory / "plan").write_text('[group.own]\naddresses = ["192.168.77.101/24"]')
                trial.cli("apply", str(trial.directory / "plan"), "--yes")
                until("its group is up", lambda: "192.168.77.101" in run(*host.inside, "ip", "address"), 60)
                time.sleep(LEFTOVER_S + 1)
                assert trial.stop() == 0
            finally:
                monitor.kill()
            deleted = [line for line in monitor.communicate()[0].splitlines() if line.startswith("Deleted")]

        assert [line for line in deleted if "192.168.77.101" not in line] == []
        assert on_interfaces(host) == spares


def test_addresses_without_a_lease_are_removed_once_the_other_daemon_has_ended(tmp_path: Path) -> None:
    with Lab(tmp_path, 1, "192.168.77.128/29") as lab:
        host = launch_alone(lab)
        until("two stand by", lambda: [one["state"] for one in shown(host)].count("standby") == 2, 60)
        trial = Host(lab, 2, host.namespace, tmp_path)
        trial.launch("--listen", "127.0.0.1:7000")

        host.stop()

        until("the trial takes them for leftovers", lambda: not on_interfaces(host), 60)
        assert trial.stop() == 0


def test_a_service_keeps_its_lease_while_its_address_has_to_stay_down(tmp_path: Path) -> None:
    with Lab(tmp_path, 2, "192.168.77.128/26") as lab:
        site, (host, other) = Site(lab), lab.hosts
        site.await_ready()
        address = max(site.states(host))
        with inside(host.namespace, lambda: socket.create_server((address, 80))):
            until("the address is active", lambda: site.states(host)[address] == "active")
            other.stop()
            host.stop()
            flush(host)

            host.launch("--on-restart", "verify")
            until("the address is listed", lambda: site.states(host).get(address) == "active")
            time.sleep(3)

            assert site.states(host).get(address) == "active"
            assert address not in on_interfaces(host)
            other.launch()
            until("it is back", lambda: address in on_interfaces(host), 60)
