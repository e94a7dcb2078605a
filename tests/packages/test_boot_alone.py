"""Containers that start at a boot get their addresses, although the host waits 20 s for members that are off."""

import json
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from daemons import until
from debians import DOCKER_28, MARKS, PODMAN_5, Debian, System, build_package, two_hosts
from engines import PAUSE, image

from ringipam.core.identity.history import REBOOT_MS

pytestmark = [pytest.mark.beyond_ci, *MARKS, pytest.mark.feature("setup")]
WAIT_S = 120
SERVICE = """
[Unit]
After={after}
[Service]
{settings}
[Install]
WantedBy=multi-user.target
"""
CONTAINERD = f"""
version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{PAUSE}"
restrict_oom_score_adj = true
containerd.snapshotter = "native"
containerd.runtimes.runc.runtime_type = "io.containerd.runc.v2"
containerd.runtimes.runc.options.BinaryName = "/usr/local/bin/runc-without-limits"
"""
RUNC = """#!/usr/bin/python3
# The machine of the test may keep the controllers of limits in cgroup v1.
import json, os, sys
if "--bundle" in sys.argv:
    path = sys.argv[sys.argv.index("--bundle") + 1] + "/config.json"
    with open(path) as file:
        spec = json.load(file)
    spec["linux"]["resources"] = {}
    with open(path, "w") as file:
        json.dump(spec, file)
os.execvp("runc", ["runc", *sys.argv[1:]])
"""
FOR_KUBELET = """
# The kernel belongs to the machine of the test. The kubelet gets an empty log, and files as its settings.
ln -sf /dev/null /dev/kmsg
for setting in kernel/panic=10 kernel/panic_on_oops=1 vm/overcommit_memory=1 vm/panic_on_oom=0; do
    file=$(mktemp -p /run)
    echo "${setting#*=}" > "$file"
    busybox mount --bind "$file" "/proc/sys/${setting%=*}"
done
"""
KUBELET = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1",
    "kind": "KubeletConfiguration",
    "authentication": {"webhook": {"enabled": False}},
    "authorization": {"mode": "AlwaysAllow"},
    "cgroupsPerQOS": False,
    "enforceNodeAllocatable": [],
    "evictionHard": {"nodefs.available": "0%", "imagefs.available": "0%"},
    "failSwapOn": False,
    "localStorageCapacityIsolation": False,
    "featureGates": {"KubeletInUserNamespace": True},  # it may not change the kernel's settings
    "staticPodPath": "/root/pods",
}
POD = {
    "apiVersion": "v1",
    "kind": "Pod",
    "metadata": {"name": "web"},
    "spec": {"containers": [{"name": "web", "image": PAUSE, "imagePullPolicy": "Never"}]},
}


