"""A real API server with etcd and RBAC, on one host of a lab. Its Nodes have no kubelets."""

import json
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from daemons import until
from lab import Host, run

PROGRAMS = ("etcd", "kube-apiserver", "kubectl")
PORT = 6443


class ControlPlane:
    def __init__(self, host: Host) -> None:
        self.host = host
        self.account = host.directory / "account"
        """As the kubelet mounts it into a pod."""
        self.environment = {"KUBERNETES_SERVICE_HOST": host.address, "KUBERNETES_SERVICE_PORT": str(PORT)}
        self._files = host.directory
        self._running: dict[str, subprocess.Popen[bytes]] = {}
        key = ec.generate_private_key(ec.SECP256R1())
        pem = key.private_bytes(Encoding.PEM, PrivateFormat.TraditionalOpenSSL, NoEncryption())
        (self._files / "sa.key").write_bytes(pem)
        (self._files / "tokens.csv").write_text("secret,admin,1,system:masters\n")
        (self._files / "kubeconfig").touch()
        self.account.mkdir()

    def _start(self, *command: str) -> None:
        with (self._files / command[0]).with_suffix(".log").open("a") as log:
            self._running[command[0]] = subprocess.Popen([*self.host.inside, *command], stdout=log, stderr=log)

    def start(self) -> None:
        files = self._files
        if "etcd" not in self._running:
            self._start("etcd", f"--data-dir={files}/etcd", "--unsafe-no-fsync")
        self._start(
            *("kube-apiserver", "--etcd-servers=http://127.0.0.1:2379", "--service-cluster-ip-range=10.96.0.0/24"),
            *(f"--advertise-address={self.host.address}", f"--cert-dir={files}", "--authorization-mode=RBAC"),
            *(f"--token-auth-file={files}/tokens.csv", "--service-account-issuer=https://kubernetes.default.svc"),
            *(f"--service-account-key-file={files}/sa.key", f"--service-account-signing-key-file={files}/sa.key"),
        )
        until("the API server has a certificate", (files / "apiserver.key").exists, 120)
        until("the API server is ready", lambda: self.kubectl("get", "--raw=/readyz", check=False) == "ok", 120)

    def stop(self, *programs: str) -> None:
        for program in programs or list(self._running):
            process = self._running.pop(program)
            process.kill()
            process.wait(20)

    def kubectl(self, *arguments: str, check: bool = True, given: object = None) -> str:
        files = self._files
        known = f"--kubeconfig={files}/kubeconfig", f"--cache-dir={files}/cache", "--token=secret"
        server = f"--server=https://{self.host.address}:{PORT}", f"--certificate-authority={files}/apiserver.crt"
        command = *self.host.inside, "kubectl", *known, *server, "--request-timeout=30s", *arguments
        return run(*command, check=check, input_text=json.dumps(given)).strip()

    def add_account(self, name: str, directory: Path, *, reads_nodes: bool = True) -> None:
        """Create a service account, and put its token into the directory."""
        self.kubectl("create", "serviceaccount", name)
        if reads_nodes:
            self.kubectl("create", "clusterrole", name, "--verb=list", "--resource=nodes")
            binding = f"--clusterrole={name}", f"--serviceaccount=default:{name}"
            self.kubectl("create", "clusterrolebinding", name, *binding)
        (directory / "ca.crt").write_bytes((self._files / "apiserver.crt").read_bytes())
        (directory / "token").write_text(self.kubectl("create", "token", name))

    def add_nodes(self, addresses: dict[str, str]) -> None:
        """Create a Node of each name, with this InternalIP unless that is empty."""
        items = [
            {
                "apiVersion": "v1",
                "kind": "Node",
                "metadata": {"name": name},
                "status": {
                    "addresses": [
                        {"type": "Hostname", "address": name},
                        *([{"type": "InternalIP", "address": address}] if address else []),
                    ]
                },
            }
            for name, address in addresses.items()
        ]
        self.kubectl(
            "create", "--validate=false", "-f", "-", given={"apiVersion": "v1", "kind": "List", "items": items}
        )


@contextmanager
def control_plane(host: Host) -> Iterator[ControlPlane]:
    plane = ControlPlane(host)
    try:
        plane.start()
        plane.add_account("ringipam", plane.account)
        yield plane
    finally:
        plane.stop()
