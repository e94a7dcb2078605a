"""`setup` connects what it finds on a host, and `uninstall` undoes that (docs/setup.md)."""

import json
import re
import shutil
import signal
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from daemons import ask, until
from installations import ENVIRONMENT, PYTHON, Installation, result
from lab import Lab

from ringipam.features import FEATURES
from ringipam.features.setup import greetings
from ringipam.kernel.namespaces import inside
from ringipam.model.config import Config
from ringipam.node import tls

LACKING = [name for name in ("useradd", "gpasswd", "setpriv", "curl", "dnsmasq", "dig") if not shutil.which(name)]
pytestmark = [pytest.mark.long, pytest.mark.root, pytest.mark.skipif(bool(LACKING), reason=f"needs {LACKING}")]
CONFIG, SPEC = "etc/ringipam/ringipam.toml", "etc/docker/plugins/ringipam.spec"
CONFLIST = "etc/cni/net.d/10-ringipam.conflist"


@pytest.fixture
def lab(tmp_path: Path) -> Iterator[Lab]:
    with Lab(tmp_path, 2) as lab:
        yield lab


@pytest.fixture
def host(lab: Lab) -> Iterator[Installation]:
    """A host with the user of the package."""
    with closing(Installation(lab.hosts[0])) as host:
        host.shell("useradd --system ringipam; groupadd --force docker")
        yield host


def ours(host: Installation) -> list[str]:
    return [name for name in host.files() if "ringipam" in name]


def groups_of_the_daemon(host: Installation) -> list[str]:
    return host.shell(f"ps -o supgrp= -p {host.daemon()}").strip().split(",")


def test_docker_gets_the_driver_and_the_daemon_gets_dockers_api_only_if_asked(host: Installation) -> None:
    assert host.json("setup")["connected"] == []
    config = host.files()[CONFIG]

    host.pretend_programs("dockerd", "containerd")
    assert not host.json("setup", "--no-docker")["changed"]
    assert host.json("setup")["connected"] == ["docker"]
    driver = host.root / host.files()[SPEC].decode().strip().removeprefix("unix:///")
    until("the driver is served", driver.exists)
    assert json.loads(ask(driver, "POST", "/Plugin.Activate")[1]) == {"Implements": ["IpamDriver"]}
    assert "docker" not in groups_of_the_daemon(host)
    assert not host.json("setup")["changed"]

    granted = host.json("setup", "--read-docker-api")
    assert "equals root" in str(granted["steps"])
    assert "docker" in groups_of_the_daemon(host)
    assert b"docker_api" not in host.files()[f"{CONFIG}.d/docker.toml"]
    again = host.json("setup")
    assert (again["changed"], again["connected"], host.files()[CONFIG]) == (False, ["docker", "docker-api"], config)

    host.json("uninstall", "--delete-data")
    assert ours(host) == []
    assert host.shell("id -nG ringipam; ls -d /etc/docker 2>/dev/null || true") == "ringipam\n"


def test_the_service_of_an_earlier_release_gets_the_units_for_dockers_list_of_networks(host: Installation) -> None:
    units = "etc/systemd/system"
    host.pretend_systemd()
    host.json("setup")
    host.shell(f"sed -i /ringipam-docker/d /{units}/ringipam.service")
    host.pretend_programs("dockerd")

    host.json("setup")

    files = host.files()
    assert b"Wants=ringipam-docker.socket" in files[f"{units}/ringipam.service.d/docker.conf"]
    assert b"SocketGroup=ringipam" in files[f"{units}/ringipam-docker.socket"]
    assert f"ExecStart={PYTHON} -I -m".encode() in files[f"{units}/ringipam-docker@.service"]
    assert not host.json("setup")["changed"]
    host.json("uninstall", "--delete-data")
    assert ours(host) == []


def test_a_host_advertises_the_given_address_and_does_not_take_it_for_another_host(
    lab: Lab, host: Installation, tmp_path: Path
) -> None:
    def advertised() -> str:
        contexts = tls.contexts(
            Config(password_file=host.root / "etc/ringipam/password", data_dir=tmp_path, init="observer")
        )
        return inside(lab.hosts[1].namespace, lambda: greetings.ask(host.address, contexts)).hello.address

    setup = ("setup", "--iprange", "10.9.0.0/16", "--advertise", "203.0.113.11", "203.0.113.11")
    said, _ = host.start(*setup, "--yes").communicate(timeout=120)
    assert "to add a host, run `ringipam setup 203.0.113.11` there" in said
    assert advertised() == "203.0.113.11:6783"
    again = host.json(*setup)
    assert (again["changed"], again["hosts"]) == (False, [])

    host.json("setup", "--advertise", "203.0.113.12:7000")
    assert advertised() == "203.0.113.12:7000"

    host.shell(f"echo 'advertise = \"203.0.113.13\"' >> /{CONFIG}")
    assert "sets advertise = 203.0.113.13" in host.refuses("setup", "--advertise", "203.0.113.12")


