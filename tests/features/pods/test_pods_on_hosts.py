"""Kept addresses and pools by namespace, with real daemons, `ptp` and Podman (docs/kept-addresses.md)."""

from __future__ import annotations

import json
import re
import signal
import sys
import tomllib
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from ipaddress import ip_address, ip_network
from pathlib import Path

import pytest
from lab import RINGIPAM, assert_no_address_twice, run, until
from support.repeating import twice

sys.path.insert(0, str(Path(__file__).parents[2] / "runtimes"))
sys.path.insert(0, str(Path(__file__).parents[2] / "releases"))

from engines import Podman, install_ours, install_standard_plugins
from libcni import Attachment, PluginError, Runtime
from machine import Machine, Site, missing, powered
from release import Release

LACKING = missing("nsenter", "unshare", "iptables", "cni:ptp", "cni:portmap")
pytestmark = [pytest.mark.root, pytest.mark.skipif(bool(LACKING), reason=f"needs {LACKING}")]

RANGE, RANGE6 = "10.32.0.0/16", "fd32::/64"
PAGE = (Path(__file__).parents[3] / "docs/kept-addresses.md").read_text()
PLAN = "\n".join(re.findall(r"```toml\n(.*?)```", PAGE, re.DOTALL))
"""Keeps `db/pg-*` and `cache`, and has pools for team-a and team-b."""


def needs(*programs: str) -> pytest.MarkDecorator:
    return pytest.mark.skipif(bool(missing(*programs)), reason=f"needs {missing(*programs)}")


def apply(machine: Machine, plan: str) -> None:
    status, text = machine.http("PUT", "/v1/plan", json.dumps({"plan": tomllib.loads(plan)}))
    assert status == 200, text


def launch(site: Site, plan: str) -> None:
    site.launch_all("--init", f"consensus={len(site.machines)}", "--iprange", RANGE6)
    site.machines[0].http("POST", "/v1/prime", "{}")
    apply(site.machines[0], plan)
    for machine in site.machines:
        until(f"{machine.name} has the plan", lambda one=machine: one.view("plan")["plan"])


def kept(machine: Machine) -> dict[str, str]:
    return {one["address"]: one["service"] for one in machine.view("kept")["kept"]}


@dataclass
class Node:
    """A machine on which pods are network namespaces. It calls the plugins with the arguments of containerd."""

    machine: Machine
    options: Sequence[str] = ()
    runtime: Runtime = field(init=False)

    def __post_init__(self) -> None:
        install_standard_plugins(self.machine)
        install_ours(self.machine, "--network", "routed", *self.options)
        (conflist,) = self.machine.root("/etc/cni/net.d").iterdir()
        self.runtime = Runtime(self.machine, json.loads(conflist.read_text()))

    def attachment(self, sandbox: str, pod: str) -> Attachment:
        namespace, _, name = pod.partition("/")
        args = f"IgnoreUnknown=1;K8S_POD_NAMESPACE={namespace};K8S_POD_NAME={name};K8S_POD_UID={sandbox}"
        return Attachment(sandbox, f"/run/netns/{sandbox}", args=args)

    def start(self, sandbox: str, pod: str = "db/pg-0") -> list[str]:
        self.machine.run("ip", "netns", "add", sandbox, check=False)  # it exists if an ADD is repeated
        return [one["address"].partition("/")[0] for one in self.runtime.add(self.attachment(sandbox, pod))["ips"]]

    def attempt(self, sandbox: str) -> list[str]:
        try:
            return self.start(sandbox)
        except PluginError as error:
            if error.code != 11:
                raise
            return []

    def refusal(self, sandbox: str, pod: str = "db/pg-0") -> PluginError:
        with pytest.raises(PluginError) as refused:
            self.start(sandbox, pod)
        return refused.value

    def stop(self, sandbox: str, pod: str = "db/pg-0") -> None:
        self.runtime.delete(self.attachment(sandbox, pod))
        self.machine.run("ip", "netns", "del", sandbox)