@pytest.fixture(scope="module")
def package(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return build_package(tmp_path_factory.mktemp("dist"))


@contextmanager
def host_whose_member_is_off(system: System, package: Path, directory: Path) -> Iterator[Debian]:
    with two_hosts(system, package, directory) as lan:
        host1, host2 = lan.hosts
        for host in lan.hosts:
            host.run("apt-get install -y ./dist/*.deb")
        host1.run("ringipam setup --yes")
        host2.write("password", host1.run("cat /etc/ringipam/password"))
        host2.run("ringipam setup host1 --password-file password --yes; ringipam allocate probe")
        host2.power_off()
        yield host1


def add_service(host: Debian, name: str, after: str, *settings: str) -> None:
    text = SERVICE.format(after=after, settings="\n".join(settings))
    host.machine.path(f"/etc/systemd/system/{name}.service").write_text(text)
    host.run(f"systemctl enable {name}")


def moment_ms(host: Debian, unit: str, event: str) -> int:
    return int(host.run(f"systemctl show --value -p {event}TimestampMonotonic {unit}")) // 1_000


def reboot_and_wait(host: Debian, *runtimes: str) -> None:
    host.reboot()
    ready_ms = moment_ms(host, "ringipam", "ActiveEnter")
    assert ready_ms - moment_ms(host, "ringipam", "InactiveExit") >= REBOOT_MS
    assert all(moment_ms(host, runtime, "InactiveExit") >= ready_ms for runtime in runtimes)


def leased(host: Debian) -> set[str]:
    return {lease["address"].partition("/")[0] for lease in json.loads(host.run("ringipam list --json"))["leases"]}


def add_cni(host: Debian) -> None:
    host.run("mkdir -p /opt/cni/bin; ln -s /usr/lib/cni/ptp /usr/lib/cni/portmap /usr/lib/cni/loopback /opt/cni/bin/")
    host.run("ringipam setup --yes --cni")


def test_docker_and_a_container_whose_unit_does_not_wait_for_ringipam(package: Path, tmp_path: Path) -> None:
    with host_whose_member_is_off(DOCKER_28, package, tmp_path) as host:
        host.add_image("docker")
        host.run("docker network create --ipam-driver ringipam web")
        host.run("docker run -d --name c1 --restart always --network web busybox sleep 1d")
        add_cni(host)
        # It calls the plugin once, as Podman does for a Quadlet.
        host.write("early.json", json.dumps({"cniVersion": "1.0.0", "name": "early", "ipam": {"type": "ringipam"}}))
        call = "CNI_COMMAND=ADD CNI_CONTAINERID=early CNI_NETNS=/proc/1/ns/net CNI_IFNAME=eth9 CNI_PATH=/opt/cni/bin"
        start = f"ExecStart=/bin/sh -c '{call} /opt/cni/bin/ringipam </root/early.json >/run/early.json'"
        add_service(host, "early", "network-online.target", "Type=oneshot", "RemainAfterExit=yes", start)

        reboot_and_wait(host, "docker", "containerd")

        assert host.run("docker exec c1 hostname -i") in leased(host)
        assert moment_ms(host, "early", "InactiveExit") < moment_ms(host, "ringipam", "ActiveEnter") - REBOOT_MS // 2
        assert json.loads(host.run("cat /run/early.json"))["ips"][0]["address"].partition("/")[0] in leased(host)

        host.run("systemctl restart ringipam")
        assert moment_ms(host, "ringipam", "ActiveEnter") - moment_ms(host, "ringipam", "InactiveExit") < REBOOT_MS


@pytest.mark.needs("kubelet")
def test_a_kubelet(package: Path, tmp_path: Path) -> None:
    with host_whose_member_is_off(DOCKER_28, package, tmp_path) as host:
        add_cni(host)
        host.machine.path("/etc/containerd/config.toml").write_text(CONTAINERD)
        host.write("runc", RUNC)
        host.machine.path("/root/pause.tar").write_bytes(image(PAUSE, "/bin/sleep", "1000000"))
        host.run("install runc /usr/local/bin/runc-without-limits; systemctl restart containerd; mkdir pods")
        host.run("ctr --namespace k8s.io images import --local --snapshotter native pause.tar")
        host.write("kubelet.json", json.dumps(KUBELET))
        host.write("pods/web.json", json.dumps(POD))
        kubelet = host.machine.receive(Path(str(shutil.which("kubelet"))))
        host.write("prepare", FOR_KUBELET)
        start = f"ExecStart={kubelet} --config /root/kubelet.json"
        add_service(host, "kubelet", "containerd.service", "ExecStartPre=sh -e /root/prepare", start)

        reboot_and_wait(host, "kubelet")

        def addresses_of_pods() -> list[str]:
            shown = "ip -all netns exec ip -4 -o addr show scope global | grep -o 'inet [0-9.]*' | cut -c 6-"
            return host.run(shown).split()

        (address,) = until("the pod has an address", addresses_of_pods, WAIT_S)
        assert address in leased(host)


@pytest.mark.feature("podman")
def test_podman_5(package: Path, tmp_path: Path) -> None:
    with host_whose_member_is_off(PODMAN_5, package, tmp_path) as host:
        host.run("printf '[containers]\\npids_limit = 0\\n' > /etc/containers/containers.conf")
        host.add_image("podman")
        host.run("ringipam podman create web; systemctl enable podman-restart")
        host.run("podman run -d --name c1 --restart always --network web busybox sleep 1d")

        reboot_and_wait(host, "podman-restart")

        address = host.run("podman exec c1 hostname -i")
        assert "podman" in host.run(f"ringipam why {address}")
