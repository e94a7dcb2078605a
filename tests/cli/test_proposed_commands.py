"""The commands that messages propose solve the problem, if they are run word for word."""

import json
import re
import shlex
from ipaddress import ip_network
from pathlib import Path

from daemons import warnings
from simulated_lab import Simulate, SimulatedHost, SimulatedLab


def proposed(text: str) -> list[str]:
    """The ringipam commands in a message, without the program's name."""
    return [command.removeprefix("ringipam ") for command in re.findall(r"`(ringipam [^`]+)`", text)]


def follow(host: SimulatedHost, command: str) -> str:
    return host.cli(*shlex.split(command), "--yes")


def pair(simulate: Simulate) -> SimulatedLab:
    """Two linked hosts of one ring, each with a lease."""
    lab = simulate(2)
    lab.launch_all()
    for host in lab.hosts:
        host.allocate(f"{host.name}-c")
    return lab


def test_a_release_without_the_id_names_the_holder_and_releases_nothing(simulate: Simulate, tmp_path: Path) -> None:
    lab = simulate(2)
    lab.launch_all()
    one, two = lab.hosts
    whole = "5e" * 32
    mail, cache, _ = one.allocate("mail"), two.allocate("it's-a-cache"), one.allocate(whole)
    floating = two.allocate("user:ann").partition("/")[0]
    (tmp_path / "plan").write_text('[pool.office]\ncidr = "10.40.0.0/24"\nmanaged = false\n')
    one.cli("apply", str(tmp_path / "plan"), "--yes")
    lab.until("the pool is known", lambda: "office" in two.cli("export"))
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
    assert one.leases() == two.leases() == []


def test_a_host_that_has_left_is_told_to_stop_and_not_to_come_back(simulate: Simulate) -> None:
    _, two = pair(simulate).hosts

    two.cli("leave", "--drop-leases", "--yes")

    assert two.state() == "left"
    next_step = two.cli("status").splitlines()[-1]
    assert next_step.startswith("next     stop this daemon")
    assert proposed(next_step) == []


def test_an_address_that_was_connected_to_is_forgotten_by_the_same_word(simulate: Simulate) -> None:
    lab = simulate(1)
    host = lab.hosts[0]
    host.launch()
    host.cli("connect", "192.168.77.9")
    lab.until("it says that nobody answers", lambda: "192.168.77.9" in warnings(host))

    host.cli("forget", "192.168.77.9")

    assert host.view("status")["warnings"] == []


def test_a_host_removed_by_mistake_rejoins_and_is_not_told_to_remove_what_is_removed(
    simulate: Simulate,
) -> None:
    lab = pair(simulate)
    one, two = lab.hosts
    two.cut()
    one.cli("remove-peer", "h2", "--off", "--yes")
    two.mend()
    lab.until("it has fenced itself", lambda: two.state() == "fenced")

    said = [follow(two, command) for command in proposed(two.view("status")["reason"]) if "rejoin" in command]

    assert len(said) == 1
    assert "remove-peer" not in said[0]
    lab.until("it is a member again", lambda: two.state() == "ready")


def test_a_host_on_an_old_disk_rejoins_and_its_former_self_is_removed_as_proposed(simulate: Simulate) -> None:
    lab = pair(simulate)
    one, two = lab.hosts
    two.stop()
    old = two.machine.disk.read()
    two.launch(one, init="consensus=2")
    two.allocate("h2-later")
    lab.until("both see each other", lambda: one.alive() == two.alive() == 1)
    lab.wait(2)  # nobody notices the loss of only the last second or two
    two.stop()
    lab.world.went_back(two.machine, old, "a backup")
    two.launch(one, init="consensus=2", copies=0)  # otherwise it rejoins by itself
    lab.until("it has fenced itself", lambda: two.state() == "fenced")

    [rejoin] = [command for command in proposed(two.view("status")["reason"]) if "rejoin" in command]
    done = json.loads(follow(two, f"{rejoin} --json"))
    advice = "or remove members that are switched off for good"
    lab.until("it says what is missing", lambda: advice in str(two.view("status")["reason"]))
    follow(two, done["next"].removeprefix("ringipam "))
    two.allocate("h2-new", 20)

    lab.until("both are ready", lambda: one.state() == two.state() == "ready")
    lab.until("the rings are equal", lab.rings_equal)
    assert one.owned(done["from"]) == 0
    assert {lease["id"] for lease in two.leases()} == {"h2-c", "h2-new"}
    assert lab.assert_no_address_twice() == 3


def test_each_host_of_a_second_ring_comes_over_to_the_first_as_proposed(simulate: Simulate) -> None:
    lab = simulate(3)
    stays, founder, member = lab.hosts
    stays.launch()
    founder.launch()
    for host in (stays, founder):
        host.allocate(f"{host.name}-c")
    [warning] = founder.view("status")["warnings"]
    connect, _ = proposed(warning)
    member.launch(founder)
    member.allocate("h3-c")

    founder.cli(*connect.replace("HOST", stays.name).split())
    ring = stays.view("status")["cluster"]
    for host in (founder, member):
        lab.until("it has met the other ring", lambda host=host: host.state() == "refusing")
        [rejoin] = proposed(host.view("status")["reason"])
        follow(host, rejoin)
        lab.until("it is in the first ring", lambda host=host: host.view("status")["cluster"] == ring)

    lab.until("all see each other", lambda: [host.alive() for host in lab.hosts] == [2, 2, 2])
    lab.until("the rings are equal", lab.rings_equal)
