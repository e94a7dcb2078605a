"""The commands that messages propose solve the problem, if they are run word for word."""

import json
import re
import shlex
import shutil
import time
from collections.abc import Callable
from ipaddress import ip_network

import pytest
from daemons import until, warnings
from lab import RINGIPAM, Host, Lab, assert_no_address_twice, leases_of, rings_equal, run
from reaching import RANGES, connect, lease

pytestmark = [pytest.mark.long, pytest.mark.root]


def proposed(text: str) -> list[str]:
    """The ringipam commands in a message, without the program's name."""
    return [command.removeprefix("ringipam ") for command in re.findall(r"`(ringipam [^`]+)`", text)]


def follow(host: Host, command: str) -> str:
    return host.cli(*shlex.split(command), "--yes")


def pair(make_lab: Callable[..., Lab]) -> tuple[Host, Host]:
    """Two linked hosts of one ring, each with a lease."""
    lab = make_lab(2)
    lab.launch_all("--init", "consensus=2")
    for host in lab.hosts:
        host.allocate(f"{host.name}-c")
    one, two = lab.hosts
    until("both see each other", lambda: one.alive() == two.alive() == 1)
    return one, two


def without_engines(lab: Lab) -> list[Host]:
    """Launch the hosts of a lab as one ring."""
    for host in lab.hosts:
        own = "--docker-plugin", "none", "--docker-api", "none", "--cni-dir", str(host.directory / "cni")
        host.launch(*own, *lab.peers_of(host), wait=False)
    for host in lab.hosts:
        until(f"{host.name} answers", host.answers, 60)
    lab.hosts[0].cli("prime")
    until("all see each other", lambda: all(host.alive() == len(lab.hosts) - 1 for host in lab.hosts))
    return lab.hosts


def test_a_release_without_the_id_names_the_holder_and_releases_nothing(make_lab: Callable[..., Lab]) -> None:
    one, two = without_engines(make_lab(2))
    whole = "5e" * 32
    mail, cache, _ = one.allocate("mail"), two.allocate("it's-a-cache"), one.allocate(whole)
    floating = two.allocate("user:ann").partition("/")[0]
    (one.directory / "plan").write_text('[pool.office]\ncidr = "10.40.0.0/24"\nmanaged = false\n')
    one.cli("apply", str(one.directory / "plan"), "--yes")
    until("the pool is known", lambda: "office" in two.cli("export"))
    two.cli("claim", "laser", "10.40.0.9/24")
    block = one.cli("allocate", "rack", "--block", "28").strip()
    inside = str(ip_network(block)[5])

    assert f"lies in the block {block} of rack" in one.fails("release", inside)[1]
    assert "no lease of it is known" in one.fails("release", "10.47.3.3")[1]
    assert "mail has it" in one.fails("release", "rack", mail)[1]
    assert f"`ringipam why {floating}`" in one.fails("lookup", floating)[1]
    for typed, host, said in (
        (mail, one, "mail has it"),
        (cache.partition("/")[0], two, "it's-a-cache on h2 has it"),
        (floating, one, "user:ann has it"),
        ("10.40.0.9", one, "laser has it"),
        (block, one, f"rack has the block {block}"),
        (whole[:12], one, "only the beginning of an id"),
    ):
        status, message = one.fails("release", typed)
        assert (status, said in message, message.endswith("on h2")) == (1, True, host is two), message
        [command] = proposed(message)
        host.cli(*shlex.split(command))
    assert leases_of(one) == leases_of(two) == []


@pytest.mark.feature("routes")
def test_routes_names_the_rule_of_this_host_that_takes_the_packets(make_lab: Callable[..., Lab]) -> None:
    one, two = without_engines(make_lab(2, *RANGES))
    own = {}
    for host in (one, two):
        run(*host.inside, "sysctl", "-qw", "net.ipv4.ip_forward=1", "net.ipv6.conf.all.forwarding=1")
        own[host.name] = lease(host, "web")
        connect(host, own[host.name])

    def ip(*lines: str) -> None:
        for line in lines:
            run(*one.inside, "ip", *line.split())

    def failures() -> list[str]:
        shown = json.loads(run(*one.inside, *RINGIPAM, "routes", "--json", "--socket", str(one.socket)))
        return [test["detail"] for test in shown["tests"] if test["result"] != "ok"]

    ip("link add vpn0 up type veth peer name vpn1", "link set vpn1 up", "route add default dev vpn0 table 1040")
    ip("rule add lookup 77 priority 90", "-6 rule add lookup 77 priority 90")  # an empty table takes nothing
    until("packets pass", lambda: not failures(), 40)

    # A lookup of the host's own packets would notice neither rule.
    ip(f"rule add from {own['h1'][0]} lookup 1040 priority 700", "-6 rule add iif veth0 blackhole priority 700")
    four, six = failures()
    assert four.startswith("the rule 700 of policy routing on this host takes the packets (table 1040, device vpn0)")
    assert six.startswith("a rule of policy routing on this host refuses the packets")

    ip(*(re.findall(r"run `ip ([^`]+)`", detail)[0] for detail in (four, six)))
    assert failures() == []

    ip(f"rule add to {own['h1'][0]} iif br0 lookup 1040 priority 50")
    [back] = failures()
    assert back.startswith("the rule 50 of policy routing on this host takes the answers")


