"""On real networks, an address that another device uses gets no new holder (docs/operations/other-devices.md)."""

import json
import socket
import sys
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
from daemons import ask, stopped, until, warnings
from lab import RINGIPAM, Host, Lab, entering, run
from support.repeating import twice

from ringipam.host.announcements import SEARCHES
from ringipam.kernel.namespaces import inside

pytestmark = [pytest.mark.long, pytest.mark.root]

RANGE = "10.99.0.0/22"
FIRST, COUNT = 10, 100
"""The devices have 10.99.0.10 to 10.99.0.109."""
STRANGERS = {f"10.99.0.{number}" for number in range(FIRST, FIRST + COUNT)}


@pytest.fixture(scope="module")
def lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    """Three hosts in the network whose addresses they issue, with 100 other devices."""
    with Lab(tmp_path_factory.mktemp("strangers"), 3, RANGE) as lab:
        for host in lab.hosts:
            run(*host.inside, "ip", "address", "add", f"10.99.0.{host.number}/22", "dev", "br0")
        commands = "".join(f"address add {address}/22 dev br0\n" for address in sorted(STRANGERS))
        run(*entering(lab.switch), "ip", "-batch", "-", input_text=commands)
        lab.launch_all()
        lab.hosts[0].cli("prime")
        until("the hosts know each other", lambda: all(host.alive() == 2 for host in lab.hosts))
        yield lab


def test_200_allocations_at_once_avoid_100_strangers_and_the_hosts(lab: Lab) -> None:
    with ThreadPoolExecutor(50) as threads:
        asked = [threads.submit(lab.hosts[number % 3].allocate, f"c{number}") for number in range(200)]
        found = [one.result().partition("/")[0] for one in asked]

    assert len(set(found)) == 200
    assert not STRANGERS.intersection(found)
    assert not {f"10.99.0.{host.number}" for host in lab.hosts}.intersection(found)


@pytest.mark.parametrize("kind", ["user", "machine", "block"])
def test_no_other_holder_gets_one_either(lab: Lab, kind: str) -> None:
    host = lab.hosts[0]
    if kind == "machine":
        run(*RINGIPAM, "machine", "add", "m1", "--mac", "02:00:5e:10:00:01", "--socket", str(host.socket))
    options = {"user": ("--user", "ann"), "machine": ("--machine", "m1"), "block": ("network", "--block", "28")}[kind]
    given = host.cli("allocate", *options).split("/")[0]

    first, count = given.rpartition("."), 16 if kind == "block" else 1
    assert not STRANGERS & {f"{first[0]}.{int(first[2]) + more}" for more in range(count)}


def cni(host: Host, container: str, *ips: str, **main: object) -> tuple[int, Any]:
    """Ask for a new container's address as the CNI program does."""
    variables = {"COMMAND": "ADD", "CONTAINERID": container, "NETNS": "/nowhere/ns", "IFNAME": "eth0", "ARGS": ""}
    network = {"cniVersion": "1.0.0", "name": "net", "type": "bridge", "ipam": {"type": "ringipam", "subnet": RANGE}}
    wish = {"args": {"cni": {"ips": ips}}} if ips else {}
    environment = "".join(f"CNI_{name}={value}\0" for name, value in variables.items())
    status, answer = host.http("POST", "/v1/cni", f"{environment}\0{json.dumps(network | wish | main)}")
    return status, json.loads(answer)


def test_a_container_of_cni_gets_none_even_if_it_asks_for_it(lab: Lab) -> None:
    status, found = cni(lab.hosts[0], "pod")
    assert status == 200
    assert found["ips"][0]["address"].split("/")[0] not in STRANGERS

    status, refused = cni(lab.hosts[0], "fixed", "10.99.0.33")
    assert status != 200
    assert "10.99.0.33 is used by" in refused["msg"]


def test_a_gateway_on_the_host_gets_none_either(lab: Lab) -> None:
    status, found = cni(lab.hosts[1], "behind", isGateway=True)

    assert status == 200
    assert found["ips"][0]["gateway"] not in STRANGERS