def await_answer(machine: Machine, address: str, sandbox: str = "") -> None:
    """Wait until a host, or a pod on it, reaches an address."""
    ping = (*(("ip", "netns", "exec", sandbox) if sandbox else ()), "ping", "-c1", "-W0.2", address)
    until(f"{machine.name} reaches {address}", lambda: " 0% packet loss" in machine.run(*ping, check=False))


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    with powered(tmp_path, 3, RANGE) as site:
        yield site


@pytest.fixture(scope="module")
def pair(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[Node]]:
    """Two nodes with both families and the plan of the page. Each test uses its own pods."""
    with powered(tmp_path_factory.mktemp("pair"), 2, RANGE) as site:
        launch(site, PLAN)
        options = ("--by-namespace", "--subnet", RANGE, "--subnet", RANGE6)
        yield [Node(machine, options) for machine in site.machines]


def test_a_pod_moves_with_both_addresses_once_its_predecessor_has_stopped(pair: list[Node]) -> None:
    one, two = pair
    old = "0123456789abcdef" * 4
    addresses = one.start(old)
    assert [ip_address(address).version for address in addresses] == [4, 6]
    until("h2 knows of both", lambda: kept(two.machine).keys() >= set(addresses))

    refusal = two.refusal("new")
    assert refusal.code == 11
    assert refusal.msg.count("db/pg-0 waits") == refusal.msg.count("is in use by the container 0123456789ab on h1") == 1
    assert "`ringipam kept forget db/pg-0`" in refusal.msg

    one.stop(old)
    assert "db/pg-0" in json.loads(two.machine.http("GET", f"/v1/why?address={addresses[0]}")[1])["free"]
    assert two.start("new") == addresses
    one.start("client", "other/client")
    for address in addresses:
        await_answer(one.machine, address, "client")
    assert_no_address_twice([one.machine, two.machine])


def test_a_pod_gets_other_addresses_after_kept_forget(pair: list[Node]) -> None:
    one, two = pair
    command = (*RINGIPAM, "kept")
    socket = "--socket", str(two.machine.socket)
    before = one.start("first", "db/pg-1")
    until("h2 knows of both", lambda: kept(two.machine).keys() >= set(before))
    assert re.search(rf"db/pg-1 +{before[0]} +ringipam +eth0 +in use on h1", run(*command, "list", *socket))

    forgotten = twice(run, *command, "forget", "db/pg-1", "--if-needed", *socket)["kept"]
    after = two.start("second", "db/pg-1")

    assert [row["address"] for row in forgotten] == before
    assert set(after).isdisjoint(before)
    assert [address for address, name in kept(two.machine).items() if name == "db/pg-1"] == after
    assert two.machine.http("DELETE", "/v1/kept?service=db/none")[0] == 404


def test_two_namespaces_get_their_pools_and_a_third_the_default(pair: list[Node]) -> None:
    one, two = pair
    pools = {name: ip_network(pool["cidr"]) for name, pool in tomllib.loads(PLAN)["pool"].items()}

    def pools_of(addresses: list[str]) -> list[str]:
        return [next((name for name, cidr in pools.items() if ip_address(at) in cidr), "") for at in addresses]

    of_b = two.start("b", "team-b/app")
    of_a = one.start("a", "web-shop/app")
    assert pools_of(of_a) == ["team-a", "team-a6"]
    assert pools_of(of_b) == ["team-b"]
    assert pools_of(one.start("c", "other/app")) == ["", ""]
    two.runtime.check(two.attachment("b", "team-b/app"))
    await_answer(one.machine, of_b[0])
    two.machine.run("ip", "netns", "exec", "b", "iptables", "-A", "INPUT", "!", "-s", of_a[0], "-j", "DROP")
    await_answer(one.machine, of_b[0], "a")  # so it was not masqueraded


