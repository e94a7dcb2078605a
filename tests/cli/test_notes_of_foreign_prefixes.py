"""What `leave`, `remove-peer` and `range add` say about foreign prefixes (docs/foreign-prefixes.md)."""

from dataclasses import replace

from simulated_lab import Simulate, SimulatedHost, SimulatedLab
from support.verbs import answer

from ringipam.api.host import LookAround
from ringipam.model.address import parse_cidr
from ringipam.model.prefixes import OtherPath

ALONE, SHARED, EXCLUDED = "10.41.0.0/24", "10.42.0.0/24", "10.43.0.0/24"


def plug_in(host: SimulatedHost, *networks: str) -> None:
    paths = tuple(OtherPath(parse_cidr(network), "eth1") for network in networks)
    answer(host.lab.world, host.name, LookAround(paths=paths), 120_000)


def foreign(host: SimulatedHost) -> dict[str, list[str]]:
    return {shown["prefix"]: shown["hosts"] for shown in host.view("status")["foreign"]}


def office(simulate: Simulate) -> SimulatedLab:
    """Only h3 is on the network ALONE. h2 is on SHARED too, and h3 excludes EXCLUDED."""
    lab = simulate(3)
    _, h2, h3 = lab.hosts
    h3.machine.settings = replace(h3.machine.settings, excluded=(parse_cidr(EXCLUDED).range,))
    lab.launch_all()
    lab.wait(10)  # a new host first looks for former leases
    plug_in(h2, SHARED)
    plug_in(h3, ALONE, SHARED)
    reported = {ALONE: ["h3"], SHARED: ["h2", "h3"], EXCLUDED: ["h3"]}
    lab.until("all hosts know the prefixes", lambda: all(foreign(host) == reported for host in lab.hosts))
    return lab


def assert_only_the_named_prefix_ends(lab: SimulatedLab, said: str) -> None:
    assert f"issued and routed: {ALONE} is the network of h3 (eth1). If devices stay there, give --exclude" in said
    lab.until("the prefix has ended", lambda: foreign(lab.hosts[0]) == {SHARED: ["h2"], EXCLUDED: ["h3"]})


def test_leave_names_the_prefixes_that_only_this_host_reports(simulate: Simulate) -> None:
    lab = office(simulate)

    done = lab.hosts[2].succeeds("leave", "--yes")

    assert_only_the_named_prefix_ends(lab, done.err)


def test_a_removal_names_the_prefixes_that_only_the_removed_host_reports(simulate: Simulate) -> None:
    lab = office(simulate)
    h1, _, h3 = lab.hosts
    h3.stop()
    lab.until("h3 is missed", lambda: h1.alive() == 1)

    planned = h1.succeeds("remove-peer", "h3", "--dry-run")
    done = h1.succeeds("remove-peer", "h3", "--off", "--yes")

    assert ALONE in planned.err
    assert_only_the_named_prefix_ends(lab, done.err)


def test_a_host_whose_prefixes_others_report_too_leaves_without_a_warning(simulate: Simulate) -> None:
    lab = office(simulate)

    assert lab.hosts[1].succeeds("leave", "--yes").err == ""


def test_the_removal_of_an_old_peer_names_no_prefix_of_its_successor(simulate: Simulate) -> None:
    lab = office(simulate)
    h1, _, h3 = lab.hosts
    former = h3.peer
    h3.stop()
    h3.lose_disk()
    h3.launch(h1, init="observer")
    lab.until("h3 is back", lambda: h3.view("status")["cluster"], 60)
    plug_in(h3, ALONE)

    planned = h1.succeeds("remove-peer", former, "--dry-run")

    assert ALONE in foreign(h1)
    assert ALONE not in planned.err


def test_range_add_says_that_a_range_inside_the_own_network_gets_no_routes(simulate: Simulate) -> None:
    lab = simulate(2)
    h1, _ = lab.hosts
    lab.launch_all()
    plug_in(h1, "172.20.0.0/16")

    covered = h1.succeeds("range", "add", "172.20.5.0/24", "--yes")
    beside = h1.succeeds("range", "add", "172.21.5.0/24", "--yes")

    assert "172.20.5.0/24 gets no routes, as it is inside the network of h1" in covered.err
    assert "`ringipam range use 172.20.5.0/24`" in covered.err
    assert beside.err == ""


def test_status_lists_each_prefix_once_until_range_use_overrules_it(simulate: Simulate) -> None:
    h1 = office(simulate).hosts[0]
    assert f"foreign  {SHARED}: the network of h2 (eth1), h3 (eth1)\n" in h1.succeeds("status").out

    assert h1.succeeds("range", "use", SHARED, "--yes").out.startswith(f"{SHARED} counts as ours")

    shown = h1.succeeds("status").out
    assert f"foreign  {SHARED}" not in shown
    assert f"used     {SHARED}: ours" in shown


def test_range_use_says_when_a_mistyped_prefix_is_not_foreign_or_not_in_use(simulate: Simulate) -> None:
    h1, half = office(simulate).hosts[0], SHARED.partition("/")[0] + "/31"

    assert f"not in effect for {half}" in h1.succeeds("range", "use", half, "--undo").out
    assert f"no host reports exactly {half}" in h1.succeeds("range", "use", half, "--yes").err


def test_range_use_says_that_an_exclusion_returns_with_its_option(simulate: Simulate) -> None:
    done = office(simulate).hosts[0].succeeds("range", "use", EXCLUDED, "--yes")

    assert f"returns if a host still has --exclude {EXCLUDED}" in done.err
