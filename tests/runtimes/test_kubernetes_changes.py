"""A cluster of real kubelets changes: its nodes go and come, and it moves from an old manifest to the Helm chart."""

import json
from collections.abc import Callable
from itertools import count
from pathlib import Path

import pytest
from cluster import Cluster
from daemons import until
from installed import (
    DAEMONS,
    IMAGE,
    INSTALL,
    NEEDS,
    ask,
    commands,
    daemon_on,
    follow,
    leased,
    password,
    pods_of,
    write_values,
)
from machine import Machine, Site
from manifest import MANIFEST

pytestmark = [
    pytest.mark.beyond_ci,
    pytest.mark.root,
    pytest.mark.slow,
    pytest.mark.needs(*NEEDS),
    pytest.mark.feature("nodes"),
]

FIRST_STEPS = "From nothing to pods that reach each other"
SERVER = {"name": "web", "image": "busybox:1.36", "command": ["httpd", "-f", "-h", "/etc"]}
NUMBERS = count()
PLAN = """
keep.databases = {pods = ["default/pg-*"], for = "1h"}
pool.databases = {cidr = "10.48.4.0/24"}
namespaces.databases = {match = ["default"], pools = ["databases"]}
"""


def start_pod(cluster: Cluster, machine: Machine) -> tuple[str, str]:
    """Start a pod on this node, and return its name and address."""
    name = f"pod{next(NUMBERS)}"
    spec = {"nodeSelector": {"kubernetes.io/hostname": f"node{machine.number}"}, "containers": [SERVER]}
    create(cluster, {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec})
    cluster.kubectl("wait", "--for=condition=Ready", f"pod/{name}", "--timeout=150s")
    return name, cluster.kubectl("get", f"pod/{name}", "--output=jsonpath={.status.podIP}")


def create(cluster: Cluster, document: object) -> None:
    cluster.control.write("/etc/kubernetes/new.json", json.dumps(document))
    cluster.shell("kubectl create -f new.json")


def assert_new_pods_reach_each_other(cluster: Cluster) -> None:
    """Start a pod on each node, let the first pod fetch from all, and delete them."""
    pods = dict(start_pod(cluster, machine) for machine in cluster.machines)
    fetch = ("exec", next(iter(pods)), "--", "timeout", "5", "busybox", "wget", "-qO-")
    for name, address in pods.items():
        command = (*fetch, f"{address}/hostname")
        until(f"{name} answers", lambda name=name, command=command: cluster.kubectl(*command, check=False) == name, 60)
    cluster.kubectl("delete", "pods", *pods, "--grace-period=1")


def owners(cluster: Cluster, machine: Machine) -> set[str]:
    """Return the names of the hosts that own addresses, as this node sees it."""
    return {token["owner"].rpartition(".")[0] for token in ask(cluster, machine, "ring")["tokens"]}


def switch_off(cluster: Cluster, machine: Machine) -> None:
    machine.power_off()
    cluster.machines.remove(machine)


def test_both_first_nodes_are_replaced_without_notice(make_site: Callable[..., Site]) -> None:
    *nodes, control = make_site(5, "10.48.0.0/12").machines
    cluster = Cluster(nodes[:2], IMAGE, control)
    write_values(cluster, removeDeletedNodes=True)
    follow(cluster, FIRST_STEPS)
    ring = ask(cluster, nodes[0], "status")["cluster"]
    account = "--as=system:serviceaccount:kube-system:ringipam"
    for verb, kind, expected in ("list", "nodes", "yes"), ("delete", "nodes", "no"), ("get", "secrets", "no"):
        assert cluster.kubectl(*DAEMONS, "auth", "can-i", verb, kind, account, check=False) == expected

    def is_alone() -> bool:
        assert_new_pods_reach_each_other(cluster)
        return owners(cluster, nodes[2]) == {"node3"}

    # The heir of node1 comes before it goes. The heir of node2 comes when no seed is left.
    cluster.add(nodes[2])
    for old in nodes[:2]:
        assert_new_pods_reach_each_other(cluster)
        switch_off(cluster, old)
        cluster.kubectl("delete", f"node/node{old.number}")
    until("node3 owns all addresses", is_alone, 600)
    cluster.add(nodes[3])
    assert_new_pods_reach_each_other(cluster)

    assert [owners(cluster, machine) for machine in cluster.machines] == [{"node3", "node4"}] * 2
    for machine, other in zip(cluster.machines, ("node4", "node3"), strict=True):
        assert ask(cluster, machine, "status")["cluster"] == ring
        peers = ask(cluster, machine, "peers")["peers"]
        assert [peer["name"] for peer in peers if peer["state"] != "removed"] == [other]
    cluster.kubectl("rollout", "status", "deployment/web")
    until("only the deployment has addresses", lambda: len(leased(cluster)) == 2, 60)
    assert leased(cluster) == {pod.address for pod in pods_of(cluster)}


