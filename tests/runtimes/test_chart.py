"""What the Helm chart renders without a cluster, and what it refuses. test_kubernetes.py installs it."""

import json
import os
import shutil
import subprocess
import tomllib
from pathlib import Path
from typing import Any

import pytest
import yaml
from manifest import CHART, COMMAND, MANIFEST, VALUES, current, template

from packages.tools import VERSION
from ringipam.cli import build_parser
from ringipam.model.hostport import parse_endpoint

pytestmark = [pytest.mark.long, pytest.mark.needs("helm"), pytest.mark.feature("nodes")]


def rendered(*options: str, **values: object) -> dict[str, Any]:
    """Return the documents by their kind."""
    done = template(*VALUES, *options, *(f"--set-json={name}={json.dumps(value)}" for name, value in values.items()))
    assert done.returncode == 0, done.stderr
    return {document["kind"]: document for document in yaml.safe_load_all(done.stdout)}


def test_the_plain_manifest_is_fresh() -> None:
    assert MANIFEST.read_text() == current(), f"run {COMMAND}"
    chart = yaml.safe_load((CHART / "Chart.yaml").read_text())
    assert chart["version"] == chart["appVersion"] == VERSION


def test_the_plain_manifest_sets_no_password_and_removes_no_node() -> None:
    secret, *_, daemons = yaml.safe_load_all(MANIFEST.read_text())

    assert (secret["kind"], secret["stringData"], "data" in secret) == ("Secret", None, False)
    assert "--kubernetes-remove-deleted" not in daemons["spec"]["template"]["spec"]["containers"][0]["args"]


@pytest.mark.parametrize(
    ("options", "advice"),
    [
        (["--set=init=observer"], "set existingSecret"),
        (["--set=existingSecret=ours"], "set init to seed="),
        (["--set=existingSecret=ours", "--set=init=alone"], "set init to seed="),
        ([*VALUES, "--namespace=default"], "add --namespace kube-system"),
        ([*VALUES, "--set=iprange=10.0.0.0/16"], "iprange"),
        ([*VALUES, "--set=ipranges={10.0.0.0}"], "ipranges"),
        ([*VALUES, "--set-string=removeDeletedNodes=false"], "removeDeletedNodes"),
        ([*VALUES, "--set-string=tunnels=false"], "tunnels"),
        ([*VALUES, "--set=removeDeletedNodes=true", "--set=nameField=status.hostIP"], "leave nameField alone"),
        ([*VALUES, r"--set=podLabels.app\.kubernetes\.io/name=ours"], "take it out of podLabels"),
        ([*VALUES, "--set=podLabels.tier=1"], "podLabels"),
        ([*VALUES, "--set=updateStrategy.type=Recreate"], "updateStrategy"),
        ([*VALUES, "--set=updateStrategy.rollingUpdate.maxSurge=1"], "take maxSurge out"),
        ([*VALUES, "--set=metrics.enabled=true"], "set metrics.tokenSecret"),
        ([*VALUES, "--set=metrics.enabled=true,metrics.tokenSecret=ringipam"], "a Secret of its own"),
        ([*VALUES, "--set=metrics.enabled=true,metrics.tokenSecret=ours,metrics.port=6783"], "another metrics.port"),
    ],
)
def test_unsafe_and_mistyped_values_are_refused(options: list[str], advice: str) -> None:
    done = template(*options)

    assert (done.returncode, done.stdout) == (1, "")
    assert advice in done.stderr


def test_values_reach_the_commands_and_their_files() -> None:
    ranges = ["10.48.0.0/12", "fd48::/112"]
    found = rendered(
        ipranges=ranges,
        subnets=ranges,
        peers=["192.168.77.9"],
        removeDeletedNodes=True,
        installArgs=["--mtu=1400"],
        launchArgs=["--dns"],
        cniBinDir="/home/kubernetes/bin",
        image={"repository": "localhost/ours", "tag": "7"},
    )

    pod, files = found["DaemonSet"]["spec"]["template"]["spec"], found["ConfigMap"]["data"]
    containers = [*pod["initContainers"], *pod["containers"]]
    install, launch = (build_parser().parse_args(container["args"]) for container in containers)
    config = tomllib.loads(files["ringipam.toml"])
    assert "Secret" not in found
    assert (install.subnet, install.mtu) == (ranges, 1400)
    assert (launch.kubernetes_peers, launch.kubernetes_remove_deleted, launch.dns) == (True, True, True)
    assert (config["iprange"], config["peers"]) == (ranges, ["192.168.77.9"])
    assert json.loads(files["status.json"])["ipam"]["ranges"] == [[{"subnet": one}] for one in ranges]
    assert {container["image"] for container in containers} == {"localhost/ours:7"}
    assert "/home/kubernetes/bin" in [volume.get("hostPath", {}).get("path") for volume in pod["volumes"]]


def test_tunnels_are_off_by_default_and_need_no_more_rights() -> None:
    plain, tunnelled = (one["DaemonSet"]["spec"]["template"]["spec"] for one in (rendered(), rendered(tunnels=True)))

    for kind in "initContainers", "containers":
        assert "--tunnels" not in plain[kind][0]["args"]
        assert build_parser().parse_args(tunnelled[kind][0]["args"]).tunnels
        tunnelled[kind][0]["args"].remove("--tunnels")
    assert tunnelled["containers"][0]["ports"].pop()["protocol"] == "UDP"
    assert tunnelled == plain