def test_a_bridge_with_a_gateway_cannot_choose_by_namespace(pair: list[Node]) -> None:
    node = pair[0]
    bridge = {"type": "bridge", "bridge": "br9", "isGateway": True, "ipam": {"type": "ringipam", "byNamespace": True}}
    runtime = Runtime(node.machine, {"cniVersion": "1.0.0", "name": "bridged", "plugins": [bridge]})
    node.machine.run("ip", "netns", "add", "bridged")

    with pytest.raises(PluginError, match="use ptp") as refused:
        runtime.add(node.attachment("bridged", "team-b/app"))
    with pytest.raises(AssertionError, match="--by-namespace needs --network routed"):
        install_ours(node.machine, "--by-namespace", "--network", "bridge")

    assert refused.value.code == 7
    assert "would write" in install_ours(node.machine, "--dry-run"), "the file counts as ours, so the option can go"


def test_the_pod_of_a_killed_host_gets_its_address_after_the_removal(site: Site) -> None:
    launch(site, PLAN)
    first, second, dead = site.machines
    (address,) = Node(dead).start("old")
    node = Node(second)
    until("h2 knows of it", lambda: address in kept(second))
    dead.power_off()

    refusal = node.refusal("new")
    assert refusal.code == 11
    assert "h3 owns it" in refusal.msg

    until("h3 is missed", lambda: first.alive() == second.alive() == 1, 60)
    first.cli("remove-peer", "h3", "--off", "--yes")
    assert "rests for 30 s after the removal" in node.refusal("new").msg
    assert until("the pod starts", lambda: node.attempt("new"), 90) == [address]
    await_answer(first, address)


@needs("podman", "runc", "conmon", "busybox")
def test_a_podman_container_returns_on_another_host_after_others_have_exhausted_the_pool(tmp_path: Path) -> None:
    subnet = "10.32.9.0/29"
    with powered(tmp_path, 2, RANGE) as site:
        launch(site, f'{PLAN}\n[pool.small]\ncidr = "{subnet}"\n')
        one, two = (Podman(Node(machine, ("--subnet", subnet)).machine) for machine in site.machines)
        one.prepare()
        two.prepare()
        address = one.run("cache", network="ringipam")
        two.run("other", network="ringipam")
        one("rm", "--force", "--time", "0", "cache")

        asked = (json.dumps({"id": f"c{n}", "pool": "small"}) for n in range(3))
        assert [two.machine.http("POST", "/v1/leases", body)[0] // 100 for body in asked][:2] == [2, 2]
        status, why = two.fails("run", "-d", *two.options("late", "ringipam"), two.image, "sleep", "9")
        assert status != 0
        assert "no free address" in why

        assert two.run("cache", network="ringipam") == address
        assert two.pings("other", address.partition("/")[0])


def test_a_host_of_release_0_3_honours_every_pool_and_leaves_the_tables_alone(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    program = Release("6d3012d", tmp_path).program
    with powered(tmp_path, 2, RANGE) as site:
        new, old = site.machines
        ordinary = old.command

        def of_release(*options: str) -> list[str]:
            command = ordinary(*options)
            return [*old.inside, *program, *command[command.index("launch") :]]

        monkeypatch.setattr(old, "command", of_release)
        launch(site, PLAN)
        (address,) = Node(new).start("a")
        pools = tomllib.loads(PLAN)["pool"]

        assert old.view("plan")["plan"] == {"pool": pools}
        for name, pool in pools.items():
            lease = json.loads(old.http("POST", "/v1/leases", json.dumps({"id": name, "pool": name}))[1])
            assert ip_address(lease["address"]) in ip_network(pool["cidr"])
        around = json.dumps({"id": "x", "subnet": "10.32.4.0/23"})  # it has nothing but the pools
        assert "belong to pools" in old.http("POST", "/v1/leases", around)[1]
        assert Node(old, ("--by-namespace",)).refusal("b", "team-b/app").code == 7

        apply(old, f'{PLAN[PLAN.index("[pool.") : PLAN.index("[namespaces.")]}\n[pool.more]\ncidr = "10.32.9.0/24"')
        plan = until("h1 has the new pool", lambda: "more" in (found := new.view("plan")["plan"])["pool"] and found)
        assert plan.keys() == {"pool", "keep", "namespaces"}
        assert kept(new) == {address: "db/pg-0"}
        assert old.stop(signal.SIGTERM) == 0
