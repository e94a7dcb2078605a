"""Real daemons keep the pods of `ptp` apart, in both families, and fail closed (docs/networks.md).

The tests share three hosts. h3 lacks the program `nft`.
"""

import json
import re
import shutil
import signal
import sys
import tomllib
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from itertools import permutations
from pathlib import Path

import pytest
from boxes import WAIT_S, Box, open_among
from lab import RINGIPAM, entering, rings_equal, run
from rulesets import drop_foreign_addresses, table

from ringipam import Client
from ringipam.kernel.wireguard import is_in_kernel

sys.path.insert(0, str(Path(__file__).parents[2] / "runtimes"))

from daemons import answer, until
from engines import install_ours, install_standard_plugins
from libcni import Attachment, PluginError, Runtime
from machine import Machine, Site, missing, powered

LACKING = missing("nsenter", "unshare", "iptables", "nft", "dig", "cni:ptp", "cni:portmap")
pytestmark = [
    pytest.mark.long,
    pytest.mark.root,
    pytest.mark.feature("routes", "dns", "pods", "tenants", "virtual"),
    pytest.mark.skipif(bool(LACKING), reason=f"needs {LACKING}"),
]

RANGE, RANGE6 = "10.32.0.0/16", "fd32::/48"
OPTIONS = "--iprange", RANGE6, "--init", "seed=h1,h2,h3", "--dns", "--docker-api", "none", "--docker-plugin", "none"
TABLE = "inet", "ringipam-6783"
VIRTUAL, PRINTER = "10.32.8.100", "10.32.9.50"
PLAN = f"""
pool.shop = {{ cidr = "10.32.16.0/24", hosts = ["ringipam.networks"] }}
pool.shop6 = {{ cidr = "fd32:0:0:16::/64", hosts = ["ringipam.networks"] }}
pool.bank = {{ cidr = "10.32.17.0/24", hosts = ["ringipam.networks"] }}
pool.bank6 = {{ cidr = "fd32:0:0:17::/64", hosts = ["ringipam.networks"] }}
pool.printers = {{ cidr = "10.32.9.0/24", managed = false }}
network.shop.subnets = ["10.32.16.0/24", "fd32:0:0:16::/64"]
network.bank.subnets = ["10.32.17.0/24", "fd32:0:0:17::/64"]
namespaces.shop = {{ match = ["shop"], pools = ["shop", "shop6"] }}
namespaces.bank = {{ match = ["bank"], pools = ["bank", "bank6"] }}
tenant.acme.pools = ["bank"]
group.gate = {{ addresses = ["{VIRTUAL}/32@br0"], hosts = ["h2"], mode = "available" }}
"""
Pods = dict[str, Box]


def launch(site: Site, machine: Machine, *options: str) -> None:
    http = "--http", "127.0.0.1:6785", "--http-shared-tokens"
    machine.launch(*OPTIONS, *http, *options, *site.peers_of(machine), wait=False)


def start_pod(machine: Machine, namespace: str, name: str) -> Box:
    (conflist,) = machine.root("/etc/cni/net.d").iterdir()
    machine.run("ip", "netns", "add", name)
    args = f"IgnoreUnknown=1;K8S_POD_NAMESPACE={namespace};K8S_POD_NAME={name}"
    result = Runtime(machine, json.loads(conflist.read_text())).add(Attachment(name, f"/run/netns/{name}", args=args))
    addresses = tuple(one["address"].partition("/")[0] for one in result["ips"])
    return Box(name, (*machine.inside, "nsenter", f"--net=/run/netns/{name}"), addresses)


