"""Kept addresses and pools by namespace, with real daemons, `ptp` and Podman (docs/kept-addresses.md)."""

import json
import re
import shutil
import sys
import tomllib
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from ipaddress import ip_address, ip_network
from pathlib import Path

import pytest
from lab import RINGIPAM, assert_no_address_twice, run
from support.repeating import twice

sys.path.insert(0, str(Path(__file__).parents[2] / "runtimes"))
sys.path.insert(0, str(Path(__file__).parents[2] / "releases"))

from daemons import answer, until
from engines import Podman, install_ours, install_standard_plugins
from libcni import Attachment, PluginError, Runtime
from machine import Machine, Site, missing, powered

LACKING = missing("nsenter", "unshare", "iptables", "cni:ptp", "cni:portmap")
pytestmark = [pytest.mark.long, pytest.mark.root, pytest.mark.skipif(bool(LACKING), reason=f"needs {LACKING}")]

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
    answer(site.machines[0], "POST", "/v1/prime", "{}")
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

    def attempt(self, sandbox: str, pod: str = "db/pg-0") -> list[str]:
        try:
            return self.start(sandbox, pod)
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


@pytest.mark.sample
def test_a_pod_moves_with_both_addresses_once_its_predecessor_has_stopped(pair: list[Node]) -> None:
    one, two = pair
    old = "0123456789abcdef" * 4
    addresses = one.start(old)
    assert [ip_address(address).version for address in addresses] == [4, 6]
    until("h2 knows of both", lambda: kept(two.machine).keys() >= set(addresses))

    refusal = two.refusal("new")
    assert refusal.code == 11
    assert refusal.msg.count("db/pg-0 waits") == refusal.msg.count("is in use by the container 0123456789ab on h1") == 1
    assert f"`ringipam release {old}` on h1. `ringipam kept forget db/pg-0`" in refusal.msg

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


def test_a_namespace_goes_on_to_its_next_pool_until_all_are_full(pair: list[Node]) -> None:
    node = pair[0]
    pools = '[pool.job1]\ncidr = "10.32.8.0/30"\n[pool.job2]\ncidr = "10.32.7.0/30"\n'
    plan = f'{PLAN}\n{pools}[namespaces.jobs]\nmatch = ["jobs"]\npools = ["job1", "job2"]\n'
    apply(node.machine, plan)

    assert [pool_of(node.start(f"job{n}", f"jobs/job{n}")[0], plan) for n in range(2)] == ["job1", "job2"]
    assert re.match(r"no room in the pool job1 \(.*\) or job2 \(", node.refusal("job2", "jobs/job2").msg)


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


@pytest.mark.beyond_ci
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


@pytest.mark.beyond_ci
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


@pytest.mark.beyond_ci
def test_a_replaced_node_says_how_its_pod_gets_the_kept_address_again(site: Site) -> None:
    launch(site, PLAN)
    first, _, replaced = site.machines
    node, old = Node(replaced), "0123456789abcdef" * 4
    (address,) = node.start(old)
    until("h1 knows of it", lambda: address in kept(first))

    def is_copied() -> bool:
        assert replaced.stop() == 0
        is_listed = f"{address}/" in first.cli("list", "--cluster", check=False)
        if is_listed:
            shutil.rmtree(replaced.data)
        replaced.launch("--init", "observer", "--iprange", RANGE6, *site.peers_of(replaced))
        return is_listed

    until("the lease has outlived the data", is_copied, 120)
    until("the lease is back", lambda: any(one["id"] == old for one in replaced.leases()), 60)
    said = until("it is explained", lambda: "remove-peer" in (text := node.refusal("new").msg) and text, 60)
    release, listing, removal = (one.split() for one in re.findall("`ringipam (.*?)`", said))
    assert "This host has lost its data, and got that lease back from a copy" in said
    assert (release, listing) == (["release", old], ["list"])

    replaced.run("ip", "netns", "del", old)
    replaced.cli(*release, check=False)  # the reaper may be faster
    replaced.cli(*removal, "--yes")
    assert until("the pod starts", lambda: node.attempt("new"), 120) == [address]


def pool_of(address: str, plan: str) -> str:
    pools = tomllib.loads(plan)["pool"].items()
    return next(name for name, pool in pools if ip_address(address) in ip_network(pool["cidr"]))


