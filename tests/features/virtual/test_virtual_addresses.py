"""A virtual address is never up on two hosts, and soon up elsewhere when its host fails (docs/groups.md)."""

import json
import os
import pty
import signal
import subprocess
import time
from collections.abc import Iterator
from itertools import cycle
from pathlib import Path

import pytest
from clients import Clients
from daemons import stopped, until
from lab import RINGIPAM, Host, Lab, entering, run
from support.repeating import twice

from ringipam.features.virtual.collector import COLLECT_S
from ringipam.host.announcements import ANNOUNCED_S
from ringipam.kernel.addresses import add_address
from ringipam.kernel.links import add_veth, index_of, set_up
from ringipam.kernel.namespaces import add_namespace, inside, remove_namespace
from ringipam.kernel.neighbours import neighbours
from ringipam.kernel.netlink import Netlink
from ringipam.model.address import parse_address

pytestmark = [pytest.mark.long, pytest.mark.root]

WEB, FREE = "192.168.77.100", "192.168.77.101"
PLAN = f"""
[group.web]
addresses = ["{WEB}/24"]
failback = false
check = {{ command = "web", interval_s = 0.2, fall = 2 }}

[group.free]
addresses = ["{FREE}/24@br0"]
failback = false
mode = "available"
"""


QUIET = *("bridge", "link", "set", "dev", "quiet"), *("bcast_flood", "off", "mcast_flood", "off")


class Site:
    """Three hosts with two groups of addresses, and clients."""

    def __init__(self, lab: Lab) -> None:
        self.lab = lab
        for host in lab.hosts:
            (host.directory / "healthy").touch()
            (host.directory / "config").write_text(f'[commands]\nweb = "test -e {host.directory}/healthy"\n')
            self.launch(host, wait=False)
        for host in lab.hosts:
            until(f"{host.name} answers", host.answers, 60)
        lab.hosts[0].cli("prime")
        (lab.hosts[0].directory / "plan").write_text(PLAN)
        lab.hosts[0].cli("apply", str(lab.hosts[0].directory / "plan"), "--yes")
        self.clients = Clients(lab, WEB, FREE)

    def launch(self, host: Host, *, wait: bool = True) -> None:
        host.launch("--config", str(host.directory / "config"), *self.lab.peers_of(host), wait=wait)

    def host_of(self, address: str) -> Host:
        """Wait until an address is up, and return its host."""
        name = until(f"{address} is up", lambda: self.clients.host_of(address))
        return next(host for host in self.lab.hosts if host.name == name)

    def wait_until_it_leaves(self, host: Host) -> None:
        until(f"{WEB} is up on another host", lambda: self.clients.host_of(WEB) not in ("", host.name))


