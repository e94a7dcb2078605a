"""Podman's containers get addresses from ringipam, on several hosts, through kills and reboots."""

import json
import signal
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from daemons import until
from engines import Podman, collect_garbage, conflist, install, install_ours
from lab import assert_no_address_twice
from machine import Machine, Site

pytestmark = [
    pytest.mark.long,
    pytest.mark.root,
    pytest.mark.needs("podman", "runc", "conmon", "busybox", "nsenter", "unshare", "cni:bridge"),
]

REAP_AFTER_S = "2"
DOCUMENTED = Path(__file__).parent.parent.parent / "docs/cni.md"


def podman_on(machine: Machine) -> Podman:
    install(machine, conflist())
    podman = Podman(machine)
    podman.prepare()
    return podman


@pytest.fixture
def pair(make_site: Callable[..., Site]) -> tuple[Podman, Podman]:
    """Podman on two hosts of one ring."""
    site = make_site(2)
    site.launch_all("--init", "consensus=2", "--reap-after", REAP_AFTER_S)
    one, two = (podman_on(machine) for machine in site.machines)
    return one, two


@pytest.fixture(scope="module")
def lasting_podman(lasting_machine: Machine) -> Podman:
    return podman_on(lasting_machine)


@pytest.fixture
def alone(lasting_podman: Podman) -> Iterator[Podman]:
    """Podman on a single host."""
    if lasting_podman.machine.daemon is None:
        lasting_podman.machine.launch("--reap-after", REAP_AFTER_S)
    yield lasting_podman
    lasting_podman("rm", "--force", "--time", "0", "--all")
    nothing_is_held(lasting_podman)


def held(podman: Podman) -> dict[str, str]:
    """Return the addresses of containers by their id."""
    leases = [lease for lease in podman.machine.leases() if lease["class"] == "container"]
    return {lease["id"]: f"{lease['address']}/{lease['prefix_len']}" for lease in leases}


def nothing_is_held(podman: Podman) -> None:
    until(f"all is released: {held(podman)}", lambda: held(podman) == {})


@pytest.mark.needs("iptables", "cni:ptp", "cni:portmap")
def test_containers_of_two_hosts_share_a_subnet_reach_each_other_and_give_their_addresses_back(
    pair: tuple[Podman, Podman],
) -> None:
    one, two = pair
    for podman in pair:
        install_ours(podman.machine)

    names = {f"{podman.machine.name}-{n}": podman for podman in pair for n in range(3)}
    addresses = {name: podman.run(name, network="ringipam") for name, podman in names.items()}

    assert len(set(addresses.values())) == 6
    assert all(address.startswith("10.32.0.") and address.endswith("/24") for address in addresses.values())
    assert assert_no_address_twice([podman.machine for podman in pair]) == 8, "two of them are gateways"
    assert held(one) == {one.id(f"h1-{n}"): addresses[f"h1-{n}"] for n in range(3)}
    assert one.pings("h1-0", addresses["h2-2"].split("/")[0])
    assert two.pings("h2-1", addresses["h1-2"].split("/")[0])

    for podman in pair:
        podman("rm", "--force", "--time", "0", "--all")
    assert [held(podman) for podman in pair] == [{}, {}]


def test_an_address_asked_for_is_given_on_any_host_and_refused_while_it_is_held(pair: tuple[Podman, Podman]) -> None:
    one, two = pair

    assert one.run("low", "--ip", "10.32.0.20") == "10.32.0.20/24"
    assert two.run("high", "--ip", "10.32.0.220") == "10.32.0.220/24"
    for podman, address, holder in ((one, "10.32.0.220", two.id("high")), (two, "10.32.0.20", one.id("low"))):
        options = (*podman.options("late"), "--ip", address)
        status, why = podman.fails("run", "-d", *options, podman.image, "sleep", "9")
        assert status != 0
        assert f"{address} is in use by {holder}" in why
        podman("rm", "--force", "late")

    one("rm", "--force", "--time", "0", "low")
    assert two.run("heir", "--ip", "10.32.0.20") == "10.32.0.20/24"


@pytest.mark.needs("iptables", "cni:ptp", "cni:portmap")
@pytest.mark.parametrize("network", ["routed", "bridge"])
def test_containers_of_the_documented_network_reach_a_published_port_also_if_it_is_their_own(
    alone: Podman, network: str
) -> None:
    install_ours(alone.machine, "--network", network)
    if network == "routed":
        written = json.loads(alone.machine.run("cat", "/etc/cni/net.d/10-ringipam.conflist"))
        assert written == json.loads(DOCUMENTED.read_text().partition("```json\n")[2].partition("```")[0])

    alone.run("other", network="ringipam")
    assert alone.run("web", "--ip", "10.32.0.77", "--publish", "8080:80", network="ringipam") == "10.32.0.77/24"
    alone("exec", "--detach", "web", "busybox", "nc", "-ll", "-p", "80", "-e", "echo", "welcome")

    assert "default via 10.32.0.1 " in alone("exec", "other", "ip", "route")
    for name in ("other", "web"):
        ask = ("exec", name, "busybox", "nc", "-w", "2", alone.machine.address, "8080")
        until(f"{name} reaches the port", lambda ask=ask: alone(*ask, check=False) == "welcome")


