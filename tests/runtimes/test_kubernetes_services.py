"""Services behave alike on every node, with real kubelets and kube-proxy: with direct routes, and in a cloud.

The nodes have their default route on a second card, as with Vagrant. In the cloud, the installation begins without
tunnels, and gets them because its last step fails.
"""

import json
import re
from base64 import b64decode
from collections.abc import Iterator
from functools import partial

import pytest
import yaml
from cluster import PODS, Cluster
from daemons import until
from installed import (
    DAEMONS,
    IMAGE,
    INSTALL,
    NEEDS,
    Pod,
    ask,
    commands,
    daemon_on,
    follow,
    write_values,
    yaml_blocks,
)
from machine import Machine, powered
from rulesets import drop_foreign_addresses

from ringipam.model.paths import FOREIGN_ADDRESSES

pytestmark = [
    pytest.mark.beyond_ci,
    *(pytest.mark.root, pytest.mark.slow, pytest.mark.needs(*NEEDS, "nft", "wireguard-go", "curl", "openssl")),
    pytest.mark.feature("nodes", "routes", "pods", "networks"),
]

HELM, ROLLOUT, NODES_READY, CHECK, *_ = commands("From nothing to pods that reach each other")
VALUES = {"installArgs": ["--by-namespace"], **yaml.safe_load(yaml_blocks("Metrics")[0])}
CERTIFICATE = """
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=ringipam \
    -addext subjectAltName=DNS:ringipam -keyout metrics.key -out metrics.crt &&
kubectl -n kube-system create secret tls ringipam-metrics-tls --cert=metrics.crt --key=metrics.key
""".strip()
SECOND_CARD = """
link add nat0 up type veth peer name nat1
link set nat1 up
addr add 10.0.2.15/24 dev nat0
route replace default via 10.0.2.2
"""
API_SERVER = "10.96.0.1"
BALANCER = "198.51.100.7"
PYTHON = ("/lent/bin/python", "-S", "-c")
SERVER = """
import socket
server = socket.create_server(("", 80))
while True:
    connection, (client, _) = server.accept()
    connection.sendall(client.encode())
    connection.close()
"""
CLIENT = """
import socket, sys
print(socket.create_connection((sys.argv[1], 80), timeout=3).recv(100).decode())
"""
CONNECT = "import socket, sys; socket.create_connection((sys.argv[1], 443), timeout=3); print('connected')"
PLAN = """
[pool.team]
cidr = "10.50.0.0/24"
""" + "".join(f'[namespaces.{name}]\nmatch = ["{name}"]\npools = ["{name}"]\n' for name in ("team", "prod", "staging"))
PLACES = {
    "plain-1": ("default", 1),
    "plain-2": ("default", 2),
    "team-1": ("team", 1),
    "team-2": ("team", 2),
    "prod-1": ("prod", 1),
    "prod-2": ("prod", 2),
    "staging-1": ("staging", 1),
}
"""Each pod's namespace and node. `team` has a pool, and `prod` and `staging` have networks."""