def test_a_gateway_that_is_back_on_the_host_for_another_holder_is_not_taken_again(lab: Lab) -> None:
    """With `ptp`, the gateway goes with the last container. A floating address moves on, and the gateway would stay."""
    host, gateway = lab.hosts[1], "10.99.3.250"
    main = {"type": "ptp", "ipam": {"type": "ringipam", "subnet": RANGE, "gateway": gateway}}
    assert cni(host, "ended", **main)[0] == 200
    host.cli("release", f"gateway:{RANGE}", gateway)
    host.cli("claim", "user:bob", f"{gateway}/22")
    run(*host.inside, "ip", "address", "add", f"{gateway}/32", "dev", "lo")

    status, refused = cni(host, "next", **main)

    assert status != 200
    assert f"{gateway} cannot be the gateway: user:bob" in refused["msg"]


def test_a_container_of_docker_gets_none_even_if_it_asks_for_it(lab: Lab) -> None:
    host = lab.hosts[1]
    plugin = host.directory / "docker"
    host.stop()
    host.launch(*lab.peers_of(host), "--docker-plugin", str(plugin))

    def docker(call: str, **body: object) -> Any:
        status, answer = ask(plugin, "POST", f"/IpamDriver.{call}", json.dumps(body))
        assert status == 200
        return json.loads(answer)

    pool = docker("RequestPool", AddressSpace="local", Pool=RANGE, SubPool="", Options=None, V6=False)["PoolID"]
    options = {"com.docker.network.endpoint.macaddress": "02:42:00:00:00:01"}
    found = docker("RequestAddress", PoolID=pool, Address="", Options=options)
    assert found["Address"].split("/")[0] not in STRANGERS
    refused = docker("RequestAddress", PoolID=pool, Address="10.99.0.44", Options=options)
    assert "10.99.0.44 is used by" in refused["Err"]


@pytest.mark.feature("importing")
def test_an_import_leaves_no_user_without_a_lease_because_a_host_has_the_address(lab: Lab) -> None:
    """The user could move it to another machine, and somebody else would get it."""
    host, row = lab.hosts[0], "user:bob,10.99.0.3,22,user,old,{}"
    (file := host.directory / "leases.csv").write_text(f"id,address,prefix_len,class,host,labels\n{row}\n")
    until("h1 knows the address of h3", lambda: "10.99.0.3" in host.view("import/obstacles")["own"])

    shown = host.cli("import", str(file), "--yes", check=False)

    assert "used by h3, as its own address: if that is user:bob, import the file there" in shown
    assert "left out: 1" in shown
    assert lab.hosts[2].cli("import", str(file), "--yes").endswith("imported\n")


@pytest.mark.feature("virtual")
def test_a_virtual_address_of_a_stranger_does_not_come_up_and_the_reason_is_shown(lab: Lab) -> None:
    host, taken = lab.hosts[0], "10.99.0.50"
    (host.directory / "plan").write_text(f'[group.web]\naddresses = ["{taken}/22"]\n')

    status, refused = host.fails("apply", str(host.directory / "plan"), "--yes")

    assert status
    assert f"{taken} is used by" in refused
    assert not any(has(one, taken) for one in lab.hosts)


def has(host: Host, address: str) -> bool:
    return f" {address}/" in run(*host.inside, "ip", "-o", "address")


def bring_up(host: Host, card: str) -> None:
    """Set a card up, and wait for its carrier. The kernel may take a second to report that."""
    run(*host.inside, "ip", "link", "set", card, "up")
    until(f"{card} runs", lambda: "state UP" in run(*host.inside, "ip", "link", "show", card))


def test_conflicts_names_the_card_and_the_interface_and_an_operator_can_accept_the_answer(lab: Lab) -> None:
    host = lab.hosts[0]
    shown = [one for one in host.view("conflicts")["conflicts"] if one["first"] in STRANGERS]
    card = json.loads(run(*entering(lab.switch), "ip", "-j", "link", "show", "br0"))[0]["address"]
    assert shown
    assert all(one["used_by"] == f"{card} on br0" for one in shown)

    accepted = shown[0]["first"]
    twice(host.cli, "conflicts", "resolve", accepted, "--yes", "--if-needed")
    assert accepted not in host.in_doubt()


