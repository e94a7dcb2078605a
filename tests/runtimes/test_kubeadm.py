"""What docs/kubernetes.md says about kubeadm and the range. kubeadm only prints here, and creates no cluster."""

import re
import subprocess
from pathlib import Path

import pytest
import yaml
from installed import PAGE, yaml_blocks

pytestmark = [pytest.mark.root, pytest.mark.needs("kubeadm", "unshare"), pytest.mark.feature("nodes")]

# With these settings, kubeadm looks for no address, runtime or release.
NODE = """
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: {advertiseAddress: 192.168.77.1}
nodeRegistration: {name: node1, criSocket: "unix:///nonexistent"}
"""


def kubeadm(*arguments: str) -> subprocess.CompletedProcess[str]:
    command = ["unshare", "--net", "kubeadm", *arguments]
    return subprocess.run(command, capture_output=True, text=True, check=False, timeout=60)


def proxy_manifest(directory: Path, cluster: dict[str, object], *more: object) -> subprocess.CompletedProcess[str]:
    """Let kubeadm print what it would install as kube-proxy."""
    release = kubeadm("version", "--output=short").stdout.strip()
    documents = [yaml.safe_load(NODE), {**cluster, "kubernetesVersion": release}, *more]
    config = directory / "kubeadm.yaml"
    config.write_text(yaml.safe_dump_all(documents))
    return kubeadm("init", "phase", "addon", "kube-proxy", "--print-manifest", f"--config={config}")


def with_pod_subnet(subnet: str) -> dict[str, object]:
    """Return the configuration that `--pod-network-cidr` stands for."""
    return {"apiVersion": "kubeadm.k8s.io/v1beta4", "kind": "ClusterConfiguration", "networking": {"podSubnet": subnet}}


def test_kube_proxy_gets_the_range_of_the_chart_only_with_the_option(tmp_path: Path) -> None:
    (given,) = re.findall(r"kubeadm init --pod-network-cidr=([\d./]+)", PAGE)
    values = yaml.safe_load(yaml_blocks("From nothing to pods that reach each other")[0])

    assert [given] == values["ipranges"]
    assert f"clusterCIDR: {given}\n" in proxy_manifest(tmp_path, with_pod_subnet(given)).stdout
    assert 'clusterCIDR: ""\n' in proxy_manifest(tmp_path, with_pod_subnet("")).stdout


def test_two_families_are_refused_as_a_pod_subnet_and_reach_kube_proxy_by_the_pages_file(tmp_path: Path) -> None:
    cluster, proxy = yaml.safe_load_all(yaml_blocks("Tell kube-proxy the range")[0])

    refused = proxy_manifest(tmp_path, with_pod_subnet(proxy["clusterCIDR"]))
    printed = proxy_manifest(tmp_path, cluster, proxy)

    assert "mask 112 is smaller than the size of node subnet" in refused.stderr
    assert "clusterCIDR: 10.48.0.0/12,fd48::/112\n" in printed.stdout, printed.stderr