def gateways(machine: Machine) -> list[str]:
    return sorted(one["id"].removeprefix("gateway:") for one in machine.leases() if one["id"].startswith("gateway:"))


SMALL = """
pool.a = {cidr = "10.32.4.0/29"}
pool.b = {cidr = "10.32.200.0/30"}
pool.six = {cidr = "fd32::4:0/112"}
namespaces.db = {match = ["db"], pools = ["six", "a", "b"]}
keep.db = {pods = ["db/pg-*"], for = "1h"}
"""
"""Room for six addresses and then for two. They lie far apart, so that different hosts own them at first."""


@pytest.mark.beyond_ci
def test_pools_are_tried_in_order_and_the_error_says_what_fills_them(tmp_path: Path) -> None:
    with powered(tmp_path, 2, RANGE) as site:
        launch(site, SMALL)
        for machine in site.machines:
            until("the table is whole", lambda one=machine: one.view("plan")["plan"] == tomllib.loads(SMALL))
        one, two = (Node(machine, ("--by-namespace",)) for machine in site.machines)
        assert [pool_of(two.start(f"a{n}", f"db/a{n}")[1], SMALL) for n in range(4)] == ["a"] * 4

        addresses = one.start("pg")  # the last address of `a` is too few for a pod and a gateway
        assert [pool_of(address, SMALL) for address in addresses] == ["six", "b"]
        assert gateways(one.machine) == ["10.32.200.0/30", "fd32::4:0/112"]
        one.runtime.check(one.attachment("pg", "db/pg-0"))
        await_answer(two.machine, addresses[1], "a0")

        refusal = one.refusal("late", "db/late")
        assert refusal.code == 11
        assert refusal.msg.startswith("no room in the pool a (")
        rest = "1 address kept, excluded, out of reach or needed as this node's gateway"
        counted = f"a (4 pods, 1 node gateway, {rest}) or b (1 pod, 1 node gateway)"
        until("the pools are listed in time", lambda: counted in one.refusal("late", "db/late").msg, 60)
        assert not [lease for lease in one.machine.leases() if lease["id"] == "late"]

        two.stop("a0", "db/a0")
        one.stop("pg")
        assert one.start("pg-again") == addresses, "the kept address wins against the room in `a`"
        assert pool_of(until("`a` has room", lambda: one.attempt("late", "db/late"), 60)[1], SMALL) == "a"
        assert_no_address_twice(site.machines)


@pytest.mark.beyond_ci
def test_a_kept_address_is_not_given_up_for_lack_of_a_gateway(tmp_path: Path) -> None:
    with powered(tmp_path, 2, RANGE) as site:
        launch(site, SMALL)
        one, two = (Node(machine, ("--by-namespace",)) for machine in site.machines)
        addresses = one.start("old")
        for number in range(4):
            one.start(f"a{number}", f"db/a{number}")
        one.stop("old")
        until("h2 knows of both", lambda: kept(two.machine).keys() >= set(addresses))

        assert "this host finds no room for its gateway" in two.refusal("new").msg

        one.stop("a0", "db/a0")
        assert until("the pod starts", lambda: two.attempt("new"), 60) == addresses


@pytest.mark.beyond_ci
def test_a_gateway_of_ptp_is_given_back_and_that_of_a_bridge_stays(tmp_path: Path) -> None:
    with powered(tmp_path, 1, RANGE) as site:
        launch(site, SMALL)
        node = Node(site.machines[0], ("--by-namespace",))
        bridge = {"type": "bridge", "bridge": "br9", "isGateway": True, "ipam": {"type": "ringipam", "pool": "b"}}
        bridged = Runtime(node.machine, {"cniVersion": "1.0.0", "name": "bridged", "plugins": [bridge]})
        node.machine.run("ip", "netns", "add", "bridged")
        bridged.add(node.attachment("bridged", "other/app"))
        bridged.delete(node.attachment("bridged", "other/app"))
        node.start("job", "db/job")
        node.stop("job", "db/job")

        until("only the bridge has a gateway", lambda: gateways(node.machine) == ["10.32.200.0/30"], 120)

        await_answer(node.machine, node.start("next", "db/next")[1])
