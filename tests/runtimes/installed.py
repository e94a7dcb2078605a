"""Follows docs/kubernetes.md on a cluster, and looks at the result."""

import json
import re
from base64 import b64decode
from dataclasses import dataclass
from typing import Any

import yaml
from cluster import PROGRAMS, Cluster
from machine import Machine
from manifest import ROOT

NEEDS = (
    *("containerd", "ctr", "runc", "busybox", "nsenter", "unshare", "iptables", "helm", *PROGRAMS),
    *("cni:ptp", "cni:loopback", "cni:portmap"),
)
PAGE = (ROOT / "docs/kubernetes.md").read_text()
IMAGE = "localhost/" + re.findall(r"podman build -t (\S+)", PAGE)[0]
INSTALL = re.findall(r"(?m)^# (helm .*)", PAGE)[0]
DAEMONS = ("--namespace=kube-system",)


@dataclass(frozen=True)
class Pod:
    name: str
    address: str
    machine: Machine


def section(heading: str) -> str:
    """Return the page from this heading to the next."""
    return re.split(r"\n##+ ", PAGE.partition(f"## {heading}\n")[2])[0]


def yaml_blocks(heading: str) -> list[str]:
    return re.findall(r"(?s)```yaml\n(.*?)```", section(heading))


def commands(heading: str) -> list[str]:
    """Return the commands of `kubectl` and `helm` in a section."""
    found = re.findall(r"(?m)^# ((?:kubectl|helm) (?:.*\\\n)*.*)", section(heading))
    assert found, heading
    return found


def follow(cluster: Cluster, heading: str) -> None:
    for command in commands(heading):
        cluster.shell(command)


def write_values(cluster: Cluster, **more: object) -> None:
    """Put the chart where commands run, and the page's values with these changes."""
    values = yaml.safe_load(re.findall(r"(?s)```yaml\n(.*?)```", PAGE)[0])
    cluster.control.write("/etc/kubernetes/values.yaml", yaml.safe_dump(values | more))
    cluster.shell(f"cp -r {ROOT}/charts .")


def password(cluster: Cluster) -> str:
    return b64decode(cluster.kubectl(*DAEMONS, "get", "secret/ringipam", "-o", "jsonpath={.data.password}")).decode()


def daemon_on(cluster: Cluster, machine: Machine) -> str:
    (name,) = cluster.names("pods", *DAEMONS, f"--field-selector=spec.nodeName=node{machine.number}")
    return name


def ask(cluster: Cluster, machine: Machine, *command: str) -> Any:
    """Run a command of ringipam in the daemon's pod on this machine."""
    daemon = daemon_on(cluster, machine)
    return json.loads(cluster.kubectl(*DAEMONS, "exec", daemon, "--", "ringipam", *command, "--json"))


def pods_of(cluster: Cluster) -> list[Pod]:
    """Return the pods of the page's deployment."""
    machines = {machine.address: machine for machine in cluster.machines}
    found = json.loads(cluster.kubectl("get", "pods", "--selector=app=web", "--output=json"))["items"]
    return [Pod(pod["metadata"]["name"], pod["status"]["podIP"], machines[pod["status"]["hostIP"]]) for pod in found]


def leased(cluster: Cluster) -> set[str]:
    """Return the addresses that the daemons have leased to pods."""
    found = [lease for machine in cluster.machines for lease in ask(cluster, machine, "list")["leases"]]
    of_pods = [lease for lease in found if "ringipam.pod" in lease["labels"]]
    assert all("ringipam.netns-id" in lease["labels"] for lease in of_pods), "only a DEL would end these"
    return {lease["address"] for lease in of_pods}