@contextmanager
def launched(directory: Path, *options: str) -> Iterator[Site]:
    with powered(directory, 3, RANGE) as site:
        site.machines[2].run("mount", "--bind", "/dev/null", str(shutil.which("nft")))
        for machine in site.machines:
            machine.run("rm", "-f", "/etc/resolv.conf")
            machine.write("/etc/resolv.conf", "")
            machine.run("ip", "addr", "add", f"10.32.9.{machine.number}/24", "dev", "br0")
            launch(site, machine, *options)
        for machine in site.machines:
            until(f"{machine.name} answers", machine.answers, WAIT_S)
        answer(site.machines[0], "POST", "/v1/prime", "{}")
        for machine in site.machines:
            until(f"{machine.name} has met the others", lambda one=machine: one.alive() == 2, WAIT_S)
        until("all know the whole ring", lambda: rings_equal(site.machines), WAIT_S)
        status, text = site.machines[0].http("PUT", "/v1/plan", json.dumps({"plan": tomllib.loads(PLAN)}))
        assert status == 200, text
        for machine in site.machines:
            install_standard_plugins(machine)
            install_ours(machine, "--network", "routed", "--by-namespace", "--subnet", RANGE, "--subnet", RANGE6)
            until(f"{machine.name} has the plan", lambda one=machine: len(one.view("plan")["plan"]) == 5, WAIT_S)
        yield site


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    with launched(tmp_path_factory.mktemp("site")) as site:
        yield site


@pytest.fixture(scope="module")
def pods(site: Site) -> Pods:
    return start_pods(site)


def start_pods(site: Site) -> Pods:
    """shop1 is in the namespace `shop` on h1, and so on. The namespace `plain` has no network."""
    places = [(machine, namespace) for machine in site.machines[:2] for namespace in ("plain", "shop", "bank")]
    started = (start_pod(machine, space, f"{space}{machine.number}") for machine, space in places)
    pods = {pod.name: pod for pod in started}
    await_partners(pods)
    return pods


def await_partners(pods: Pods) -> None:
    for source, target in permutations(pods, 2):
        if source[:-1] == target[:-1]:
            pods[source].await_reach(*pods[target].addresses)


def open_between_networks(pods: Pods) -> list[str]:
    return open_among((pods[one], pods[other]) for one, other in permutations(pods, 2) if one[:-1] != other[:-1])


def check_services(site: Site, pods: Pods) -> None:
    """Give each pod a Service on h1 and h2, as kube-proxy does. All pods must reach all Services."""
    services = {name: (f"10.96.0.{number}", f"fd96::{number}") for number, name in enumerate(pods, 1)}
    rules = ["type nat hook prerouting priority dstnat"]
    for name, pod in pods.items():
        for ip, service, endpoint in zip(("ip", "ip6"), services[name], pod.addresses, strict=True):
            rules.append(f"{ip} daddr {service} dnat {ip} to {endpoint}")
    with ExitStack() as stack:
        for machine in site.machines[:2]:
            stack.enter_context(table(machine, "inet kube-proxy", f"chain services {{ {'; '.join(rules)}; }}"))
        for source, target in permutations(pods, 2):
            pods[source].await_reach(*services[target])
        assert open_between_networks(pods) == []


def has_filter(machine: Machine) -> bool:
    return "chain zones" in machine.run("nft", "list", "table", *TABLE, check=False)


def test_the_pods_of_a_namespace_reach_only_each_other_in_both_families(site: Site, pods: Pods) -> None:
    assert {tuple(":" in address for address in pod.addresses) for pod in pods.values()} == {(False, True)}
    assert open_between_networks(pods) == []
    for machine in site.machines[:2]:
        Box(machine.name, machine.inside).await_reach(*pods["shop2"].addresses)


def test_a_service_is_open_to_all_pods_on_every_host_and_the_pods_stay_closed(site: Site, pods: Pods) -> None:
    with ExitStack() as undo:
        for machine in site.machines[:2]:  # a link-local address cannot be the source of a routed packet
            address = f"fd77::{machine.number}/64", "dev", "br0"
            machine.run("ip", "address", "add", *address, "nodad")
            undo.callback(machine.run, "ip", "address", "del", *address)
        check_services(site, pods)


def test_what_a_tenant_leases_is_in_the_network_of_its_pool(site: Site, pods: Pods) -> None:
    h2 = site.machines[1]
    with Client(h2.socket) as operator:
        h2.write("/run/token", operator.add_token("deploy", "allocate", "acme")["token"])
    h2.run("chmod", "600", "/run/token")
    as_tenant = "env", "RINGIPAM_SOCKET=http://127.0.0.1:6785", "RINGIPAM_TOKEN_FILE=/run/token"
    address = h2.run(*as_tenant, *RINGIPAM, "allocate", "vm").partition("/")[0]
    port, gateway = f"veth{len(h2.containers)}", "169.254.1.1"
    name = h2.start_container(f"{address}/32")
    vm = Box("vm", entering(name), [address])
    h2.run("sh", "-ec", f"ip addr add {gateway}/32 dev {port}; ip route add {address} dev {port} proto static")
    run("ip", "-n", name, "route", "add", "default", "via", gateway, "dev", "eth0", "onlink")

    vm.await_reach(pods["bank1"].address, pods["bank2"].address)
    others = [pod for pod in pods.values() if not pod.name.startswith("bank")]
    assert open_among([*((vm, pod) for pod in others), *((pod, vm) for pod in others)]) == []