def test_what_runs_already_can_be_claimed_and_the_answer_is_shown(lab: Lab) -> None:
    host = lab.hosts[1]

    lease = host.json("claim", "printer", "10.99.0.77/22")

    assert lease["labels"]["used by MAC"].endswith(" on br0")


def test_a_holder_keeps_its_address_over_a_restart_although_it_answers(lab: Lab) -> None:
    host = lab.hosts[2]
    address = host.allocate("runs")
    container = host.start_container(address, bridge="br0")
    host.stop()
    host.launch(*lab.peers_of(host))

    assert host.allocate("runs") == address
    assert container


@contextmanager
def awaiting_search(host: Host) -> Iterator[None]:
    """At the end of the block, wait until the daemon has sent the last probe of a search on br0."""
    with inside(host.namespace, lambda: socket.socket(socket.AF_PACKET, socket.SOCK_RAW)) as tap:
        tap.bind(("br0", socket.ETH_P_ALL))
        yield
        end_s = time.monotonic() + 30
        probes = Counter[bytes]()
        while SEARCHES not in probes.values():
            tap.settimeout(max(0.0, end_s - time.monotonic()))
            frame = tap.recv(100)
            protocol, sender, target = frame[12:14], frame[28:32], frame[38:42]
            if protocol == socket.ETHERTYPE_ARP.to_bytes(2) and not any(sender):
                probes[target] += 1


def look_for_loops(lab: Lab) -> None:
    """A port that comes up now listens for 3 s, learns for 3 s, and then forwards. Usually that takes 30 s."""
    run(*entering(lab.switch), "ip", "link", "set", "br0", "type", "bridge", "forward_delay", "300", "stp_state", "1")


def test_a_switch_that_looks_for_loops_before_it_forwards_hides_no_stranger(tmp_path: Path) -> None:
    taken = {f"10.99.0.{number}" for number in range(1, 21)}
    with Lab(tmp_path, 2, RANGE) as lab:
        host = lab.hosts[0]
        for each in lab.hosts:
            run(*each.inside, "ip", "address", "add", f"10.99.0.{100 + each.number}/22", "dev", "br0")
        commands = "".join(f"address add {address}/22 dev br0\n" for address in sorted(taken))
        run(*entering(lab.switch), "ip", "-batch", "-", input_text=commands)
        lab.launch_all()
        host.cli("prime")
        until("the hosts know each other", lambda: all(each.alive() == 1 for each in lab.hosts))
        host.stop()
        run(*entering(lab.switch), "ip", "link", "set", "p1", "down")
        until("the link is down", lambda: "state DOWN" in run(*host.inside, "ip", "link", "show", "br0"))
        host.launch(*lab.peers_of(host))
        look_for_loops(lab)
        with awaiting_search(host):
            host.mend()

        assert host.allocate("c1").partition("/")[0] not in taken


@pytest.mark.feature("virtual")
def test_a_group_does_not_take_the_address_of_a_device_in_a_network_where_no_host_has_one(lab: Lab) -> None:
    host = lab.hosts[0]
    run(*entering(lab.switch), "ip", "address", "add", "203.0.113.5/24", "dev", "br0")
    groups = (f'[group.g{last}]\naddresses = ["203.0.113.{last}/24@br0"]\n' for last in (5, 6))
    (host.directory / "plan").write_text("".join(groups))

    host.cli("apply", str(host.directory / "plan"), "--yes")

    until("the free one is up", lambda: any(has(one, "203.0.113.6") for one in lab.hosts))
    until("the reason is shown", lambda: "203.0.113.5 is used by" in host.cli("groups"))
    assert not any(has(one, "203.0.113.5") for one in lab.hosts)