@pytest.fixture(scope="module", params=["direct", "tunnels"])
def cluster(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    in_a_cloud = request.param == "tunnels"
    with powered(tmp_path_factory.mktemp("cluster"), 2, PODS) as site:
        if in_a_cloud:
            drop_foreign_addresses(site)
        cluster = Cluster(site.machines, IMAGE, for_wireguard_go=in_a_cloud)
        for machine in cluster.machines:
            machine.run("ip", "-batch", "-", input_text=SECOND_CARD)
        follow(cluster, "Metrics")
        cluster.shell(CERTIFICATE)
        write_values(cluster, **VALUES)
        for command in HELM, ROLLOUT, NODES_READY:
            cluster.shell(command)
        assert_no_alarm(cluster)
        if in_a_cloud:
            advice = cluster.shell(f"! {CHECK}")
            assert FOREIGN_ADDRESSES in advice
            write_values(cluster, tunnels=True, **VALUES)
            cluster.shell(INSTALL)
            cluster.shell(ROLLOUT)
            follow(cluster, "Tunnels")
        yield cluster


def assert_no_alarm(cluster: Cluster) -> None:
    logs = cluster.kubectl(*DAEMONS, "logs", "--selector=app.kubernetes.io/name=ringipam", "--tail=-1")
    events = cluster.kubectl(*DAEMONS, "get", "events")
    assert "formed the ring" in logs
    assert not re.search("was lost|no free address", logs + events), logs + events
    assert not re.search(r'(?i)"level": ?"(warning|error)"', logs), logs


@pytest.fixture(scope="module")
def pods(cluster: Cluster) -> dict[str, Pod]:
    """Pods that tell each client its address. Each pod is the only endpoint of a Service with its name."""
    first = cluster.machines[0]
    for network in "prod", "staging":
        ask(cluster, first, "network", "create", network)
    cluster.control.write("/etc/kubernetes/plan.toml", PLAN)
    apply = "ringipam apply --merge --yes - <plan.toml"
    cluster.shell(f"kubectl -n kube-system exec -i {daemon_on(cluster, first)} -- {apply}")
    until("node2 has the plan", lambda: "team" in str(ask(cluster, cluster.machines[1], "usage")))
    for namespace in "team", "prod", "staging":
        cluster.kubectl("create", "namespace", namespace)
        cluster.kubectl(f"--namespace={namespace}", "wait", "--for=create", "serviceaccount/default")
    for name, (_, node) in PLACES.items():
        place = json.dumps({"spec": {"nodeName": f"node{node}"}})
        kubectl_for(cluster, name, "run", name, "--image=busybox:1.36", f"--overrides={place}", "--", *PYTHON, SERVER)
        kubectl_for(cluster, name, "expose", "pod", name, "--port=80")
    found = {}
    for name, (_, node) in PLACES.items():
        kubectl_for(cluster, name, "wait", "--for=condition=Ready", f"pod/{name}", "--timeout=170s")
        address = kubectl_for(cluster, name, "get", "pod", name, "--output=jsonpath={.status.podIP}")
        found[name] = Pod(name, address, cluster.machines[node - 1])
    return found


def kubectl_for(cluster: Cluster, name: str, *arguments: str, check: bool = True) -> str:
    """Run kubectl in the namespace of a pod."""
    return cluster.kubectl(f"--namespace={PLACES[name][0]}", *arguments, check=check)


def service_of(cluster: Cluster, name: str) -> str:
    return kubectl_for(cluster, name, "get", "service", name, "--output=jsonpath={.spec.clusterIP}")


def seen(cluster: Cluster, client: str, address: str) -> str:
    """Return the address that a server sees of a pod, or "" if the pod gets no answer."""
    return kubectl_for(cluster, client, "exec", client, "--", *PYTHON, CLIENT, address, check=False)


def await_seen(cluster: Cluster, client: str, address: str) -> str:
    return until(f"{client} reaches {address}", partial(seen, cluster, client, address), 60)


def reaches_the_api_server(machine: Machine) -> bool:
    status = ("--output", "/dev/null", "--write-out", "%{http_code}")
    return curl(machine, "--insecure", *status, f"https://{API_SERVER}/readyz") != "000"


def curl(machine: Machine, *arguments: str) -> str:
    return machine.run("curl", "--silent", "--noproxy", "*", "--max-time", "5", *arguments, check=False)


def test_the_last_step_of_the_installation_passes_and_status_is_clean(cluster: Cluster) -> None:
    assert sorted(re.findall(r"(node\d) +ok: ", cluster.shell(CHECK))) == ["node1", "node2"]
    for machine in cluster.machines:
        assert ask(cluster, machine, "status")["warnings"] == []


def test_a_pod_of_a_pool_keeps_its_address_through_a_service(cluster: Cluster, pods: dict[str, Pod]) -> None:
    assert pods["team-1"].address.startswith("10.50.0.")
    for client, server in [
        ("team-1", "plain-1"),
        ("team-1", "plain-2"),
        ("team-1", "team-2"),
        ("plain-1", "team-1"),
        ("plain-1", "team-2"),
    ]:
        assert await_seen(cluster, client, service_of(cluster, server)) == pods[client].address, (client, server)
    assert await_seen(cluster, "team-1", service_of(cluster, "team-1")) != pods["team-1"].address


def test_a_service_of_a_network_answers_all_pods_and_its_pods_stay_closed(
    cluster: Cluster, pods: dict[str, Pod]
) -> None:
    assert await_seen(cluster, "prod-1", pods["prod-2"].address) == pods["prod-1"].address
    for client in "plain-1", "team-1", "staging-1":
        for server in "prod-1", "prod-2":
            await_seen(cluster, client, service_of(cluster, server))
            assert seen(cluster, client, pods[server].address) == "", (client, server)


@pytest.mark.usefixtures("pods")
def test_pods_of_a_network_reach_the_services_of_the_cluster_on_every_node(cluster: Cluster) -> None:
    for client in "prod-1", "prod-2":
        for server in "plain-1", "plain-2":
            await_seen(cluster, client, service_of(cluster, server))
        assert kubectl_for(cluster, client, "exec", client, "--", *PYTHON, CONNECT, API_SERVER) == "connected"


@pytest.mark.usefixtures("pods")
def test_a_local_load_balancer_and_the_api_server_answer_only_if_kube_proxy_has_the_range(cluster: Cluster) -> None:
    second = cluster.machines[1]
    local = json.dumps({"spec": {"externalTrafficPolicy": "Local"}})
    balancer = ("--name=balancer", "--type=LoadBalancer", "--port=80", f"--overrides={local}")
    cluster.kubectl("expose", "pod", "plain-1", *balancer)
    status = json.dumps({"status": {"loadBalancer": {"ingress": [{"ip": BALANCER}]}}})
    cluster.kubectl("patch", "service", "balancer", "--subresource=status", f"--patch={status}")
    await_seen(cluster, "plain-2", BALANCER)
    assert reaches_the_api_server(second)

    cluster.start_proxy(second, "")
    try:
        until("the load balancer is silent", lambda: not seen(cluster, "plain-2", BALANCER), 60)
        assert not reaches_the_api_server(second)
    finally:
        cluster.start_proxy(second, PODS)
    await_seen(cluster, "plain-2", BALANCER)


def test_metrics_need_the_token_and_the_token_changes_nothing(cluster: Cluster) -> None:
    secret = cluster.kubectl(*DAEMONS, "get", "secret/ringipam-metrics", "--output=jsonpath={.data.token}")
    token = ("--header", f"Authorization: Bearer {b64decode(secret).decode()}")
    for machine in cluster.machines:
        server = ("--cacert", "/etc/kubernetes/metrics.crt", "--resolve", f"ringipam:6785:{machine.address}")
        fetch = partial(curl, cluster.control, *server, "--write-out", "%{http_code}")

        assert 'ringipam_state{state="ready"} 1' in fetch(*token, "https://ringipam:6785/metrics")
        assert fetch("https://ringipam:6785/metrics").endswith("401")
        assert fetch(*token, "--json", '{"id": "web"}', "https://ringipam:6785/v1/leases").endswith("403")


def test_the_pages_command_clears_the_condition_of_an_earlier_network(cluster: Cluster) -> None:
    def is_tainted() -> bool:
        return "network-unavailable" in cluster.kubectl("get", "node", "node2", "--output=jsonpath={.spec.taints}")

    show, clear = commands("After another pod network")
    left = json.dumps({"status": {"conditions": [{"type": "NetworkUnavailable", "status": "True"}]}})
    cluster.kubectl("patch", "node", "node2", "--subresource=status", f"--patch={left}")
    until("the node is tainted", is_tainted)
    assert re.search("node2 +True", cluster.shell(show))

    cluster.shell(clear)

    until("the taint is gone", lambda: not is_tainted())
    assert "True" not in cluster.shell(show)
    cluster.shell(NODES_READY)
