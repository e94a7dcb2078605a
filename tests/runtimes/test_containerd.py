"""Containers of `ctr run --cni` get addresses from ringipam, through kills and reboots."""

import json
import shutil
import signal
import time
from collections.abc import Callable, Iterator

import pytest
from daemons import until
from engines import Containerd, conflist, install, install_ours
from lab import assert_no_address_twice
from machine import Machine, Site

pytestmark = [
    pytest.mark.long,
    pytest.mark.root,
    pytest.mark.needs("containerd", "ctr", "runc", "busybox", "nsenter", "unshare", "cni:bridge"),
]

REAP_AFTER_S = "2"


def containerd_on(machine: Machine) -> Containerd:
    install(machine, conflist())
    containerd = Containerd(machine)
    containerd.prepare()
    containerd.launch()
    return containerd


@pytest.fixture
def pair(make_site: Callable[..., Site]) -> tuple[Containerd, Containerd]:
    """containerd on two hosts of one ring."""
    site = make_site(2)
    site.launch_all("--init", "consensus=2", "--reap-after", REAP_AFTER_S)
    one, two = (containerd_on(machine) for machine in site.machines)
    return one, two


@pytest.fixture(scope="module")
def lasting_containerd(lasting_machine: Machine) -> Containerd:
    return containerd_on(lasting_machine)


@pytest.fixture
def alone(lasting_containerd: Containerd) -> Iterator[Containerd]:
    """containerd on a single host."""
    if lasting_containerd.machine.daemon is None:
        lasting_containerd.machine.launch("--reap-after", REAP_AFTER_S)
    yield lasting_containerd
    lasting_containerd.clear()
    held_is(lasting_containerd, {})


def held(containerd: Containerd) -> dict[str, str]:
    """Return the addresses of containers by their name."""
    leases = [lease for lease in containerd.machine.leases() if lease["class"] == "container"]
    return {lease["id"].removeprefix("default-"): f"{lease['address']}/{lease['prefix_len']}" for lease in leases}


def held_is(containerd: Containerd, expected: dict[str, str]) -> None:
    until(f"held is {expected}, not {held(containerd)}", lambda: held(containerd) == expected)


@pytest.mark.needs("iptables", "cni:ptp", "cni:portmap")
def test_containers_of_two_hosts_share_a_subnet_reach_each_other_and_give_their_addresses_back(
    pair: tuple[Containerd, Containerd],
) -> None:
    one, two = pair
    for engine in pair:
        engine.machine.run("rm", "/etc/cni/net.d/10-ring.conflist")  # `ctr` uses the first file
        install_ours(engine.machine, "--mtu", "1450")

    addresses = {name: engine.attend(name) for engine, name in ((one, "a"), (one, "b"), (two, "c"), (two, "d"))}

    assert len(set(addresses.values())) == 4
    assert assert_no_address_twice([one.machine, two.machine]) == 6, "two of them are gateways"
    assert held(one) == {name: addresses[name] for name in ("a", "b")}
    assert one.pings("a", addresses["c"].split("/")[0])
    assert two.pings("d", addresses["b"].split("/")[0])

    for engine, name in ((one, "a"), (one, "b"), (two, "c"), (two, "d")):
        engine.end(name)
    held_is(one, {})
    held_is(two, {})


def test_a_detached_container_whose_end_nobody_reports_is_released_when_its_namespace_is_gone(
    alone: Containerd,
) -> None:
    kept = alone.run("kept")
    alone.run("gone")

    alone("tasks", "rm", "--force", "gone", check=False)  # it exits with the status of the task

    held_is(alone, {"kept": kept})
    assert alone.address("kept") == kept


def test_a_container_that_ended_while_the_daemon_was_down_is_released_when_it_is_up_again(alone: Containerd) -> None:
    kept, machine = alone.attend("kept"), alone.machine
    alone.attend("gone")
    machine.stop(signal.SIGKILL)

    alone.end("gone")
    machine.launch("--reap-after", REAP_AFTER_S)

    held_is(alone, {"kept": kept})


def test_containerd_killed_and_started_again_leaks_and_doubles_nothing(alone: Containerd) -> None:
    addresses = {name: alone.run(name) for name in ("one", "two")}

    alone.stop(signal.SIGKILL)
    alone.launch()

    addresses["fresh"] = alone.run("fresh")
    assert len(set(addresses.values())) == 3
    held_is(alone, addresses)
    alone("tasks", "rm", "--force", "one", check=False)
    held_is(alone, {name: addresses[name] for name in ("two", "fresh")})


def test_a_container_in_the_foreground_keeps_its_address_over_a_restart_of_containerd(alone: Containerd) -> None:
    """`ctr` sends a DEL without a namespace, so the interface stays."""
    address = alone.attend("c")

    alone.stop()
    alone.launch()
    alone.tasks.pop("c").entered.wait(timeout=60)

    assert held(alone) == {"c": address}
    alone("tasks", "rm", "--force", "c", check=False)
    held_is(alone, {})