@pytest.mark.needs("cni:ptp", "cni:portmap")
def test_podman_takes_a_network_with_an_mtu_and_without_masquerading(alone: Podman) -> None:
    install_ours(alone.machine, "--mtu", "1400", "--no-masquerade")

    alone.run("small", network="ringipam")

    assert " mtu 1400 " in alone("exec", "small", "ip", "link", "show", "eth0")


def test_a_stopped_container_holds_nothing_and_a_container_that_ended_neither(alone: Podman) -> None:
    alone.run("stopped")
    alone.run("killed")

    alone("stop", "--time", "0", "stopped")
    alone("kill", "killed")

    nothing_is_held(alone)
    alone("start", "stopped", "killed")
    assert held(alone) == {alone.id(name): alone.address(name) for name in ("stopped", "killed")}


def test_a_container_that_has_renamed_its_interface_keeps_the_address_as_long_as_it_has_that(alone: Podman) -> None:
    addresses = {name: alone.run(name, "--cap-add", "NET_ADMIN") for name in ("disconnected", "stopped")}
    for name in addresses:
        alone("exec", name, "sh", "-c", "ip link set eth0 down && ip link set eth0 name lan0 && ip link set lan0 up")
    [before] = [lease for lease in alone.machine.leases() if lease["id"] == alone.id("disconnected")]

    alone("network", "disconnect", "ring", "disconnected")
    alone("stop", "--time", "0", "stopped")

    assert addresses["disconnected"] in alone("exec", "disconnected", "ip", "addr")
    expected = {alone.id("disconnected"): addresses["disconnected"]}
    until("the reaper has seen that the veth of the other one is gone", lambda: held(alone) == expected, 45)
    assert before in alone.machine.leases(), "it was never released, and so not leased again"


def test_an_address_that_stays_on_a_container_after_its_release_is_leased_again(alone: Podman) -> None:
    """Only the IPAM plugin is called, as by a `ptp` that is killed before it removes the interface."""
    address, container = alone.run("stays"), alone.id("stays")
    netns = alone("inspect", "--format", "{{.NetworkSettings.SandboxKey}}", "stays")
    [before] = [lease for lease in alone.machine.leases() if lease["id"] == container]
    network = json.dumps({"cniVersion": "0.4.0", "name": "ring", "type": "ptp", "ipam": {"type": "ringipam"}})
    variables = "CNI_COMMAND=DEL", f"CNI_CONTAINERID={container}", f"CNI_NETNS={netns}", "CNI_IFNAME=eth0"

    alone.machine.run("env", *variables, "sh", "-c", f"echo '{network}' | /opt/cni/bin/ringipam")

    until("it has a lease", lambda: held(alone) == {container: address})
    assert before not in alone.machine.leases()


def test_a_container_removed_while_the_daemon_is_down_is_released_when_it_is_up_again(alone: Podman) -> None:
    kept, machine = alone.run("kept"), alone.machine
    alone.run("removed")
    machine.stop(signal.SIGKILL)

    alone("rm", "--force", "--time", "0", "removed")
    status, why = alone.fails("run", "-d", *alone.options("early"), alone.image, "sleep", "9")
    machine.launch("--reap-after", REAP_AFTER_S)

    assert (status != 0, "ringipam" in why) == (True, True)
    until("what was removed is released", lambda: held(alone) == {alone.id("kept"): kept})
    alone("start", "early")
    assert alone.address("early") not in ("", kept)


def test_a_host_whose_daemon_is_killed_again_and_again_and_one_that_goes_on_issue_no_address_twice(
    pair: tuple[Podman, Podman],
) -> None:
    one, two = pair
    addresses = []
    for number in range(3):
        starting = two.machine.start("podman", "run", "-d", *two.options(f"two{number}"), two.image, "sleep", "1000000")
        addresses.append(one.run(f"one{number}"))
        one.machine.stop(signal.SIGKILL)
        assert starting.entered.wait(timeout=60) == 0
        addresses.append(two.address(f"two{number}"))
        one.machine.launch("--init", "consensus=2", "--reap-after", REAP_AFTER_S, two.machine.endpoint)

    assert len(set(addresses)) == 6
    assert assert_no_address_twice([one.machine, two.machine]) == 6


