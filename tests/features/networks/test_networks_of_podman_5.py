"""Podman 5 with netavark joins networks, on two hosts with systemd (docs/networks.md)."""

from functools import partial
from pathlib import Path

import pytest
from daemons import until
from debians import MARKS, OUTSIDE, PODMAN_5, Debian, build_package, two_hosts

pytestmark = [pytest.mark.beyond_ci, *MARKS, pytest.mark.feature("setup", "routes", "dns", "podman")]
WAIT_S = 90
NETWORKS = "front", "back", "third"
API = "/run/podman-api.sock"
RUN = "podman run -d --cap-add NET_RAW --stop-signal KILL --dns 169.254.53.53 --dns-search ringipam.internal"


def let_the_service_read_podman(host: Debian) -> None:
    host.run("mkdir -p /etc/systemd/system/podman.socket.d")
    socket = f"[Socket]\nListenStream=\nListenStream={API}\nSocketGroup=ringipam\n"
    host.machine.path("/etc/systemd/system/podman.socket.d/test.conf").write_text(socket)
    host.run("systemctl daemon-reload; systemctl stop podman.service; systemctl restart podman.socket")
    host.run(f"""sed -i -e '/^watch/d' -e '1a watch = ["{API}"]' /etc/ringipam/ringipam.toml""")
    host.run("systemctl restart ringipam")


def test_a_container_in_two_networks_reaches_both_by_name_and_no_third(tmp_path: Path) -> None:
    with two_hosts(PODMAN_5, build_package(tmp_path), tmp_path) as lan:
        hosts = host1, host2 = lan.hosts
        for host in hosts:  # the machine of the test may keep the controller `pids` in cgroup v1
            host.run("printf '[containers]\\npids_limit = 0\\n' > /etc/containers/containers.conf")
            host.run("apt-get install -y ./dist/*.deb")
            host.add_image("podman")
        host1.run("ringipam setup --yes --dns")
        host2.write("password", host1.run("cat /etc/ringipam/password"))
        host2.run("ringipam setup host1 --password-file password --yes --dns")
        for host in hosts:
            let_the_service_read_podman(host)
        for host in hosts:
            host.wait_for_routes()
        for network in NETWORKS:
            host1.run(f"ringipam network create {network}")
            for host in hosts:
                host.run(f"ringipam podman create {network} --pool {network}")

        def start(host: Debian, name: str, *networks: str) -> list[str]:
            host.run(f"{RUN} --name {name} --network {','.join(networks)} busybox sleep 1d")
            shown = (f"{{{{.NetworkSettings.Networks.{network}.IPAddress}}}}" for network in networks)
            return host.run(f"podman inspect -f '{' '.join(shown)}' {name}").split()

        def reaches(host: Debian, source: str, target: str) -> bool:
            return host.succeeds(f"podman exec {source} ping -c 1 -W 2 {target}")

        far = {network: start(host2, f"{network}2", network)[0] for network in NETWORKS}
        both = start(host1, "both", "front", "back")
        (near,) = start(host1, "third1", "third")
        for target in "front2", "back2", OUTSIDE:
            until(f"both reaches {target}", partial(reaches, host1, "both", target), WAIT_S)
        for source, target in ("front2", "both"), ("back2", "both"), ("third2", "third1"):
            until(f"{source} reaches {target}", partial(reaches, host2, source, target), WAIT_S)

        assert "bad address" in host1.fails("podman exec both ping -c 1 -w 2 third2")
        closed = [(host1, "both", far["third"]), (host1, "both", near), (host2, "front2", far["back"])]
        closed += [(host, source, at) for host, source in ((host1, "third1"), (host2, "third2")) for at in both]
        assert [(source, at) for host, source, at in closed if reaches(host, source, at)] == []

        # netavark reads its whole table at each start and end of a container, and fails on a rule that it cannot parse.
        until("our rules are there", lambda: "saddr . ip daddr" in host1.run("nft list table inet netavark"), WAIT_S)
        host1.run("podman restart -t 0 both; podman rm -f third1")
        for network in "front", "podman":
            host1.run(
                f"podman run --rm --network {network} -p 8080:80 --cap-add NET_RAW busybox ping -c 1 -w 20 {OUTSIDE}"
            )
        for target in "front2", "back2":
            until(f"both reaches {target} again", partial(reaches, host1, "both", target), WAIT_S)
        assert "failed" not in host1.run("ringipam routes")
