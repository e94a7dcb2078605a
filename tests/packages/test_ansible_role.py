"""The role and the playbook of docs/ansible.md, over SSH, on clean hosts with Debian 12 and systemd."""

import json
import re
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml
from daemons import until
from debians import MARKS, Debian, System, build_package, clean_hosts
from lab import entering, run
from support.controllers import Controller, example, recap

from packages.machine import next_release

pytestmark = [
    pytest.mark.beyond_ci,
    *MARKS,
    pytest.mark.skipif(not shutil.which("ssh"), reason="needs ssh"),
    pytest.mark.feature("setup", "routes", "networks", "dns", "page"),
]
WITH_SSH = System("bookworm", ("openssh-server", "python3-apt", "nftables", "wireguard-go"))
PLAYBOOK = example("site.yml$")
FAILED, UNREACHABLE = 2, 4
"""Exit statuses of `ansible-playbook`."""


class Site:
    """Four hosts, of which the inventory has three at first."""

    def __init__(self, hosts: list[Debian], switch: str, directory: Path) -> None:
        self.hosts, self._switch = hosts, switch
        self.controller = controller = Controller(directory, entering(switch))
        self.package = Path(shutil.copy(build_package(directory / "dist"), directory))
        controller.write("site.yml", example("roles:").replace("ringipam_0.8.0_amd64.deb", self.package.name))
        controller.write("inventory.yml", example("ansible_host"))
        controller.run(f"{example('urandom')}; ssh-keygen -q -t ed25519 -N '' -f key; mkdir group_vars")
        # Without a shared connection, no process of SSH outlives a run.
        ssh = "-F /dev/null -o UserKnownHostsFile=/dev/null -o Ciphers=aes128-ctr -o KexAlgorithms=curve25519-sha256"
        login = {"ansible_user": "root", "ansible_private_key_file": str(directory / "key"), "ansible_ssh_args": ssh}
        controller.write("group_vars/all.yml", json.dumps(login))
        self.password = yaml.safe_load((directory / "secrets.yml").read_text())["vault_password"]
        for host in hosts:
            self.admit(host)

    def admit(self, host: Debian) -> None:
        """Let the controller in. The host can reach no archive of Debian, so apt gets to know none."""
        key = (self.controller.directory / "key.pub").read_text().strip()
        host.run(f"mkdir -p .ssh; echo '{key}' > .ssh/authorized_keys; : > /etc/apt/sources.list; systemctl start ssh")
        run("ip", "-n", self._switch, "neighbour", "flush", "all")  # each boot gives a host a new MAC address

    def wipe(self, host: Debian) -> None:
        host.boot_a_new_disk(self.hosts)
        self.admit(host)

    def play(self, options: str = "", *, status: int = 0) -> str:
        output = self.controller.run(f"{PLAYBOOK} {options}", status=status)
        assert self.password not in output
        return output


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    with clean_hosts(WITH_SSH, 4, tmp_path) as (hosts, switch):
        yield Site(hosts, switch, tmp_path / "controller")


def ask(host: Debian, command: str) -> Any:
    return json.loads(host.run(f"ringipam {command} --json"))


def rings(*hosts: Debian) -> set[str | None]:
    return {ask(host, "status")["cluster"] for host in hosts}


def shown(output: str) -> dict[str, str]:
    """Return the address that the playbook has shown for each host."""
    return dict(re.findall(r'ok: \[(\w+)\] => {\s+"proxy.cidr": "(.+?)"', output))