# ── kills at every stage of a container's life ────────────────────────────────────────────────────

# What can be observed of a container that is starting, in this order.
STAGES = ("asked for", "namespace made", "address held", "monitor started")


def reached(podman: Podman, stage: str, namespaces: int) -> None:
    """Wait, without a pause, until the starting container has reached this stage.

    `namespaces` counts the other containers.
    """
    machine = podman.machine
    reports: dict[str, Callable[[], bool]] = {
        "asked for": lambda: True,
        "namespace made": lambda: len(list(machine.root("/run/netns").glob("cni-*"))) > namespaces,
        "address held": lambda: len(machine.view("leases")["leases"]) > namespaces,
        "monitor started": lambda: len(machine.pids_of("conmon")) > namespaces,
    }
    end = time.monotonic() + 5
    while not reports[stage]() and time.monotonic() < end:
        pass


@pytest.mark.parametrize("stage", STAGES)
def test_the_daemon_killed_while_containers_start_and_stop_leaks_and_doubles_nothing(alone: Podman, stage: str) -> None:
    machine = alone.machine
    before = alone.run("before")
    alone.run("leaving")
    starting = machine.start("podman", "run", "-d", *alone.options("starting"), alone.image, "sleep", "1000000")
    going = machine.start("podman", "rm", "--force", "--time", "0", "leaving")
    reached(alone, stage, namespaces=2)

    machine.stop(signal.SIGKILL)
    started = starting.entered.wait(timeout=30) == 0
    assert going.entered.wait(timeout=30) == 0
    machine.launch("--reap-after", REAP_AFTER_S)

    alive = {"before": before} | ({"starting": alone.address("starting")} if started else {})
    alive["after"] = alone.run("after")
    assert len(set(alive.values())) == len(alive)
    expected = {alone.id(name): address for name, address in alive.items()}
    until(f"held is what runs: {expected}", lambda: held(alone) == expected)


@pytest.mark.parametrize("stage", STAGES)
def test_podman_killed_while_a_container_starts_leaks_nothing(alone: Podman, stage: str) -> None:
    name = f"killed{STAGES.index(stage)}"  # Podman can leave the name taken in its storage
    starting = alone.machine.start("podman", "run", "-d", *alone.options(name), alone.image, "sleep", "1000000")
    reached(alone, stage, namespaces=0)

    starting.stop(signal.SIGKILL)

    until("podman forgets what it began", lambda: alone.fails("rm", "--force", "--time", "0", "--all")[0] == 0)
    following = alone.run("next")
    # The killed process left its namespace behind. While it exists, a container may be about to start in it.
    empty = 'for name in $(ls /run/netns); do [ -n "$(ip netns pids $name)" ] || ip netns del $name; done'
    alone.machine.run("sh", "-c", empty)
    collect_garbage(alone.machine, "ring", [alone.id("next")])
    assert held(alone) == {alone.id("next"): following}


def test_a_container_whose_monitor_was_killed_keeps_its_address_until_it_is_removed(alone: Podman) -> None:
    address = alone.run("c")
    alone.machine.run("kill", "-9", str(alone.conmon("c")))
    other = alone.run("other")
    assert held(alone) == {alone.id("c"): address, alone.id("other"): other}

    alone("rm", "--force", "--time", "0", "c")

    until("only the other is held", lambda: held(alone) == {alone.id("other"): other})


# ── reboot ────────────────────────────────────────────────────────────────────────────────────────


def test_after_a_reboot_restarted_containers_have_their_addresses_and_the_others_are_released(alone: Podman) -> None:
    machine = alone.machine
    addresses = {name: alone.run(name) for name in ("back", "also-back", "removed", "forgotten")}
    ids = {name: alone.id(name) for name in addresses}

    machine.reboot()
    machine.launch("--reap-after", "600")  # however long Podman takes
    alone("rm", "--force", "removed")
    alone("start", "back", "also-back")

    expected = {ids[name]: addresses[name] for name in ("back", "also-back")}
    assert {ids[name]: alone.address(name) for name in ("back", "also-back")} == expected
    machine.stop()
    machine.launch("--reap-after", REAP_AFTER_S)
    until(f"held is what came back: {expected}", lambda: held(alone) == expected)
    fresh = alone.run("fresh")
    assert fresh not in expected.values()


def test_a_container_restarted_after_its_lease_was_reaped_gets_an_address(alone: Podman) -> None:
    machine = alone.machine
    alone.run("late")
    machine.reboot()
    machine.launch("--reap-after", "1")
    nothing_is_held(alone)

    alone("start", "late")

    assert held(alone) == {alone.id("late"): alone.address("late")}
