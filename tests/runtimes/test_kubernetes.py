"""docs/kubernetes.md, followed on a cluster of two nodes: pods, nodes and services reach each other."""

import json
import re
from collections.abc import Callable, Iterator
from ipaddress import ip_address, ip_network

import pytest
from cluster import Cluster
from daemons import until
from installed import DAEMONS, IMAGE, INSTALL, NEEDS, PAGE, Pod, follow, leased, password, pods_of, write_values
from machine import Machine, powered

pytestmark = [pytest.mark.long, pytest.mark.root, pytest.mark.needs(*NEEDS), pytest.mark.feature("nodes")]

# Without this the daemon never releases the address of a container that nobody reports as stopped.
SEES_NAMESPACES = "from ringipam.runtimes.cni.netns import Kernel; print(bool(Kernel().in_use()))"

# Prints who answers at a URL, as a service chooses another pod each time.
FETCH = "for n in 1 2 3 4 5 6 7 8; do timeout 5 busybox wget -qO- $0/hostname; done"
Fetch = Callable[[str], str]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """A cluster on which the first section of the page was followed."""
    with powered(tmp_path_factory.mktemp("cluster"), 2, "10.48.0.0/12") as site:
        cluster = Cluster(site.machines, IMAGE)
        assert cluster.kubectl("get", "nodes").count("NotReady") == len(cluster.machines), "there is no network yet"
        write_values(cluster)
        follow(cluster, "From nothing to pods that reach each other")
        yield cluster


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


def test_changed_values_count_for_new_pods_and_running_pods_and_the_password_stay(cluster: Cluster) -> None:
    pods, generated = pods_of(cluster), password(cluster)

    write_values(cluster, subnets=["10.56.0.0/13"])
    cluster.shell(INSTALL)
    cluster.kubectl(*DAEMONS, "rollout", "status", "daemonset/ringipam")

    assert len(generated) == 40
    assert (pods_of(cluster), password(cluster)) == (pods, generated)
    assert leased(cluster) == {pod.address for pod in pods}
    for daemon in cluster.names("pods", *DAEMONS):
        assert cluster.kubectl(*DAEMONS, "exec", daemon, "--", "python", "-c", SEES_NAMESPACES) == "True"

    cluster.kubectl("delete", "pods", "--selector=app=web", "--grace-period=1")
    cluster.kubectl("wait", "--for=condition=Ready", "pods", "--selector=app=web")
    heirs = {pod.address for pod in pods_of(cluster)}
    assert all(ip_address(address) in ip_network("10.56.0.0/13") for address in heirs)
    until("only new pods have addresses", lambda: leased(cluster) == heirs)


def test_the_daemons_serve_names_with_dns_among_the_values(cluster: Cluster) -> None:
    write_values(cluster, subnets=["10.56.0.0/13"], launchArgs=["--dns"], podLabels={"team": "network"})
    cluster.shell(INSTALL)
    cluster.kubectl(*DAEMONS, "rollout", "status", "daemonset/ringipam", "--timeout=300s")

    asker, other = pods_of(cluster)
    lookup = "busybox", "nslookup", "-type=a", f"{other.name}.default.ringipam.internal", "169.254.53.53"
    assert len(cluster.names("pods", *DAEMONS, "--selector=team=network")) == len(cluster.machines)
    until("the name is found", lambda: other.address in cluster.kubectl("exec", asker.name, "--", *lookup, check=False))


def test_nothing_is_left_after_the_steps_that_remove_ringipam(cluster: Cluster) -> None:
    """It ends the cluster's network, so it comes last."""
    (removal,) = re.findall(r"(?m)^node1# (rm .*)", PAGE)

    follow(cluster, "Remove ringipam")

    assert "ringipam" not in cluster.kubectl(*DAEMONS, "get", "daemonsets,configmaps,secrets,serviceaccounts", "-oname")
    assert "ringipam" not in cluster.kubectl("get", "clusterroles,clusterrolebindings", "-oname")
    until("the daemons have ended", lambda: not cluster.names("pods", *DAEMONS), 120)
    for machine in cluster.machines:
        machine.run(*removal.split())
        assert "ringipam" not in machine.run("ls", "/etc/cni/net.d", "/opt/cni/bin", "/var/lib")
