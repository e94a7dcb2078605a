"""A Kubernetes cluster on machines, made of the real programs.

One machine runs etcd, the API server and the controllers. Each node runs a kubelet and kube-proxy. Pods have only the
rights that RBAC gives to their service accounts. Unlike on a cluster made by kubeadm, the programs of Kubernetes
themselves are administrators, and there is no DNS.
"""

import json
import sys
import sysconfig
from collections.abc import Sequence
from pathlib import Path

from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from daemons import until
from engines import CONTAINERD_CONFIG, Containerd, image
from machine import PLUGINS, Machine, Running

PROGRAMS = ("etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubelet", "kube-proxy", "kubectl")
SERVICES = "10.96.0.0/12"  # the default of kubeadm
PODS = "10.48.0.0/12"
KUBECONFIG = "/etc/kubernetes/kubeconfig"
VOLUME_PLUGINS = "/var/lib/kubelet/volume-plugins"  # the default is below /usr, which belongs to the whole system
KUBECTL = ("env", f"KUBECONFIG={KUBECONFIG}", "HOME=/run/admin", "timeout", "180")
RUNTIME = """
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
runtime_type = "io.containerd.runc.v2"
base_runtime_spec = "/etc/containerd/base.json"
"""

# The kubelet writes these settings of the whole system. If they are as it wants them, it leaves them alone.
KERNEL_SETTINGS = {"vm/overcommit_memory": 1, "vm/panic_on_oom": 0, "kernel/panic": 10, "kernel/panic_on_oops": 1}
CREDENTIALS = """
apiVersion: v1
kind: Config
clusters: [{{name: lab, cluster: {{server: "https://{server}:6443", insecure-skip-tls-verify: true}}}}]
users: [{{name: admin, user: {{token: secret}}}}]
contexts: [{{name: lab, context: {{cluster: lab, user: admin}}}}]
current-context: lab
"""


class Cluster:
    """Nodes `node1`, `node2`, … on these machines, which are running. They have neither CNI plugins nor a network.

    The API server runs on `control`, or else on the first node. Each node has the images of busybox and `ringipam`.
    """

    def __init__(
        self,
        machines: Sequence[Machine],
        ringipam: str,
        control: Machine | None = None,
        *,
        for_wireguard_go: bool = False,
    ) -> None:
        self.machines: list[Machine] = []
        self.control = control or machines[0]
        self._ringipam, self._for_wireguard_go = ringipam, for_wireguard_go
        self._proxies: dict[str, Running] = {}
        self._connect(self.control)
        self._start_control_plane()
        self.add(*machines)

    def add(self, *machines: Machine) -> None:
        for machine in machines:
            if machine is not self.control:
                self._connect(machine)
            self._start_node(machine)
        self.machines += machines
        expected = {f"node/node{machine.number}" for machine in machines}
        until("the nodes are known", lambda: expected <= set(self.names("nodes")), 120)

    def shell(self, command: str, check: bool = True) -> str:
        """Run a command in /etc/kubernetes beside the API server, where `kubectl` and `helm` are administrators."""
        return self.control.run(*KUBECTL, "sh", "-c", f"cd /etc/kubernetes && {command}", check=check)

    def _connect(self, machine: Machine) -> None:
        connect(machine)
        machine.write(KUBECONFIG, CREDENTIALS.format(server=self.control.address))

    def kubectl(self, *arguments: str, check: bool = True) -> str:
        return self.control.run(*KUBECTL, "kubectl", *arguments, check=check).strip()

    def names(self, kind: str, *options: str) -> list[str]:
        return self.kubectl("get", kind, *options, "-o", "name").split()

    def _start_control_plane(self) -> None:
        first, key = self.control, "/etc/kubernetes/sa.key"
        first.write("/etc/kubernetes/tokens.csv", "secret,admin,1,system:masters\n")
        first.write(key, new_key())
        first.start("etcd", "--data-dir=/run/etcd", "--unsafe-no-fsync", log="log.etcd")
        first.start(
            *("kube-apiserver", "--etcd-servers=http://127.0.0.1:2379", f"--service-cluster-ip-range={SERVICES}"),
            *(f"--advertise-address={first.address}", "--cert-dir=/run/kubernetes", "--authorization-mode=RBAC"),
            "--token-auth-file=/etc/kubernetes/tokens.csv",
            *(f"--service-account-key-file={key}", f"--service-account-signing-key-file={key}"),
            *(
                "--service-account-issuer=https://kubernetes.default.svc",
                "--kubelet-preferred-address-types=InternalIP",
            ),
            log="log.apiserver",
        )
        until("the API server is ready", lambda: self.kubectl("get", "--raw=/readyz", check=False) == "ok", 180)
        known = (f"--kubeconfig={KUBECONFIG}", "--leader-elect=false")
        first.start("kube-scheduler", *known, log="log.kube-scheduler")
        plugins = f"--flex-volume-plugin-dir={VOLUME_PLUGINS}"
        authority = "--root-ca-file=/run/kubernetes/apiserver.crt"
        first.start("kube-controller-manager", *known, plugins, authority, log="log.kube-controller-manager")

    def _start_node(self, machine: Machine) -> None:
        containerd = Containerd(machine)
        containerd.prepare()
        lend_programs(containerd, for_wireguard_go=self._for_wireguard_go)
        containerd.launch()
        containerd.import_pause()
        containerd.import_image(image("docker.io/library/busybox:1.36"))
        env = ["PATH=/lent/bin:/usr/sbin:/usr/bin:/bin", "PYTHONPATH=/lent/source:/lent/packages"]
        containerd.import_image(image(self._ringipam, "ringipam", env=env))
        create_cgroups(machine.cgroup)
        for setting, value in KERNEL_SETTINGS.items():
            machine.write(f"/run/sysctl/{setting}", f"{value}\n")
            machine.run("mount", "--bind", f"/run/sysctl/{setting}", f"/proc/sys/{setting}")
        settings = {
            "apiVersion": "kubelet.config.k8s.io/v1beta1",
            "kind": "KubeletConfiguration",
            "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
            "authorization": {"mode": "AlwaysAllow"},
            "cgroupDriver": "cgroupfs",
            "cgroupRoot": machine.cgroup,
            "containerRuntimeEndpoint": "unix:///run/containerd/containerd.sock",
            "enforceNodeAllocatable": [],
            "evictionHard": {"nodefs.available": "0%", "imagefs.available": "0%"},  # the disk is shared with others
            "failSwapOn": False,
            "failCgroupV1": False,
            "volumePluginDir": VOLUME_PLUGINS,
        }
        machine.write("/etc/kubernetes/kubelet.json", json.dumps(settings))
        known = (f"--kubeconfig={KUBECONFIG}", f"--hostname-override=node{machine.number}")
        address = f"--node-ip={machine.address}"
        machine.start("kubelet", *known, address, "--config=/etc/kubernetes/kubelet.json", log="log.kubelet")
        self.start_proxy(machine, PODS)

    def start_proxy(self, machine: Machine, cluster_cidr: str) -> None:
        """Start kube-proxy on a node, in place of the one that runs there."""
        if machine.name in self._proxies:
            self._proxies[machine.name].stop()
        options = [f"--kubeconfig={KUBECONFIG}", f"--hostname-override=node{machine.number}"]
        if cluster_cidr:
            options.append(f"--cluster-cidr={cluster_cidr}")
        # The limits of connection tracking belong to the whole system, so kube-proxy leaves them alone.
        limits = ("max-per-core", "tcp-timeout-established", "tcp-timeout-close-wait")
        options += [f"--conntrack-{limit}=0" for limit in limits]
        self._proxies[machine.name] = machine.start("kube-proxy", *options, log="log.kube-proxy")