@pytest.fixture(scope="module")
def all_tests(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    with Lab(tmp_path_factory.mktemp("groups"), 3) as lab:
        site = Site(lab)
        with site.clients:
            yield site


@pytest.fixture
def site(all_tests: Site) -> Iterator[Site]:
    """Hosts that know each other. After each test, the address must not have been up twice."""
    until("all hosts are there", lambda: all(host.answers() and host.alive() == 2 for host in all_tests.lab.hosts))
    yield all_tests
    assert all_tests.clients.twice_s(WEB) == 0


def test_a_killed_daemon_cannot_keep_the_address(site: Site) -> None:
    host = site.host_of(WEB)

    host.stop(signal.SIGKILL)

    site.wait_until_it_leaves(host)
    site.launch(host, wait=False)


def test_a_stopped_daemon_cannot_keep_the_address(site: Site) -> None:
    host = site.host_of(WEB)
    assert host.daemon is not None

    with stopped(host.daemon):
        site.wait_until_it_leaves(host)


def test_a_partition_and_in_mode_available_a_merge(site: Site) -> None:
    web = site.host_of(WEB)
    site.lab.hosts[0].cli("move", "free", web.name)
    until("both groups are on one host", lambda: site.clients.host_of(FREE) == web.name)

    web.part()

    site.wait_until_it_leaves(web)
    until("each side has the other group", lambda: len(site.clients.hosts_with(FREE)) == 2)
    web.mend()
    until("one host is left", lambda: len(site.clients.hosts_with(FREE)) == 1)
    until("clients follow it", lambda: site.clients.host_of(FREE) in site.clients.hosts_with(FREE))


def test_a_host_whose_cable_is_cut_has_no_addresses(site: Site) -> None:
    host = site.host_of(WEB)

    host.cut()

    site.wait_until_it_leaves(host)
    host.mend()


def test_a_planned_move(site: Site) -> None:
    before = site.host_of(WEB)
    target = next(host for host in site.lab.hosts if host is not before)

    until("the other host can have it", lambda: not before.fails("move", "web", target.name)[0])

    until("it is on the chosen host", lambda: site.clients.host_of(WEB) == target.name)
    twice(before.cli, "move", "web")


def test_a_client_follows_although_its_switch_drops_packets_to_everyone(site: Site) -> None:
    """Only the first host has met the client. Nothing shows when it has told the others, so they take turns."""
    before = site.host_of(WEB)
    others = [host for host in site.lab.hosts if host is not before]
    macs = {json.loads(run(*host.inside, "ip", "-j", "link", "show", "br0"))[0]["address"] for host in others}
    turns = cycle(others)
    client = f"{site.lab.switch}-client"
    add_namespace(client)
    try:
        with inside(site.lab.switch, Netlink) as switch, inside(client, Netlink) as inner:
            add_veth(switch, "quiet", "eth0", client)
            set_up(switch, "quiet", "br0")
            set_up(inner, "eth0")
            add_address(inner, "eth0", "192.168.77.240/24")
            run(*entering(client), "ping", "-c1", "-W9", WEB)
            run(*entering(site.lab.switch), *QUIET)

            def follows_a_move() -> bool:
                before.cli("move", "web", next(turns).name, check=False)  # a host may be unable for a moment
                time.sleep(ANNOUNCED_S[-1])
                return neighbours(inner, index_of(inner, "eth0"))[parse_address(WEB)].hex(":") in macs

            until("the client follows", follows_a_move, COLLECT_S + 30)
    finally:
        remove_namespace(client)
        before.cli("move", "web")


def test_why_says_where_an_address_is_up_and_status_that_a_host_is_drained(site: Site) -> None:
    def place() -> str:
        return str(site.lab.hosts[0].json("why", WEB)["group"]["host"])

    first = until("it is up", place)
    host = next(one for one in site.lab.hosts if one.name == first)
    host.cli("drain")
    try:
        second = until("it has moved", lambda: (now := place()) != first and now)
        assert f"group    web is up on {second} since " in host.cli("why", WEB)
        assert "this host is drained, and takes no virtual addresses: `ringipam drain --off`" in host.cli("status")
        assert all("drained" not in str(one.view("status")) for one in site.lab.hosts if one is not host)
    finally:
        host.cli("drain", "--off")
    assert "drained" not in host.cli("status")
    assert host.json("why", FREE)["group"]["addresses"] == [f"{FREE}/24@br0"]
    assert "group" not in host.json("why", "192.168.77.99")


def test_a_drained_host_hands_over(site: Site) -> None:
    host = site.host_of(WEB)

    host.cli("drain")

    site.wait_until_it_leaves(host)
    host.cli("drain", "--off")


def test_a_host_that_fails_its_check_hands_over(site: Site) -> None:
    host = site.host_of(WEB)

    (host.directory / "healthy").unlink()

    site.wait_until_it_leaves(host)
    (host.directory / "healthy").touch()


def test_sighup_applies_a_changed_command(site: Site) -> None:
    host = site.host_of(WEB)
    assert host.daemon is not None
    config = host.directory / "config"
    before = config.read_text()

    config.write_text('[commands]\nweb = "false"\n')
    host.daemon.send_signal(signal.SIGHUP)

    site.wait_until_it_leaves(host)
    config.write_text(before)
    host.daemon.send_signal(signal.SIGHUP)


def test_a_renamed_group_stays_up(site: Site) -> None:
    host = site.host_of(WEB)
    plan = host.directory / "plan"

    for name in ("renamed", "web"):
        plan.write_text(PLAN.replace("group.web", f"group.{name}"))
        host.cli("apply", str(plan), "--yes")
        until("the new name is shown", lambda name=name: f"{name} " in host.cli("groups"))  # type: ignore[misc]
        until("it is up", lambda: site.clients.host_of(WEB))

    assert host.answers()


def test_the_groups_and_their_hosts_are_shown(site: Site) -> None:
    def expected() -> list[list[str]]:  # a group may still be moving after the test before
        web, free = site.host_of(WEB).name, site.host_of(FREE).name
        return [["free", f"{FREE}/24@br0", free], ["web", f"{WEB}/24", web], ["voters:", "h1,", "h2,", "h3"]]

    def shown() -> list[list[str]]:
        _, *groups, voters = site.lab.hosts[0].cli("groups").splitlines()
        return [*(line.split()[:3] for line in groups), voters.split()]

    until("the first host knows where they are", lambda: shown() == expected())


def test_on_a_terminal_apply_asks_before_it_takes_down_what_is_up_even_with_yes(site: Site) -> None:
    host = site.host_of(WEB)
    empty = host.directory / "empty"
    empty.write_text("")
    command = [*RINGIPAM, "apply", str(empty), "--yes", "--socket", str(host.socket)]
    ours, theirs = pty.openpty()
    os.write(ours, b"n\n")

    asked = subprocess.run(command, stdin=theirs, capture_output=True, text=True, check=False, timeout=30)

    os.close(ours)
    os.close(theirs)
    assert asked.returncode == 1
    assert f"web is up on {host.name}: clients lose {WEB}/24" in asked.stderr
    assert "nothing was done" in asked.stderr
    assert site.host_of(WEB)


def test_a_merged_plan_takes_nothing_down(site: Site) -> None:
    host = site.host_of(WEB)
    (host.directory / "more").write_text('[pool.more]\ncidr = "10.32.200.0/24"\n')

    said = host.cli("apply", str(host.directory / "more"), "--merge", "--yes")

    assert said.splitlines() == ["+ pool more: cidr: 10.32.200.0/24"]
    assert "[group.web]" in host.cli("export")


def test_an_address_that_no_host_can_have_takes_nothing_down_and_the_reasons_are_shown(site: Site) -> None:
    holder, lab = site.host_of(WEB), site.lab
    since_s = time.monotonic()
    changed = lab.hosts[0].directory / "changed"
    changed.write_text(PLAN.replace(f'["{WEB}/24"]', f'["{WEB}/24", "10.99.0.1/24@nowhere"]'))
    lab.hosts[0].cli("apply", str(changed), "--yes")
    shown = "there is no interface nowhere"

    until("the reason is shown for each host", lambda: lab.hosts[1].cli("groups").count(shown) == len(lab.hosts))
    assert "no host can have the whole group web" in lab.hosts[2].cli("status")
    time.sleep(6)  # by then, a host that could have all addresses would take the group

    assert site.host_of(WEB) == holder
    assert site.clients.silence_s(WEB, since_s) < 1
    lab.hosts[0].cli("apply", str(lab.hosts[0].directory / "plan"), "--yes")


@pytest.mark.parametrize(
    ("old", "new", "shown", "times"),
    [
        (f'{FREE}/24@br0"]', f'{FREE}/24@br0"]\ncheck = {{ http = "http://127.0.0.1:9/" }}', "cannot be reached", 3),
        (f'{WEB}/24"]', f'{WEB}/24"]\nhosts = ["egde"]', "no host has the tag egde", 1),
        (f"{WEB}/24", f"{WEB}/24@eth9", "there is no interface eth9", 3),
    ],
    ids=["check", "tag", "interface"],
)
def test_a_mistake_in_the_plan_takes_nothing_down(site: Site, old: str, new: str, shown: str, times: int) -> None:
    first, address = site.lab.hosts[0], old.partition("/")[0]
    holder, since_s = site.host_of(address), time.monotonic()
    (first.directory / "changed").write_text(PLAN.replace(old, new))

    first.cli("apply", str(first.directory / "changed"), "--yes")

    until("the reason is shown", lambda: first.cli("groups").count(shown) == times)
    time.sleep(6)  # by then, a host that could have the group would take it
    assert site.host_of(address) == holder
    assert site.clients.silence_s(address, since_s) < 2
    first.cli("apply", str(first.directory / "plan"), "--yes")


def test_apply_warns_before_it_removes_a_pool_that_is_in_use(alone: Host) -> None:
    pools = alone.directory / "pools"
    pools.write_text('[pool.used]\ncidr = "10.32.8.0/24"\n[pool.idle]\ncidr = "10.32.9.0/24"\n')
    alone.cli("apply", str(pools), "--merge", "--yes")
    alone.cli("allocate", "c1", "--pool", "used")

    status, said = alone.fails("apply", str(alone.directory / "plan"), "--yes")

    assert (status, said.count("warning")) == (0, 1)
    assert "the pool used loses 1 lease" in said


@pytest.fixture
def alone(tmp_path: Path) -> Iterator[Host]:
    """A lone host with one group."""
    with Lab(tmp_path, 1) as lab:
        (host,) = lab.hosts
        host.launch("--init", "alone")
        host.cli("prime")
        (host.directory / "plan").write_text(f'[group.web]\naddresses = ["{WEB}/24"]\n')
        host.cli("apply", str(host.directory / "plan"), "--yes")
        until("it is up", lambda: WEB in run(*host.inside, "ip", "addr"))
        yield host


def test_a_host_whose_own_address_is_set_again_goes_on_to_send_from_it(alone: Host) -> None:
    def source(*before: str) -> str:
        commands = "".join(f"{one}\n" for one in (*before, "route get 192.168.77.250"))
        (way,) = json.loads(run(*alone.inside, "ip", "-json", "-batch", "-", input_text=commands))
        return str(way["prefsrc"])

    own = f"{alone.address}/24 dev br0"
    assert alone.daemon is not None
    with stopped(alone.daemon):  # or it can mend this before the test has seen it
        at_first = source(f"addr del {own}", f"addr add {own}")

    assert at_first == WEB
    until("the host sends from its own address", lambda: source() == alone.address)
    assert WEB in run(*alone.inside, "ip", "addr")


def test_of_two_interfaces_in_one_network_a_running_one_is_used_and_kept(alone: Host) -> None:
    def device() -> str:
        shown = json.loads(run(*alone.inside, "ip", "-json", "addr", "show", "to", f"{WEB}/32") or "[]")
        return next((one["ifname"] for one in shown if one), "")

    def add(name: str, address: str) -> None:
        run(*alone.inside, "ip", "link", "add", name, "type", "veth", "peer", "name", f"{name}-end")
        run(*alone.inside, "ip", "addr", "add", address, "dev", name)
        for end in (name, f"{name}-end"):
            run(*alone.inside, "ip", "link", "set", end, "up")

    add("second", "192.168.77.201/24")
    run(*alone.inside, "ip", "link", "set", "br0", "down")
    until("it is up on the other interface", lambda: device() == "second")

    run(*alone.inside, "ip", "link", "set", "br0", "up")
    add("a-third", "192.168.77.202/24")
    for _ in range(20):
        assert device() == "second"
        time.sleep(0.1)
