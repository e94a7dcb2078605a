"""docs/kubernetes.md, followed on a cluster of two nodes: pods, nodes and services reach each other."""

from __future__ import annotations

import json
import re
import sys
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from ipaddress import ip_address, ip_network
from pathlib import Path

import pytest
import yaml
from cluster import PROGRAMS, Cluster
from engines import image
from lab import until
from machine import Machine, powered

pytestmark = [
    pytest.mark.root,
    pytest.mark.needs(
        *("containerd", "ctr", "runc", "busybox", "nsenter", "unshare", "iptables", *PROGRAMS),
        *("cni:ptp", "cni:loopback", "cni:portmap"),
    ),
]

PAGE = Path(__file__).parent.parent.parent / "docs/kubernetes.md"
MANIFEST = "ringipam-daemonset.yaml"
DAEMONS = ("--namespace=kube-system",)

# Without this the daemon never releases the address of a container that nobody reports as stopped.
SEES_NAMESPACES = "from ringipam.runtimes.cni.netns import Kernel; print(bool(Kernel().in_use()))"

# Prints who answers at a URL, as a service chooses another pod each time.
FETCH = "for n in 1 2 3 4 5 6 7 8; do timeout 5 busybox wget -qO- $0/hostname; done"
Fetch = Callable[[str], str]


@dataclass(frozen=True)
class Pod:
    name: str
    address: str
    machine: Machine


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """A cluster on which every `kubectl` command of the page was run."""
    with powered(tmp_path_factory.mktemp("cluster"), 2, "10.48.0.0/12") as site:
        cluster = Cluster(site.machines)
        follow(PAGE.read_text(), cluster)
        yield cluster


def follow(page: str, cluster: Cluster) -> None:
    (built,) = re.findall(r"podman build -t (\S+)", page)
    path = f"PATH={sys.prefix}/bin:/usr/sbin:/usr/bin:/bin"
    for runtime in cluster.runtimes:
        runtime.import_image(image(f"localhost/{built}", "ringipam", env=[path]))
        runtime.import_image(image("docker.io/library/busybox:1.36"))
    manifest = (PAGE.parent / "examples" / MANIFEST).read_text()
    cluster.machines[0].write(f"/etc/kubernetes/{MANIFEST}", with_borrowed_programs(manifest))
    assert cluster.kubectl("get", "nodes").count("NotReady") == len(cluster.machines), "there is no network yet"
    for command in re.findall(r"^# (kubectl .*)", page, re.MULTILINE):
        cluster.shell(f"cd /etc/kubernetes && {command}")


def with_borrowed_programs(manifest: str) -> str:
    """Return the manifest with Python, ringipam and iptables of this system, which the image of the tests lacks."""
    documents = list(yaml.safe_load_all(manifest))
    pod = documents[-1]["spec"]["template"]["spec"]
    containers = [*pod["initContainers"], *pod["containers"]]
    paths = dict.fromkeys(["/usr", "/lib", "/lib64", sys.base_prefix, sys.prefix, str(Path.cwd())])
    for number, path in enumerate(paths):
        pod["volumes"].append({"name": f"borrowed{number}", "hostPath": {"path": path}})
        for container in containers:
            container["volumeMounts"].append({"name": f"borrowed{number}", "mountPath": path, "readOnly": True})
    for container in containers:
        container.setdefault("env", []).append({"name": "PYTHONPATH", "value": str(Path.cwd())})
    return str(yaml.safe_dump_all(documents))


def pods_of(cluster: Cluster) -> list[Pod]:
    """Return the pods of the page's deployment."""
    machines = {machine.address: machine for machine in cluster.machines}
    found = json.loads(cluster.kubectl("get", "pods", "--selector=app=web", "--output=json"))["items"]
    return [Pod(pod["metadata"]["name"], pod["status"]["podIP"], machines[pod["status"]["hostIP"]]) for pod in found]


def leased(cluster: Cluster) -> set[str]:
    """Return the addresses that the daemons have leased to pods."""
    found = [
        json.loads(cluster.kubectl(*DAEMONS, "exec", daemon, "--", "ringipam", "list", "--json"))["leases"]
        for daemon in cluster.names("pods", *DAEMONS)
    ]
    of_pods = [lease for leases in found for lease in leases if "ringipam.pod" in lease["labels"]]
    assert all("ringipam.netns-id" in lease["labels"] for lease in of_pods), "only a DEL would end these"
    return {lease["address"] for lease in of_pods}


def from_pod(cluster: Cluster, pod: Pod) -> Fetch:
    return lambda url: cluster.kubectl("exec", pod.name, "--", "sh", "-c", FETCH, url, check=False)


def from_node(machine: Machine) -> Fetch:
    return lambda url: machine.run("sh", "-c", FETCH, url, check=False)


def assert_reaches(fetch: Fetch, url: str, pods: list[Pod]) -> None:
    """Check that all these pods answer at the URL, and no other."""
    names = {pod.name for pod in pods}
    until(f"{names} answer at {url}", lambda: set(fetch(url).split()) == names)


def test_pods_and_nodes_reach_pods_of_both_nodes_directly_and_through_a_service(cluster: Cluster) -> None:
    pods = pods_of(cluster)
    service = json.loads(cluster.kubectl("get", "service", "web", "--output=json"))["spec"]

    assert {pod.machine.name for pod in pods} == {"h1", "h2"}
    for fetch in [*(from_pod(cluster, pod) for pod in pods), *map(from_node, cluster.machines)]:
        for pod in pods:
            assert_reaches(fetch, pod.address, [pod])
        assert_reaches(fetch, service["clusterIP"], pods)
        for machine in cluster.machines:
            assert_reaches(fetch, f"{machine.address}:{service['ports'][0]['nodePort']}", pods)


def test_a_changed_manifest_counts_for_new_pods_and_running_ones_stay(cluster: Cluster) -> None:
    pods = pods_of(cluster)

    more = {"op": "add", "path": "/spec/template/spec/initContainers/0/args/-", "value": "--subnet=10.56.0.0/13"}
    cluster.kubectl(*DAEMONS, "patch", "daemonset/ringipam", "--type=json", f"--patch={json.dumps([more])}")
    cluster.kubectl(*DAEMONS, "rollout", "status", "daemonset/ringipam")

    assert pods_of(cluster) == pods
    assert leased(cluster) == {pod.address for pod in pods}
    for daemon in cluster.names("pods", *DAEMONS):
        assert cluster.kubectl(*DAEMONS, "exec", daemon, "--", "python", "-c", SEES_NAMESPACES) == "True"

    cluster.kubectl("delete", "pods", "--selector=app=web", "--grace-period=1")
    cluster.kubectl("wait", "--for=condition=Ready", "pods", "--selector=app=web")
    heirs = {pod.address for pod in pods_of(cluster)}
    assert all(ip_address(address) in ip_network("10.56.0.0/13") for address in heirs)
    until("only new pods have addresses", lambda: leased(cluster) == heirs)