def test_pods_of_a_network_reach_and_find_a_virtual_address_and_a_device(site: Site, pods: Pods) -> None:
    h1, _, h3 = site.machines
    h3.start_container(f"{PRINTER}/24", bridge="br0")
    h1.cli("claim", "laser", PRINTER)
    for pod in pods["shop1"], pods["bank2"]:
        pod.await_reach(VIRTUAL, PRINTER)
        pod.await_name("gate", VIRTUAL)
        pod.await_name("laser", PRINTER)


def test_the_test_of_the_routes_reports_no_failure_between_networks(site: Site, pods: Pods) -> None:
    h1 = site.machines[0]
    start_pod(h1, "shop", "newest")  # the test prefers the newest pods, and that of h2 is in `bank`
    shown = h1.run(*RINGIPAM, "routes", "--socket", str(h1.socket))
    assert "failed" not in shown
    assert any(pod.address in shown.split() for name, pod in pods.items() if name.endswith("2")), shown


def test_a_host_without_nft_is_named_and_left_out(site: Site, pods: Pods) -> None:
    h1, _, h3 = site.machines
    assert [one["host"] for one in h1.view("networks")["left_out"]] == ["h3"]
    assert any("h3 cannot keep networks apart" in text for text in h1.view("status")["warnings"])
    with pytest.raises(PluginError, match="left out of the networks, as it has found no working nft"):
        start_pod(h3, "shop", "shop3")

    outsiders = start_pod(h3, "plain", "plain3"), Box("h3", h3.inside)
    for outsider in outsiders:
        outsider.await_reach(pods["plain1"].address)
    assert open_among((outsider, pods[name]) for outsider in outsiders for name in ("shop1", "bank2")) == []


def test_the_filter_is_restored_outlasts_the_daemon_and_is_written_at_a_start(site: Site, pods: Pods) -> None:
    filtering = h1, h2 = site.machines[:2]
    h1.run("nft", "delete", "table", *TABLE)
    until("the table is back", lambda: has_filter(h1), WAIT_S)

    h1.stop(signal.SIGKILL)
    h2.stop(signal.SIGTERM)
    await_partners(pods)
    assert open_between_networks(pods) == []

    for machine in filtering:
        machine.run("nft", "delete", "table", *TABLE)
    pods["shop1"].await_reach(*pods["bank2"].addresses)  # so nothing but the filter keeps them apart

    for machine in filtering:
        machine.cut()
        launch(site, machine)
        until(f"{machine.name} answers", machine.answers, WAIT_S)
        assert has_filter(machine)
    for machine in filtering:
        machine.mend()
    await_partners(pods)
    assert open_between_networks(pods) == []


@pytest.mark.skipif(not (is_in_kernel() or shutil.which("wireguard-go")), reason="needs WireGuard")
def test_tunnels_keep_the_same_pods_and_hosts_apart(tmp_path: Path) -> None:
    with launched(tmp_path, "--tunnels") as site:
        drop_foreign_addresses(site)
        h1, _, h3 = site.machines
        pods = start_pods(site)
        check_services(site, pods)

        Box("h1", h1.inside).await_reach(*pods["shop2"].addresses)
        left_out = Box("h3", h3.inside)
        left_out.await_reach(*pods["plain2"].addresses)
        assert open_among([(left_out, pods["shop2"])]) == []

        # Nobody can claim a host's own address for a published port, although the filter does not let that address in.
        unchecked = re.findall(r"ct status dnat ip saddr != .*", h1.run("nft", "list", "table", *TABLE))
        assert re.search(r"\.77\.(3|2/31)\b", unchecked[0]), "nft may merge the addresses of h2 and h3"