def test_a_node_is_taken_out_although_the_pod_of_a_daemonset_remains(make_site: Callable[..., Site]) -> None:
    one, two = make_site(2, "10.48.0.0/12").machines
    cluster = Cluster([one, two], IMAGE)
    write_values(cluster)
    follow(cluster, FIRST_STEPS)
    labels = {"app": "agent"}
    template = {"metadata": {"labels": labels}, "spec": {"containers": [SERVER]}}
    spec = {"selector": {"matchLabels": labels}, "template": template}
    create(cluster, {"apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": {"name": "agent"}, "spec": spec})
    cluster.kubectl("rollout", "status", "daemonset/agent")
    drain, remove, delete = commands("Take a node out")

    cluster.shell(drain)
    said = cluster.shell(f"! kubectl -n kube-system exec {daemon_on(cluster, two)} -- ringipam leave --yes 2>&1")
    switch_off(cluster, two)
    until("node2 is removed", lambda: "taken over" in cluster.shell(remove, check=False), 120)
    cluster.shell(delete)

    assert "1 lease is held here: pod default/agent-" in said
    assert "ringipam remove-peer node2 --off" in said
    assert owners(cluster, one) == {"node1"}
    assert_new_pods_reach_each_other(cluster)


def test_ring_and_password_outlive_a_new_manifest_the_move_to_helm_and_a_new_installation(
    make_site: Callable[..., Site],
) -> None:
    one, two = make_site(2, "10.48.0.0/12").machines
    cluster = Cluster([one, two], IMAGE)
    for machine in cluster.machines:  # the old manifest needs them
        machine.run("sh", "-c", "ln -s /usr/lib/cni/* /opt/cni/bin/")
    old = Path(__file__).with_name("manifest-with-peers.yaml").read_text().replace("change me", "our own password")
    cluster.control.write("/etc/kubernetes/ringipam-daemonset.yaml", old)
    follow(cluster, "Without Helm")
    _, address = start_pod(cluster, two)

    def state() -> tuple[object, ...]:
        cluster.kubectl(*DAEMONS, "rollout", "status", "daemonset/ringipam")
        return password(cluster), ask(cluster, one, "status")["cluster"], leased(cluster)

    before = state()
    assert before[::2] == ("our own password", {address})

    cluster.control.write("/etc/kubernetes/ringipam-daemonset.yaml", MANIFEST.read_text())
    follow(cluster, "Without Helm")
    assert state() == before
    assert_new_pods_reach_each_other(cluster)

    write_values(cluster)
    follow(cluster, "From the manifest to Helm")
    assert state() == before

    cluster.shell("helm uninstall ringipam --namespace kube-system")
    until("the daemons are gone", lambda: not cluster.names("pods", *DAEMONS), 90)
    cluster.shell(INSTALL)
    assert state() == before
    assert_new_pods_reach_each_other(cluster)
    assert one.root("/opt/cni/bin/ptp").is_symlink()

    cluster.kubectl(*DAEMONS, "delete", "secret/ringipam")
    assert "the Secret ringipam is missing" in cluster.shell(f"! {INSTALL} 2>&1")


def test_the_plain_manifest_installs_a_new_cluster(make_site: Callable[..., Site]) -> None:
    cluster = Cluster(make_site(2, "10.48.0.0/12").machines, IMAGE)
    chosen = MANIFEST.read_text().replace("# password: change me", "password: our own password")
    cluster.control.write("/etc/kubernetes/ringipam-daemonset.yaml", chosen)

    follow(cluster, "Without Helm")

    assert_new_pods_reach_each_other(cluster)


@pytest.mark.feature("pods")
def test_a_pod_of_a_stateful_set_returns_on_another_node_with_its_address(make_site: Callable[..., Site]) -> None:
    cluster = Cluster(make_site(2, "10.48.0.0/12").machines, IMAGE)
    write_values(cluster, installArgs=["--by-namespace"])
    follow(cluster, FIRST_STEPS)
    cluster.control.write("/etc/kubernetes/keep.toml", PLAN)
    follow(cluster, "Run commands")
    for machine in cluster.machines:
        until("the plan has spread", lambda one=machine: "pg-*" in json.dumps(ask(cluster, one, "export")))
    labels = {"app": "pg"}
    template = {"metadata": {"labels": labels}, "spec": {"containers": [SERVER], "terminationGracePeriodSeconds": 1}}
    spec = {"selector": {"matchLabels": labels}, "template": template}
    create(cluster, {"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "pg"}, "spec": spec})

    def running() -> list[str]:
        cluster.kubectl("wait", "--for=condition=Ready", "pod/pg-0", check=False)
        shown = "--output=jsonpath={.status.phase} {.spec.nodeName} {.status.podIP}"
        phase, *place = cluster.kubectl("get", "pod/pg-0", shown, check=False).split() or [""]
        return place if phase == "Running" else []

    node, address = until("the pod runs", running, 180)
    cluster.kubectl("cordon", node)
    cluster.kubectl("delete", "pod/pg-0")
    other, again = until("the pod runs again", running, 180)

    assert address.startswith("10.48.4.")
    assert (other != node, again) == (True, address)
    for machine in cluster.machines:
        fetch = "timeout", "2", "busybox", "wget", "-qO-", f"{address}/hostname"
        assert machine.run(*fetch).strip() == "pg-0"