def test_the_task_that_is_left_when_the_main_plugin_fails_keeps_its_lease(alone: Containerd) -> None:
    """Without iptables, `bridge` fails when the address is on the interface already, and sends a DEL by itself."""
    machine, network = alone.machine, conflist("a")
    network["plugins"][0]["ipMasq"] = True
    machine.write("/etc/cni/net.d/00-a.conflist", json.dumps(network))
    run = (shutil.which("ctr") or "ctr", "run", "--detach", *alone.options("c"), "/bin/sleep", "1000000")
    try:
        with pytest.raises(AssertionError, match="iptables"):
            machine.run("env", "PATH=/nowhere", *run)
    finally:
        machine.run("rm", "/etc/cni/net.d/00-a.conflist")

    pid = alone("tasks", "ls").splitlines()[1].split()[1]
    assert held(alone)["c"] in machine.run("nsenter", f"--net=/proc/{pid}/ns/net", "ip", "-o", "address")


def test_a_container_is_not_started_again_while_its_sidecar_has_its_address(alone: Containerd) -> None:
    address = alone.run("c")
    pid = alone("tasks", "ls").splitlines()[1].split()[1]
    sidecar = ("--with-ns", f"network:/proc/{pid}/ns/net", *alone.options("side")[1:])
    alone("run", "--detach", *sidecar, "/bin/sleep", "1000000")
    alone("tasks", "rm", "--force", "c")
    alone("containers", "rm", "c")

    with pytest.raises(AssertionError, match="is still in its former network namespace"):
        alone("run", "--rm", *alone.options("c"), "/bin/echo")

    assert held(alone) == {"c": address}
    alone.clear()
    alone.run("c")


def test_an_address_stays_leased_while_its_namespace_is_mounted(alone: Containerd) -> None:
    """`ctr` leaves the interface there. The release of the second container shows that the reaper has looked."""
    path = "/run/a pod"
    alone.machine.run("touch", path)
    alone.machine.run("unshare", f"--net={path}", "true")
    try:
        alone("run", "--rm", "--with-ns", f"network:{path}", *alone.options("init"), "/bin/sleep", "1")
        alone.run("other")
        alone("tasks", "rm", "--force", "other")
        until("the other one is released", lambda: "other" not in held(alone))

        assert held(alone)["init"] in alone.machine.run("nsenter", f"--net={path}", "ip", "-o", "address")
    finally:
        alone.machine.run("umount", path)

    held_is(alone, {})


def test_an_address_stays_leased_while_a_namespace_is_mounted_that_was_mounted_after_the_start(
    alone: Containerd,
) -> None:
    address = alone.run("c")
    alone.machine.run("ip", "netns", "attach", "c", alone("tasks", "ls").splitlines()[1].split()[1])
    try:
        alone.run("other")
        for name in ("c", "other"):
            alone("tasks", "rm", "--force", name)

        held_is(alone, {"c": address})
    finally:
        alone.machine.run("ip", "netns", "del", "c")


@pytest.mark.parametrize("victim", ["containerd-shim-runc-v2", "ctr"])
def test_a_killed_monitor_or_client_leaks_and_doubles_nothing(alone: Containerd, victim: str) -> None:
    address = alone.attend("c")
    for pid in alone.machine.pids_of(victim):
        alone.machine.run("kill", "-9", str(pid))

    other = alone.run("other")

    assert other != address
    alone("tasks", "rm", "--force", "c", check=False)
    held_is(alone, {"other": other})


@pytest.mark.parametrize("stage", ["asked for", "address held"])
@pytest.mark.parametrize("victim", ["ringipam", "containerd", "ctr"])
def test_whoever_is_killed_while_a_container_starts_nothing_leaks_and_nothing_is_doubled(
    alone: Containerd, victim: str, stage: str
) -> None:
    before, machine = alone.run("before"), alone.machine
    starting = machine.start("ctr", "run", "--detach", *alone.options("starting"), "/bin/sleep", "1000000")
    end = time.monotonic() + 5
    while stage == "address held" and len(machine.view("leases")["leases"]) < 2 and time.monotonic() < end:
        pass

    if victim == "ringipam":
        machine.stop(signal.SIGKILL)
        starting.entered.wait(timeout=60)
        machine.launch("--reap-after", REAP_AFTER_S)
    elif victim == "containerd":
        alone.stop(signal.SIGKILL)
        starting.entered.wait(timeout=60)
        alone.launch()
    else:
        starting.stop(signal.SIGKILL)
    after = alone.run("after")

    assert after != before
    started = alone.address_if_up("starting")
    assert started not in (before, after)
    alone("tasks", "rm", "--force", "starting", check=False)
    held_is(alone, {"before": before, "after": after})


def test_after_a_reboot_nothing_is_held_but_what_is_started_again(alone: Containerd) -> None:
    machine = alone.machine
    alone.run("forgotten")
    before = alone.run("again")

    machine.reboot()
    machine.launch("--reap-after", "600")  # however long containerd takes
    alone.launch()
    for name in ("again", "forgotten"):
        alone("containers", "rm", name)
    again = alone.run("again")

    assert again == before
    machine.stop()
    machine.launch("--reap-after", REAP_AFTER_S)
    held_is(alone, {"again": again})