def test_a_host_with_an_address_from_dhcpv6_searches_its_network(tmp_path: Path) -> None:
    """Such an address is a /128. Only a route, from the router's advertisement, says how large the network is."""
    with Lab(tmp_path, 1, "fd77::100/120") as lab:
        (host,) = lab.hosts
        run(*entering(lab.switch), "ip", "address", "add", "fd77::101/64", "dev", "br0", "nodad")
        run(*host.inside, "ip", "address", "add", "fd77::1/128", "dev", "br0", "nodad")
        run(*host.inside, "ip", "route", "add", "fd77::/64", "dev", "br0", "proto", "ra")
        run(*host.inside, "ip", "route", "add", "default", "via", "fd77::fe")
        host.launch()

        assert host.allocate("c1") == "fd77::102/120"


@pytest.mark.parametrize("device_on", ["br0", "eth1"])
@pytest.mark.parametrize("length", [24, 16])
def test_each_interface_in_the_network_of_an_address_is_searched(tmp_path: Path, length: int, device_on: str) -> None:
    with Lab(tmp_path, 1, "10.99.0.0/25") as lab:
        (host,) = lab.hosts
        run(*entering(lab.switch), "ip", "link", "add", "eth1", "type", "veth", "peer", "eth1", "netns", host.namespace)
        run(*entering(lab.switch), "ip", "link", "set", "eth1", "up")
        run(*entering(lab.switch), "sysctl", "net.ipv4.conf.all.arp_ignore=1")  # it answers on one interface only
        run(*entering(lab.switch), "ip", "address", "add", "10.99.0.1/24", "dev", device_on)
        bring_up(host, "eth1")
        run(*host.inside, "ip", "address", "add", "10.99.0.201/24", "dev", "br0")
        run(*host.inside, "ip", "address", "add", f"10.99.0.202/{length}", "dev", "eth1")
        run(*host.inside, "ip", "route", "add", "default", "via", "192.168.77.250")
        host.launch()

        assert host.allocate("c1") == "10.99.0.2/25"


def test_the_containers_on_a_bridge_do_not_show_that_the_switch_forwards(tmp_path: Path) -> None:
    """Nor does a search count if the switch begins to forward between its last probe and its end."""
    with Lab(tmp_path, 1, "10.99.0.0/25") as lab:
        (host,) = lab.hosts
        switch = entering(lab.switch)
        card = "link set eth0 nomaster\nlink add card link eth0 type macvlan mode passthru\nlink set card master br0 up"
        run(*host.inside, "ip", "-batch", "-", input_text=f"{card}\naddress add 10.99.0.201/24 dev br0\n")
        run(*switch, "ip", "link", "set", "br0", "address", "02:00:5e:10:00:01")  # not that of the switch's port
        run(*switch, "ip", "address", "add", "10.99.0.1/24", "dev", "br0")
        run(*switch, "ip", "address", "add", "192.168.77.250/24", "dev", "br0")  # a ping to it does not give away .1
        host.start_container("10.99.0.202/24", bridge="br0")
        for neighbour in ("10.99.0.1", "10.99.0.202"):
            run(*host.inside, "ping", "-c", "1", neighbour)
        run(*switch, "ip", "link", "set", "p1", "down")
        until("the card is down", lambda: "state LOWERLAYERDOWN" in run(*host.inside, "ip", "link", "show", "card"))
        look_for_loops(lab)
        host.launch("--init", "alone")
        host.cli("prime")
        with awaiting_search(host):
            host.mend()
        with stopped(host.daemon):
            ping = *host.inside, "ping", "-c1", "-W1", "192.168.77.250"
            until("the switch forwards", lambda: "1 received" in run(*ping, check=False), 30)

        assert host.allocate("c1") == "10.99.0.2/25"