def test_clean_hosts_form_one_ring_and_never_a_second(site: Site) -> None:
    host1, host2, host3, host4 = site.hosts
    first = host1, host2, host3

    # With fewer forks than hosts, a host must not wait for the ring before the last host has started.
    output = site.play("--forks 2 --diff -vvvv")
    (ring,), addresses = rings(*first), shown(output)
    assert ring
    assert len({*addresses.values()}) == 3
    (network,) = ask(host3, "network list")["networks"]
    for host in first:
        (lease,) = ask(host, "lookup proxy")["leases"]
        assert (f"{lease['address']}/20", [lease["subnet"]]) == (addresses[host.name], network["subnets"])
        assert host.run("cat /etc/ringipam/password") == site.password
        assert "Invoked with" in (journal := host.run("journalctl --all"))  # Ansible logs there
        assert site.password not in journal

    daemons = [host.run("systemctl show -p MainPID ringipam") for host in first]
    for options in "", "--check":
        output = site.play(options)
        assert (recap(output, "changed"), shown(output)) == (dict.fromkeys(addresses, 0), addresses)

    site.controller.write(
        "inventory.yml", f"{example('ansible_host')}    host4:\n      ansible_host: {host4.address}\n"
    )
    assert recap(site.controller.run(example("--limit host4")), "failed") == {"host4": 0}
    assert rings(host4) == {ring}
    assert recap(site.play(), "changed") == {host.name: 0 for host in site.hosts}
    assert [host.run("systemctl show -p MainPID ringipam") for host in first] == daemons

    # The first host is down, and another host has been wiped.
    host1.power_off()
    site.wipe(host4)
    output = site.play(status=UNREACHABLE)
    assert recap(output, "unreachable") == {"host1": 1, "host2": 0, "host3": 0, "host4": 0}
    assert not any(recap(output, "failed").values())
    assert rings(host2, host3, host4) == {ring}

    # The first host has been wiped, and all others are down.
    for host in host2, host3, host4:
        host.run("systemctl stop ringipam")
    site.wipe(host1)
    output = site.play("--limit host1 -e ringipam_timeout=8", status=FAILED)
    assert "every named host must agree" in output
    assert rings(host1) == {None}
    site.play()
    assert rings(*site.hosts) == {ring}
    leases = ask(host2, "list --cluster --id proxy")["leases"]
    assert len({lease["address"] for lease in leases}) == len(leases) >= 4


def test_a_ring_waits_for_all_hosts_and_takes_options_and_upgrades(site: Site) -> None:
    host1, host2, host3, host4 = site.hosts
    host4.power_off()
    site.controller.write("site.yml", (site.controller.directory / "site.yml").read_text().partition("  tasks:")[0])
    options = {"ringipam_exclude": ["10.32.0.0/28"], "ringipam_on_restart": "verify", "ringipam_page": True}
    site.controller.write("group_vars/ringipam.yml", json.dumps(options))

    assert recap(site.play("--check"), "changed") == {"host1": 1, "host2": 1, "host3": 1}
    assert not host1.succeeds("ls /var/cache/ringipam.deb")
    assert "host1 is not in the group other" in site.play("-e ringipam_group=other", status=FAILED)

    # As with machines that the controller reaches by forwarded ports.
    output = site.play("--limit host2 -e ringipam_address=127.0.0.1", status=FAILED)
    assert "Two rings could form" in output
    assert not host2.succeeds("ls /etc/ringipam/ringipam.toml")

    host1.power_off()
    output = site.play("-e ringipam_timeout=8", status=UNREACHABLE)
    assert recap(output, "failed") == {"host1": 0, "host2": 1, "host3": 1}
    assert rings(host2, host3) == {None}
    host1.boot()
    site.admit(host1)
    site.play()
    (ring,) = rings(host1, host2, host3)
    assert ring
    settings = host3.run("cat /etc/ringipam/ringipam.toml")
    assert "10.32.0.0/28" in settings
    assert 'on_restart = "verify"' in settings

    assert "has another password" in site.play("--limit host1 -e vault_password=something-else-entirely", status=FAILED)
    assert "range add" in site.play("--limit host1 -e '{\"ringipam_iprange\": [10.64.0.0/16]}'", status=FAILED)

    newer = next_release(site.package, site.controller.directory)
    output = site.play(f"-e ringipam_package={newer} -e ringipam_dns=true")
    assert recap(output, "changed") == {"host1": 3, "host2": 3, "host3": 3}
    for host in host1, host2, host3:
        assert host.run("ringipam --version").endswith(".1")
        assert {"dns", "page"} <= {*ask(host, "setup --yes")["connected"]}
    until("all are back", lambda: ask(host1, "status")["peers"]["alive"] == 2, 60)
    assert rings(host1, host2, host3) == {ring}


def test_a_running_ring_gets_its_tunnels_before_a_host_joins(site: Site) -> None:
    host1, _, host3, host4 = site.hosts
    host4.power_off()
    site.controller.write("site.yml", (site.controller.directory / "site.yml").read_text().partition("  tasks:")[0])
    site.controller.write("inventory.yml", example("ansible_host").partition("    host3:")[0])
    site.play()
    assert ask(host1, "tunnels")["state"] == "off"
    site.controller.write("inventory.yml", example("ansible_host"))

    output = site.play("-e ringipam_tunnels=true")

    assert output.index("Run `ringipam tunnels on`") < output.index("Configure and start the daemon")
    assert [tunnel["problem"] for tunnel in ask(host3, "tunnels")["hosts"]] == ["", ""]
    assert not any(recap(site.play("-e ringipam_tunnels=true"), "changed").values())