def test_settings_of_the_operator_for_docker_hold(host: Installation) -> None:
    host.pretend_programs("dockerd")
    settings = 'iprange = "10.9.0.0/24"\ndocker_plugin = "/run/ringipam/mine.sock"\ndocker_api = "none"\n'
    host.shell(f"mkdir /etc/ringipam; echo '{settings}' > /{CONFIG}")

    assert "sets docker_api" in host.refuses("setup", "--read-docker-api")
    assert len(host.json("setup")["steps"]) == 1, "the start"
    assert SPEC not in host.files()


@pytest.mark.feature("dns")
def test_dns_and_dockers_default_bridge_are_offered_and_undone(host: Installation) -> None:
    host.pretend_programs("dockerd")
    assert "needs --dns" in host.refuses("setup", "--docker-bridge")
    assert "no names in DNS until" in str(host.json("setup", "--dns", "--iprange", "10.9.0.0/16")["warnings"])
    result(host.start("allocate", "web", "--json"))
    host.shell("for _ in $(seq 50); do dig +short @169.254.53.53 web | grep -q 10.9 && exit; sleep .2; done; false")

    terminal = host.type("setup", "--read-docker-api", *["--page"] * ("page" in FEATURES))
    for question in "a plain `docker run`", "continue?", "Write this into /etc/docker/daemon.json":
        terminal.answer(question, "y")
    assert terminal.end() == 0, terminal.screen
    assert "systemctl restart docker" in terminal.screen
    assert json.loads(host.files()["etc/docker/daemon.json"])["bip"] == "10.9.1.1/24"
    assert "docker-bridge" in host.json("setup")["connected"]

    assert "ringipam dns disconnect-docker" in host.refuses("uninstall")
    host.json("dns", "disconnect-docker")
    host.json("uninstall", "--delete-data", "--drop-leases")
    assert (ours(host), "169.254" in host.shell("ip address")) == ([], False)


@pytest.mark.feature("dns")
def test_whoever_chooses_dns_is_asked_again_for_dockers_api(host: Installation) -> None:
    host.pretend_programs("dockerd")
    terminal = host.type("setup", "--iprange", "10.9.0.0/16", *["--page"] * ("page" in FEATURES))
    terminal.answer("Other hosts", "")
    if "routes" in FEATURES:
        terminal.answer("encrypted tunnels", "n")
    answers = ("Docker forgets", ""), ("by name (DNS)", "y"), ("get names only if", "y"), ("a plain `docker run`", "n")
    for question, answer in (*answers, ("continue?", "y")):
        terminal.answer(question, answer)

    assert terminal.end() == 0, terminal.screen
    assert "docker" in groups_of_the_daemon(host)
    assert "Podman is not installed" in host.refuses("setup", "--read-podman-api")


@pytest.mark.feature("dns")
def test_the_printed_commands_clear_a_trial(host: Installation) -> None:
    (host.root / "mnt/bin/ringipam").write_text(f'#!/bin/sh\nexec {PYTHON} -m ringipam "$@"\n')
    host.shell("chmod +x /mnt/bin/ringipam")
    host.pretend_programs("systemctl")
    trial = host.start("launch", "--dns", "--iprange", "10.1.0.1/16")
    host.json("dns", "connect-docker")
    assert f"kill {trial.pid} &&" in host.refuses("setup", "192.168.77.2")
    trial.terminate()
    trial.communicate(timeout=60)

    commands = host.refuses("setup", "192.168.77.2").partition("clear it with: ")[2]
    host.shell(f"export {' '.join(map('='.join, ENVIRONMENT.items()))}; set +e; exec >/mnt/log 2>&1; {commands}")

    assert host.json("setup", "--iprange", "10.9.0.0/16")["ranges"] == ["10.9.0.0/16"]