@pytest.mark.feature("virtual")
@pytest.mark.parametrize("managed", ["10.99.0.0/24", "10.32.0.0/24"])
def test_only_a_host_that_can_search_for_a_new_virtual_address_begins_to_use_it(tmp_path: Path, managed: str) -> None:
    with Lab(tmp_path, 2, managed) as lab:
        far, near = lab.hosts
        run(*entering(lab.switch), "ip", "address", "add", "10.99.0.50/24", "dev", "br0")
        run(*near.inside, "ip", "address", "add", "10.99.0.202/24", "dev", "br0")
        lab.launch_all()
        far.cli("prime")
        plan, text = tmp_path / "plan", '[group.web]\nprefer = "h1"\naddresses = ["192.168.77.100/24", {}]\n'
        plan.write_text(text.format(""))
        far.cli("apply", str(plan), "--yes")
        until("the group is up", lambda: has(far, "192.168.77.100"), 40)

        plan.write_text(text.format('"10.99.0.50/24", "10.99.0.51/24"'))
        far.cli("apply", str(plan), "--yes")

        until("the free address is up", lambda: has(near, "10.99.0.51"), 40)
        assert not has(near, "10.99.0.50")


@pytest.mark.feature("virtual")
@pytest.mark.parametrize("name", ["br0", "enp0s3"])
def test_virtual_addresses_are_searched_for_on_each_interface_that_is_named(tmp_path: Path, name: str) -> None:
    """Hosts have other names for their cards, so each group can be up on some of them only."""
    with Lab(tmp_path, 1, "10.99.0.0/24") as lab:
        (host,) = lab.hosts
        run(*host.inside, "ip", "link", "property", "add", "dev", "br0", "altname", "enp0s3")
        run(*entering(lab.switch), "ip", "address", "add", "10.99.0.50/24", "dev", "br0")
        run(*host.inside, "ip", "route", "add", "default", "via", "192.168.77.250")  # so its bridge leads out
        host.launch("--init", "alone")
        host.cli("prime")
        (plan := tmp_path / "plan").write_text(
            f'[group.db]\naddresses = ["10.99.0.50/24@{name}", "10.99.0.51/24@{name}"]\n'
            '[group.web]\naddresses = ["10.99.0.60/24@ens3"]\n'
        )
        host.cli("apply", str(plan), "--yes")

        until("the free address is up", lambda: has(host, "10.99.0.51"), 40)
        assert not has(host, "10.99.0.50")


def test_a_host_with_many_containers_goes_on_searching(tmp_path: Path) -> None:
    """With `ptp`, the port of each container has the gateway. A search on all would silence the daemon for too long."""
    with Lab(tmp_path, 1, "10.99.0.0/23") as lab:
        (host,) = lab.hosts
        run(*entering(lab.switch), "ip", "address", "add", "10.99.0.99/24", "dev", "br0")
        run(*host.inside, "ip", "address", "add", "10.99.0.201/24", "dev", "br0")
        run(*host.inside, "ip", "route", "add", "default", "via", "192.168.77.250")  # so its bridge leads out
        host.launch("--init", "alone")
        host.cli("prime")
        for number in range(20):
            host.start_container()
            run(*host.inside, "ip", "address", "add", "10.99.1.1/32", "dev", f"veth{number}")
        time.sleep(3)  # by then, the daemon has noticed

        status, refused = cni(host, "fixed", "10.99.0.99", ipam={"type": "ringipam", "subnet": "10.99.0.0/24"})

        assert (status, "10.99.0.99 is used by" in refused["msg"]) == (400, True), refused


@pytest.mark.feature("virtual")
def test_a_device_can_answer_for_all_of_a_small_network_of_virtual_addresses(tmp_path: Path) -> None:
    """keepalived takes an address without a length for a /32. A firewall often has all addresses of a /29."""
    with Lab(tmp_path, 1) as lab:
        (host,) = lab.hosts
        commands = "".join(f"address add 10.99.0.{last}/24 dev br0\n" for last in (*range(1, 7), 50))
        run(*entering(lab.switch), "ip", "-batch", "-", input_text=commands)
        run(*host.inside, "ip", "route", "add", "default", "via", "192.168.77.250")  # so its bridge leads out
        host.launch("--init", "alone")
        host.cli("prime")
        (plan := tmp_path / "plan").write_text(
            '[group.db]\naddresses = ["10.99.0.50/32@br0", "10.99.0.51/32@br0"]\n'
            '[group.web]\naddresses = ["10.99.0.4/29@br0"]\n'
        )
        host.cli("apply", str(plan), "--yes")

        until("the free address is up", lambda: host.answers() and has(host, "10.99.0.51"), 40)
        assert not has(host, "10.99.0.50")
        until("the reason is shown", lambda: "10.99.0.4 is used by" in host.cli("groups"))
        assert not has(host, "10.99.0.4")