def test_metrics_are_off_by_default_and_are_served_only_for_a_token_that_reads() -> None:
    metrics = {"enabled": True, "port": 9785, "tokenSecret": "reader", "tlsSecret": "certificate"}
    plain = rendered()["DaemonSet"]["spec"]["template"]["spec"]
    pod = rendered(metrics=metrics)["DaemonSet"]["spec"]["template"]["spec"]

    daemon = pod["containers"][0]
    launch = build_parser().parse_args(daemon["args"])
    secrets = [source["secret"] for source in pod["volumes"][0]["projected"]["sources"] if "secret" in source]
    files = {f"/etc/ringipam/{item['path']}": secret["name"] for secret in secrets for item in secret["items"]}
    assert not any(argument.startswith("--http") for argument in plain["containers"][0]["args"])
    assert "http_token_file" not in launch
    assert files[str(launch.http_read_token_file)] == "reader"
    assert files[str(launch.http_cert)] == files[str(launch.http_key)] == "certificate"
    for address in "192.168.77.1", "fd77::1":
        assert parse_endpoint(launch.http.replace("$(NODE_IP)", address)) == (address, 9785)
    assert daemon["ports"][-1] == {"name": "metrics", "containerPort": 9785, "hostPort": 9785, "protocol": "TCP"}
    assert daemon["securityContext"] == plain["containers"][0]["securityContext"]


def test_only_dns_adds_a_right() -> None:
    plain, with_dns = (
        rendered(launchArgs=args)["DaemonSet"]["spec"]["template"]["spec"] for args in (["--tag=dns"], ["--dns"])
    )
    ordinary, daemon = plain["containers"][0], with_dns["containers"][0]

    rights = ordinary["securityContext"]["capabilities"]
    assert rights == {"drop": ["ALL"], "add": ["NET_ADMIN", "NET_RAW", "SYS_PTRACE"]}
    assert daemon["securityContext"]["capabilities"]["add"].pop() == "NET_BIND_SERVICE"
    assert (ordinary["args"].pop(), daemon["args"].pop()) == ("--tag=dns", "--dns")
    assert with_dns == plain


def test_by_default_the_daemon_runs_on_every_linux_node_and_one_is_replaced_at_a_time() -> None:
    daemons = rendered()["DaemonSet"]["spec"]
    pod = daemons["template"]["spec"]

    assert (pod["nodeSelector"], pod["tolerations"]) == ({"kubernetes.io/os": "linux"}, [{"operator": "Exists"}])
    assert "affinity" not in pod
    assert daemons["updateStrategy"] == {"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": 1}}


def test_the_usual_values_of_charts_reach_the_pods() -> None:
    term = {"matchExpressions": [{"key": "type", "operator": "NotIn", "values": ["virtual"]}]}
    affinity = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}}
    tolerations = [{"key": "node.kubernetes.io/not-ready", "operator": "Exists"}]
    annotations = {"prometheus.io/scrape": "true", "kubectl.kubernetes.io/default-container": "install"}

    daemons = rendered(
        nodeSelector={"rack": "7"},
        tolerations=tolerations,
        affinity=affinity,
        podAnnotations=annotations,
        podLabels={"team": "network"},
        updateStrategy={"rollingUpdate": {"maxUnavailable": "10%"}},
    )["DaemonSet"]["spec"]

    pod, metadata = daemons["template"]["spec"], daemons["template"]["metadata"]
    assert pod["nodeSelector"] == {"kubernetes.io/os": "linux", "rack": "7"}
    assert (pod["tolerations"], pod["affinity"]) == (tolerations, affinity)
    assert metadata["annotations"].pop("checksum/config")
    assert metadata["annotations"] == annotations
    assert daemons["selector"]["matchLabels"] == {"app.kubernetes.io/name": "ringipam"}
    assert metadata["labels"] == {"app.kubernetes.io/name": "ringipam", "team": "network"}
    assert daemons["updateStrategy"] == {"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": "10%"}}
    assert rendered(updateStrategy={"type": "OnDelete"})["DaemonSet"]["spec"]["updateStrategy"] == {"type": "OnDelete"}


@pytest.mark.parametrize("enabled", [True, False])
def test_a_parent_chart_switches_the_dependency_on_and_off(tmp_path: Path, enabled: bool) -> None:
    dependency = {"name": "ringipam", "version": VERSION, "condition": "ringipam.enabled"}
    parent = {"apiVersion": "v2", "name": "platform", "version": "1.0.0", "dependencies": [dependency]}
    values = {"ringipam": {"enabled": enabled, "init": "observer", "existingSecret": "ours"}}
    (tmp_path / "Chart.yaml").write_text(yaml.safe_dump(parent))
    (tmp_path / "values.yaml").write_text(yaml.safe_dump(values))
    shutil.copytree(CHART, tmp_path / "charts/ringipam")
    command = ["helm", "template", "platform", str(tmp_path), "--namespace=kube-system", f"--kubeconfig={os.devnull}"]

    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=60)

    assert done.returncode == 0, done.stderr
    assert ("kind: DaemonSet" in done.stdout) == enabled


def test_changed_settings_restart_the_daemons() -> None:
    assert rendered()["DaemonSet"] != rendered(peers=["192.168.77.9"])["DaemonSet"]


def test_before_kubernetes_1_30_apparmor_is_set_by_an_annotation() -> None:
    pod = rendered("--kube-version=1.29.0")["DaemonSet"]["spec"]["template"]

    assert pod["metadata"]["annotations"]["container.apparmor.security.beta.kubernetes.io/daemon"] == "unconfined"
    assert "appArmorProfile" not in pod["spec"]["containers"][0]["securityContext"]