def lend_programs(containerd: Containerd, *, for_wireguard_go: bool = False) -> None:
    """Mount Python, ringipam, iptables and the standard plugins of this system into all containers.

    The image of the tests lacks them. As the runtime adds the mounts, charts and manifests are installed unchanged.
    """
    lent = {path: path for path in ("/usr/bin", "/usr/sbin", "/usr/lib", "/lib", "/lib64", "/etc/alternatives")}
    lent |= {"/usr/local/lib/cni": str(PLUGINS), "/lent/bin": "/opt/lent", "/lent/python": sys.base_prefix}
    lent |= {"/lent/source": str(Path.cwd()), "/lent/packages": sysconfig.get_path("purelib")}
    python = f"/lent/python/bin/python{sysconfig.get_python_version()}"
    for name, command in ("python", python), ("ringipam", f"{python} -m ringipam"):
        containerd.machine.write(f"/opt/lent/{name}", f'#!/bin/sh\nexec {command} "$@"\n')
        containerd.machine.root(f"/opt/lent/{name}").chmod(0o755)
    spec = json.loads(containerd("oci", "spec"))
    for inside, outside in lent.items():
        spec["mounts"].append({"destination": inside, "source": outside, "type": "bind", "options": ["rbind", "ro"]})
    if for_wireguard_go:  # the chart needs the kernel's WireGuard, which the machine of the test may lack
        tun = {"type": "c", "major": 10, "minor": 200}
        spec["linux"]["devices"] = [{"path": "/dev/net/tun", "fileMode": 0o666, **tun}]
        spec["linux"]["resources"]["devices"].append({"allow": True, "access": "rw", **tun})
        spec["mounts"].append({"destination": "/run/wireguard", "source": "tmpfs", "type": "tmpfs"})
    containerd.machine.write("/etc/containerd/base.json", json.dumps(spec))
    containerd.machine.write("/etc/containerd/config.toml", CONTAINERD_CONFIG + RUNTIME)


def new_key() -> str:
    """Return a private key, which the API server needs for service accounts."""
    key = ec.generate_private_key(ec.SECP256R1())
    return key.private_bytes(Encoding.PEM, PrivateFormat.TraditionalOpenSSL, NoEncryption()).decode()


def connect(machine: Machine) -> None:
    """Give the machine's address to its network card, and add a default route, which addresses of services need.

    With the address on a bridge and `bridge-nf-call-iptables`, a node port does not forward to the node that asks.
    """
    steps = f"link del br0\naddr add {machine.address}/24 dev eth0\nroute add default via 192.168.77.254\n"
    machine.run("ip", "-batch", "-", input_text=steps)


def create_cgroups(name: str) -> None:
    """Create the control group that the kubelet of a machine uses as its root."""
    top = Path("/sys/fs/cgroup")
    for root in [top] if (top / "cgroup.controllers").exists() else top.iterdir():
        if not root.is_symlink():
            (root / name.lstrip("/")).mkdir(exist_ok=True)