@pytest.mark.feature("virtual")
def test_a_new_virtual_address_does_not_begin_on_a_bridge_whose_card_is_down(tmp_path: Path) -> None:
    """The bridge runs for its container, but no device can answer. Another host would take the address over."""
    with Lab(tmp_path, 2, "10.99.0.0/24") as lab:
        cut, near = lab.hosts
        for net in ("10.99.0", "10.99.1"):
            run(*entering(lab.switch), "ip", "address", "add", f"{net}.50/24", "dev", "br0")
            run(*near.inside, "ip", "address", "add", f"{net}.202/24", "dev", "br0")
        commands = "link add br1 up type bridge\nlink add card link br0 type macvlan\nlink set card master br1\n"
        commands += "link add above link br1 up type macvlan\naddress add 10.99.1.201/24 dev above\n"  # like a VLAN
        run(*cut.inside, "ip", "-batch", "-", input_text=f"{commands}address add 10.99.0.201/24 dev br1\n")
        cut.start_container(bridge="br1")
        lab.launch_all()
        cut.cli("prime")
        (plan := tmp_path / "plan").write_text(
            '[group.web]\nprefer = "h1"\naddresses = ["10.99.0.50/24", "10.99.0.51/24"]\n'
            '[group.db]\nprefer = "h1"\naddresses = ["10.99.1.50/24", "10.99.1.51/24"]\n'
        )
        cut.cli("apply", str(plan), "--yes")

        free, taken = ("10.99.0.51", "10.99.1.51"), ("10.99.0.50", "10.99.1.50")
        until("the free addresses are up", lambda: all(has(cut, one) or has(near, one) for one in free), 40)
        assert not any(has(host, one) for host in lab.hosts for one in taken)


@pytest.mark.feature("virtual")
def test_a_group_that_waits_for_its_interface_is_searched_for_there(lab: Lab) -> None:
    """The second change of the interface comes while the search pauses after the first."""
    host = lab.hosts[0]
    commands = f"link add late up type veth peer late netns {host.namespace}\naddress add 198.51.100.5/24 dev late\n"
    run(*entering(lab.switch), "ip", "-batch", "-", input_text=commands)
    (host.directory / "plan").write_text('[group.late]\nmode = "available"\naddresses = ["198.51.100.5/24"]\n')
    host.cli("apply", str(host.directory / "plan"), "--yes")
    until("no host can have it", lambda: len(host.view("groups")["groups"][0]["problems"]) == len(lab.hosts))
    time.sleep(2)  # the addresses of former groups are gone, so nothing else wakes the search

    run(*host.inside, "ip", "link", "set", "late", "up")
    time.sleep(0.1)
    run(*host.inside, "ip", "address", "add", "198.51.100.1/24", "dev", "late")

    until("it is searched for", lambda: has(host, "198.51.100.5") or "is used by" in str(host.view("groups")))
    assert not has(host, "198.51.100.5")