@pytest.mark.feature("page", "dns")
def test_cni_and_the_page_are_offered_and_undone(host: Installation) -> None:
    host.pretend_programs("containerd")
    host.shell("mkdir -p /etc/cni/net.d; touch /etc/cni/net.d/20-other.conf")
    terminal = host.type("setup", "--iprange", "10.9.0.0/24")
    terminal.answer("Other hosts", "")
    if "routes" in FEATURES:
        terminal.answer("encrypted tunnels", "n")
    for question, answer in ("by name (DNS)", ""), ("Serve a page", "y"), ("continue?", "y"):
        terminal.answer(question, answer)
    assert terminal.end() == 0, terminal.screen
    assert "containerd" not in terminal.screen, "it has a network"

    assert result(host.start("open", "--json"))["url"] == "http://127.0.0.1:6785/"
    curl = "curl --noproxy '*' -s -o /dev/null -w '%{http_code} ' http://127.0.0.1:6785/v1/leases"
    token = '-H "Authorization: Bearer $(cat /etc/ringipam/read-token)"'
    assert host.shell(f"""{curl}; {curl} {token}; {curl} {token} -d '{{"id": "c1"}}'""") == "401 200 403 "

    host.shell("rm /etc/cni/net.d/20-other.conf")
    assert host.json("setup")["connected"] == ["page"]
    terminal = host.type("setup")
    terminal.answer("containerd has no network yet", "")
    terminal.answer("by name (DNS)", "")
    terminal.answer("continue?", "y")
    assert terminal.end() == 0, terminal.screen
    assert CONFLIST in host.files()
    assert (host.root / "opt/cni/bin/ringipam").exists()

    host.json("uninstall", "--delete-data")
    assert ours(host) == []
    assert not (host.root / "opt/cni/bin/ringipam").exists()
    assert host.json("setup", "--cni", "--page")["connected"] == ["cni", "page"]


def test_the_default_route_of_a_router_outlasts_forwarding(lab: Lab, host: Installation) -> None:
    router = lab.hosts[1]
    with closing(Installation(router)) as other:
        other.shell("sysctl -qw net.ipv6.conf.all.forwarding=1; ip address add 2001:db8:77::1/64 dev br0 nodad")
        options = "-C /dev/null --port=0 --pid-file= --leasefile-ro --log-facility=/var/log/ra --ra-param=br0,4,1800"
        other.shell(f"dnsmasq {options} --enable-ra --dhcp-range=2001:db8:77::,ra-only")
        until("the router is heard", lambda: host.shell("ip -6 route show default"), 60)
    values = "sysctl -n net.ipv6.conf.br0.accept_ra net.ipv6.conf.eth0.accept_ra net.ipv6.conf.default.accept_ra"
    dual_stack = ("setup", "--iprange", "10.9.0.0/24", "--iprange", "fd00:9::/64")

    assert "accept_ra" not in str(host.json("setup", "--dry-run")["steps"]), "no container gets an IPv6 address"
    host.json(*dual_stack)
    assert host.shell(values).split() == ["2", "1", "1"]
    host.json("uninstall", "--delete-data")
    assert (host.shell(values).split(), ours(host)) == (["1", "1", "1"], [])

    host.json(*dual_stack)
    host.shell("sysctl -qw net.ipv6.conf.br0.accept_ra=1; sysctl -qp /etc/sysctl.d/*ringipam*")  # as at a boot
    host.shell("sysctl -qw net.ipv6.conf.all.forwarding=1")
    assert "stays 2" in str(host.json("uninstall")["warnings"])
    assert host.shell("ip -6 route show default")


@pytest.mark.feature("podman")
def test_uninstall_is_refused_while_an_engine_has_a_block_also_without_a_daemon(host: Installation) -> None:
    host.json("setup")
    result(host.start("allocate", "podman:web", "--block=24", "--label=ringipam.returned-by=give it up", "--json"))

    assert "`give it up`" in host.refuses("uninstall", "--drop-leases")
    host.shell(f"kill {host.daemon()}; flock --timeout 60 /var/lib/ringipam true")
    assert "`give it up`" in host.refuses("uninstall", "--drop-leases", "--no-leave")


@pytest.mark.feature("podman")
def test_uninstall_names_all_obstacles_at_once(lab: Lab, host: Installation) -> None:
    other = lab.hosts[1]
    other.launch()
    (host.root / "mnt/password").write_bytes(lab.password.read_bytes())
    host.json("setup", "--password-file", "/mnt/password", other.address)
    for holder in "web", "user:ann":
        result(host.start("allocate", holder, "--json"))
    result(host.start("allocate", "podman:web", "--block=24", "--label=ringipam.returned-by=give it up", "--json"))

    error = host.refuses("uninstall", "--dry-run")
    assert re.search(r"2 things are in the way: \(1\) .*`give it up`\. \(2\) 1 lease is held here: web ", error)
    error = host.refuses("uninstall", "--no-leave", "--delete-data")
    assert re.search(r"\(1\) .*`give it up`\. \(2\) .* give --drop-leases", error)

    other.stop(signal.SIGKILL)
    until("the other host is dead", lambda: host.status()["peers"]["dead"], 60)
    assert "(3) every member must agree" in host.refuses("uninstall")