def test_a_host_that_has_left_is_told_to_stop_and_not_to_come_back(make_lab: Callable[..., Lab]) -> None:
    _, two = pair(make_lab)

    two.cli("leave", "--drop-leases", "--yes")

    assert two.state() == "left"
    next_step = two.cli("status").splitlines()[-1]
    assert next_step.startswith("next     stop this daemon")
    assert proposed(next_step) == []


def test_an_address_that_was_connected_to_is_forgotten_by_the_same_word(make_lab: Callable[..., Lab]) -> None:
    lab = make_lab(1)
    host = lab.hosts[0]
    host.launch()
    host.cli("connect", "192.168.77.9")
    until("it says that nobody answers", lambda: "192.168.77.9" in warnings(host))

    host.cli("forget", "192.168.77.9")

    assert host.view("status")["warnings"] == []


def test_a_host_removed_by_mistake_rejoins_and_is_not_told_to_remove_what_is_removed(
    make_lab: Callable[..., Lab],
) -> None:
    one, two = pair(make_lab)
    two.cut()
    one.cli("remove-peer", "h2", "--off", "--yes")
    two.mend()
    until("it has fenced itself", lambda: two.state() == "fenced")

    said = [follow(two, command) for command in proposed(two.view("status")["reason"]) if "rejoin" in command]

    assert len(said) == 1
    assert "remove-peer" not in said[0]
    until("it is a member again", lambda: two.state() == "ready")


def test_a_host_on_an_old_disk_rejoins_and_its_former_self_is_removed_as_proposed(make_lab: Callable[..., Lab]) -> None:
    one, two = pair(make_lab)
    two.stop()
    shutil.copytree(two.data, two.directory / "old")
    options = ("--init", "consensus=2", one.endpoint)
    two.launch(*options)
    two.allocate("h2-later")
    until("both see each other", lambda: one.alive() == two.alive() == 1)
    time.sleep(2)  # nobody notices the loss of only the last second or two
    two.stop()
    shutil.rmtree(two.data)
    (two.directory / "old").rename(two.data)
    two.launch("--copies", "0", *options)  # otherwise it rejoins by itself
    until("it has fenced itself", lambda: two.state() == "fenced")

    [rejoin] = [command for command in proposed(two.view("status")["reason"]) if "rejoin" in command]
    done = json.loads(follow(two, f"{rejoin} --json"))
    advice = "or remove members that are switched off for good"
    until("it says what is missing", lambda: advice in str(two.view("status")["reason"]))
    follow(two, done["next"].removeprefix("ringipam "))
    two.allocate("h2-new", 20)

    until("both are ready", lambda: one.state() == two.state() == "ready")
    until("the rings are equal", lambda: rings_equal([one, two]))
    assert one.owned(done["from"]) == 0
    assert {lease["id"] for lease in leases_of(two)} == {"h2-c", "h2-new"}
    assert assert_no_address_twice([one, two]) == 3


def test_each_host_of_a_second_ring_comes_over_to_the_first_as_proposed(make_lab: Callable[..., Lab]) -> None:
    lab = make_lab(3)
    stays, founder, member = lab.hosts
    stays.launch()
    founder.launch()
    for host in (stays, founder):
        host.allocate(f"{host.name}-c")
    [warning] = founder.view("status")["warnings"]
    connect, _ = proposed(warning)
    member.launch(founder.endpoint)
    member.allocate("h3-c")

    founder.cli(*connect.replace("HOST", stays.address).split())
    ring = stays.view("status")["cluster"]
    for host in (founder, member):
        until("it has met the other ring", lambda host=host: host.state() == "refusing")
        [rejoin] = proposed(host.view("status")["reason"])
        follow(host, rejoin)
        until("it is in the first ring", lambda host=host: host.view("status")["cluster"] == ring)

    until("all see each other", lambda: [host.alive() for host in lab.hosts] == [2, 2, 2])
    until("the rings are equal", lambda: rings_equal(lab.hosts))