def test_strangers_are_searched_for_on_the_parent_of_a_macvlan_that_has_no_address(lab: Lab) -> None:
    host, subnet = lab.hosts[0], "203.0.113.0/28"
    commands = f"link add wire up type veth peer wire netns {host.namespace}\naddress add 203.0.113.2/28 dev wire\n"
    run(*entering(lab.switch), "ip", "-batch", "-", input_text=commands)
    bring_up(host, "wire")
    run(*RINGIPAM, "range", "add", subnet, "--yes", "--socket", str(host.socket))

    _, refused = cni(
        host, "wired", "203.0.113.2", type="macvlan", master="wire", ipam={"type": "ringipam", "subnet": subnet}
    )

    assert "203.0.113.2 is used by" in refused["msg"]
    run(*host.inside, "sh", "-c", "echo 1 > /proc/sys/net/ipv6/conf/wire/disable_ipv6")
    run(*RINGIPAM, "range", "add", "fd00:99::/64", "--yes", "--socket", str(host.socket))
    cni(host, "deaf", type="macvlan", master="wire", ipam={"type": "ringipam", "subnet": "fd00:99::/64"})
    assert "IPv6 is switched off on wire" in warnings(host)


PROGRAM = """
import sys, ringipam, trio

async def main():
    async with ringipam.open_node(ringipam.Config("10.99.0.0/24", data_dir=sys.argv[1], listen="127.0.0.1:0")) as node:
        print((await node.allocate("c1", timeout=45)).address)
        sys.exit(0)  # it must not become part of an exception group

trio.run(main)
"""


def test_a_node_of_the_library_spares_its_host_its_router_and_a_device(tmp_path: Path) -> None:
    with Lab(tmp_path, 1) as lab:
        commands = "address add 10.99.0.1/24 dev br0\nroute add 198.51.100.0/24 via 10.99.0.2\n"
        run(*lab.hosts[0].inside, "ip", "-batch", "-", input_text=commands)
        run(*entering(lab.switch), "ip", "address", "add", "10.99.0.3/24", "dev", "br0")

        assert run(*lab.hosts[0].inside, sys.executable, "-c", PROGRAM, str(tmp_path / "data")).strip() == "10.99.0.4"


def test_a_router_that_has_stopped_to_answer_for_all_keeps_its_own_address(tmp_path: Path) -> None:
    with Lab(tmp_path, 1, RANGE) as lab:
        (host,), router = lab.hosts, entering(lab.switch)
        run(*host.inside, "ip", "address", "add", "10.99.0.1/22", "dev", "br0")
        run(*router, "ip", "address", "add", "10.99.0.200/22", "dev", "br0")
        run(*host.inside, "ip", "route", "add", "default", "via", "10.99.0.254")
        run(*router, "ip", "link", "set", "lo", "up")
        run(*router, "ip", "route", "add", "local", RANGE, "dev", "lo")
        host.launch("--init", "alone")
        host.allocate("c1")
        assert "answers for every address" in host.cli("status")

        run(*router, "ip", "route", "delete", "local", RANGE, "dev", "lo")
        asked = (cni(host, f"pod{n}", f"10.99.0.{n}") for n in range(100, 200))
        until("the warning ends", lambda: next(asked) and "answers for every address" not in host.cli("status"))

        assert "is used by" in str(cni(host, "fixed", "10.99.0.200"))


def test_the_user_of_another_ring_is_in_conflict_with_a_gateway_of_ptp(tmp_path: Path) -> None:
    with Lab(tmp_path, 2, RANGE) as lab:
        stays, comes = lab.hosts
        ptp = "link add port type veth peer name inside\naddress add 10.99.0.1/32 dev port\n"
        card = "link add card type veth\naddress add 10.99.0.2/32 dev card\naddress add 198.51.100.1/24 dev card\n"
        run(*stays.inside, "ip", "-batch", "-", input_text=ptp + card)
        for host in lab.hosts:
            host.launch("--init", "alone")
        comes.cli("claim", "user:ann", "10.99.0.1/22")
        comes.cli("claim", "user:floating", "10.99.0.2/22")

        comes.cli("connect", *lab.peers_of(comes))
        until("the rings have met", lambda: "refusing" in comes.cli("status"))
        comes.cli("rejoin", "--yes")
        until("both users have come", lambda: stays.cli("list", "--cluster").count("user:") == 2)

        shown = stays.http("GET", "/v1/conflicts")[1]
        assert "has the address of user:ann as a gateway" in shown
        assert "user:floating" not in shown
