"""The DHCP server of a killed daemon does not outlive the data that names it (S30)."""

import shutil
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from daemons import until
from dhcpclients import Nic
from lab import RINGIPAM, Host, Lab
from serving_machines import PLAN, POOL, address_of, machine, refusal, serve, serving, warns_of

from ringipam.features.machines.dnsmasq import find_readers

pytestmark = [
    pytest.mark.beyond_ci,
    pytest.mark.root,
    pytest.mark.skipif(not Path("/usr/sbin/dnsmasq").exists(), reason="needs dnsmasq (dnsmasq-base)"),
]


@pytest.mark.parametrize("lacks", ["server", "directory"])
def test_the_server_ends_although_the_next_daemon_has_no_data(tmp_path: Path, lacks: str) -> None:
    """After the removal of the old peer, nobody would ask that server before an address gets another holder."""
    with Lab(tmp_path, 1, POOL) as lab:
        (host,) = lab.hosts
        serve(lab, lab.hosts)
        nic = Nic(host)
        machine(host, "add", "m1", "--mac", nic.mac)
        assert address_of(host, "m1") == nic.boot()

        host.stop(signal.SIGKILL)
        shutil.rmtree(host.data)
        if lacks == "directory":
            shutil.rmtree(host.socket.with_suffix(".dhcp"))
        host.launch(*(("--dhcp", "own") if lacks == "directory" else ()))

        until("nothing is offered", lambda: not nic.boot())


def test_a_disk_from_before_a_host_had_a_server_does_not_keep_machines_from_being_removed(tmp_path: Path) -> None:
    with Lab(tmp_path, 2, POOL) as lab:
        other, host = lab.hosts
        serve(lab, [])
        until("it has the plan", lambda: POOL in host.cli("export"))
        old = host.view("status")["peer"]["uid"]
        host.stop()
        shutil.copytree(host.data, tmp_path / "old")
        host.launch("--dhcp", "own", *lab.peers_of(host))
        until("the other knows its server", lambda: other.view("machines")["servers"], 60)
        machine(host, "add", "m1", "--mac", "02:00:5e:00:00:01")
        address_of(host, "m1")
        host.cli("claim", "copied-at-once", host.cli("allocate", "copied-at-once", "--pool", "metal").strip())
        host.stop()
        for directory in host.data, host.socket.with_suffix(".dhcp"):
            shutil.rmtree(directory)
        (tmp_path / "old").rename(host.data)

        host.launch(*lab.peers_of(host))
        until("it is a new peer", lambda: host.view("status")["peer"]["uid"] != old, 60)
        removal = *RINGIPAM, "remove-peer", "--socket", str(host.socket), f"{host.name}.{old}", "--off", "--yes"
        until("the old one is removed", lambda: subprocess.run(removal, check=False).returncode == 0, 60)

        until("no server counts", lambda: not other.view("machines")["servers"], 30)
        machine(other, "remove", "m1")


def test_the_server_starts_anew_if_its_directory_is_deleted_while_the_daemon_is_running(tmp_path: Path) -> None:
    with Lab(tmp_path, 1, POOL) as lab:
        (host,) = lab.hosts
        serve(lab, lab.hosts)
        old, new = Nic(host), Nic(host)
        machine(host, "add", "m1", "--mac", old.mac)
        address = address_of(host, "m1")

        shutil.rmtree(host.socket.with_suffix(".dhcp"))
        command = *RINGIPAM, "machine", "add", "--socket", str(host.socket), "m1", "--mac", new.mac
        until("the change is confirmed", lambda: subprocess.run(command, check=False).returncode == 0, 40)

        assert (old.boot(), new.boot()) == ("", address)


def test_the_server_offers_and_ends_beside_a_socket_with_a_relative_path(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with Lab(tmp_path, 1, POOL) as lab:
        (host,) = lab.hosts
        monkeypatch.chdir(host.socket.parent)
        command = host.command
        monkeypatch.setattr(host, "command", lambda *options: command(*options, "--socket", host.socket.name))
        serve(lab, lab.hosts)
        nic = Nic(host)
        machine(host, "add", "m1", "--mac", nic.mac)
        assert address_of(host, "m1") == nic.boot()

        host.stop(signal.SIGKILL)
        host.launch()

        until("nothing is offered", lambda: not nic.boot())


@contextmanager
def dnsmasq(directory: Path) -> Iterator[int]:
    directory.mkdir()
    options = "--conf-file=/dev/null", "--port=0", "--leasefile-ro", "--dhcp-range=192.168.77.0,static"
    command = "unshare", "-n", "/usr/sbin/dnsmasq", "-d", *options, f"--dhcp-hostsdir={directory}"
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as server:
        try:
            (directory / "first").touch()
            assert any("first" in line for line in server.stderr or ())  # it has read the directory
            yield server.pid
        finally:
            server.kill()


def test_a_dnsmasq_is_found_although_its_directory_was_made_again(tmp_path: Path) -> None:
    """It goes on offering the entries of the deleted one. systemd deletes /run/ringipam whenever the daemon stops."""
    with dnsmasq(directory := tmp_path / "hosts") as server:
        shutil.rmtree(directory)
        directory.mkdir()

        assert find_readers(directory) == [server]


def test_a_dnsmasq_is_found_while_it_closes_a_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """It does that whenever it has read new entries. The descriptor is listed, and gone when it is looked at."""
    listed = Path.iterdir
    monkeypatch.setattr(Path, "iterdir", lambda path: iter([path / "999", *listed(path)]))

    with dnsmasq(tmp_path / "hosts") as server:
        assert find_readers(tmp_path / "hosts") == [server]


def test_a_dnsmasq_that_the_daemon_cannot_find_still_counts_after_a_start_without_dhcp(tmp_path: Path) -> None:
    """Under another name it is hidden, as in another PID namespace. It goes on offering what it has read."""
    (directory := tmp_path / "hosts").mkdir()
    (hidden := tmp_path / "hidden").symlink_to("/usr/sbin/dnsmasq")
    options = "-d", "--conf-file=/dev/null", "--port=0", "--leasefile-ro", "--dhcp-range=192.168.77.0,static"
    with Lab(tmp_path, 1, POOL) as lab:  # it ends the servers in its namespaces
        (host,) = lab.hosts
        first = subprocess.Popen([*host.inside, "/usr/sbin/dnsmasq", *options, f"--dhcp-hostsdir={directory}"])
        host.launch("--init", "alone", "--dhcp", str(directory))
        host.cli("prime")
        (tmp_path / "plan").write_text(PLAN)
        host.cli("apply", str(tmp_path / "plan"), "--yes")
        until("it serves the pool", lambda: POOL in serving(host), 60)
        nic = Nic(host)
        machine(host, "add", "m1", "--mac", nic.mac)
        address = address_of(host, "m1")
        host.stop()
        first.kill()
        first.wait()
        second = subprocess.Popen([*host.inside, str(hidden), *options, f"--dhcp-hostsdir={directory}"])
        until("the hidden one serves", lambda: nic.boot() == address)

        host.launch("--init", "alone")

        assert "DHCP server" in refusal(host, "machine", "remove", "m1")
        until("status says why", lambda: warns_of(host, "same PID namespace"))
        second.kill()
        second.wait()
        until("it no longer counts", lambda: not serving(host))


class HostThatSeesNoProcesses(Host):
    """Its /proc hides every process that has another group, as dnsmasq has."""

    def command(self, *options: str) -> list[str]:
        hide = "unshare", "--mount", "sh", "-c", 'mount -t proc -o hidepid=invisible proc /proc && exec "$@"', "sh"
        confined = "setpriv", "--bounding-set=-sys_ptrace", "--regid=4242", "--clear-groups"
        return [*self.inside, *hide, *confined, *super().command(*options)[len(self.inside) :]]


@pytest.mark.needs("setpriv")
def test_the_own_server_forgets_a_removed_machine_although_the_daemon_cannot_see_it(tmp_path: Path) -> None:
    with Lab(tmp_path, 1, POOL, host_type=HostThatSeesNoProcesses) as lab:
        (host,) = lab.hosts
        serve(lab, lab.hosts)
        nic = Nic(host)
        machine(host, "add", "m1", "--mac", nic.mac)
        assert address_of(host, "m1") == nic.boot()

        machine(host, "remove", "m1")

        assert not nic.boot()


@pytest.mark.needs("setpriv")
@pytest.mark.parametrize(
    ("is_deleted", "options"),
    [(False, "--dhcp own"), (True, "--dhcp own"), (False, ""), (True, "")],
    ids=["same", "deleted directory", "without --dhcp", "without both"],
)
def test_no_machine_is_removed_while_the_hidden_server_of_a_killed_daemon_goes_on(
    tmp_path: Path, is_deleted: bool, options: str
) -> None:
    with Lab(tmp_path, 1, POOL, host_type=HostThatSeesNoProcesses) as lab:
        (host,) = lab.hosts
        serve(lab, lab.hosts)
        machine(host, "add", "m1", "--mac", Nic(host).mac)
        address_of(host, "m1")

        host.stop(signal.SIGKILL)
        if is_deleted:
            shutil.rmtree(host.socket.with_suffix(".dhcp"))
        host.launch(*options.split())

        until("status says why", lambda: warns_of(host, "cannot find the process of dnsmasq"))
        assert "DHCP server" in refusal(host, "machine", "remove", "m1")


class SecondDaemon(Host):
    """It runs beside that of a host, for another ring on another interface."""

    name, endpoint = "second", "10.9.0.1:6790"

    def command(self, *options: str) -> list[str]:
        return [part.replace(POOL, "10.9.0.128/25") for part in super().command(*options)]


def test_the_server_of_another_daemon_is_not_taken_for_a_hidden_one(tmp_path: Path) -> None:
    with Lab(tmp_path, 1, POOL) as lab:
        (host,) = lab.hosts
        for command in ("link add x0 up type veth peer name x1", "link set x1 up", "address add 10.9.0.1/24 dev x0"):
            subprocess.run([*host.inside, "ip", *command.split()], check=True)
        serve(lab, lab.hosts)
        (directory := tmp_path / "second").mkdir()
        (plan := directory / "plan").write_text('[pool.metal]\ncidr = "10.9.0.128/25"\nannounce = ["dhcp"]\n')
        second = SecondDaemon(lab, 1, host.namespace, directory)
        second.launch("--dhcp", "own")
        try:
            second.cli("prime")
            second.cli("apply", str(plan), "--yes")
            until("it serves its pool", lambda: serving(second), 60)
            machine(second, "add", "m1", "--mac", "02:00:5e:00:00:01")

            assert address_of(second, "m1").startswith("10.9.0.")
        finally:
            second.stop()


class HostThatMayNotKill(Host):
    """After a loss of data, its daemon runs as another user, who can still read all files and see all processes."""

    def command(self, *options: str) -> list[str]:
        rights = "+net_admin,+net_raw,+net_bind_service,+sys_ptrace,+dac_override,+fowner"
        user = "setpriv", "--reuid=4242", f"--inh-caps={rights}", f"--ambient-caps={rights}"
        is_later = self.socket.with_suffix(".dhcp").exists()
        return [*self.inside, *(user if is_later else ()), *super().command(*options)[len(self.inside) :]]


@pytest.mark.needs("setpriv")
def test_a_new_peer_counts_as_a_server_if_it_may_not_end_that_of_the_killed_daemon(tmp_path: Path) -> None:
    with Lab(tmp_path, 1, POOL, host_type=HostThatMayNotKill) as lab:
        (host,) = lab.hosts
        serve(lab, lab.hosts)
        machine(host, "add", "m1", "--mac", Nic(host).mac)
        address_of(host, "m1")  # a host names its pools before its dnsmasq has started
        host.stop(signal.SIGKILL)
        shutil.rmtree(host.data)

        host.launch("--init", "alone", "--dhcp", "own")
        host.cli("prime")
        (tmp_path / "plan").write_text(PLAN)
        host.cli("apply", str(tmp_path / "plan"), "--yes")

        until("status says why", lambda: warns_of(host, "CAP_KILL"))
        until("the members would wait for it", lambda: POOL in serving(host), 30)


class HostWithoutRawSockets(Host):
    """Without `--dhcp`, its daemon lacks the capability to ask a DHCP server."""

    def command(self, *options: str) -> list[str]:
        confined = [] if "--dhcp" in options else ["setpriv", "--bounding-set", "-net_raw"]
        return [*confined, *super().command(*options)]


def test_a_daemon_that_cannot_ask_for_a_hidden_dnsmasq_says_what_to_do(tmp_path: Path) -> None:
    directory = tmp_path / "hosts"
    with Lab(tmp_path, 1, POOL, host_type=HostWithoutRawSockets) as lab:
        (host,) = lab.hosts
        host.launch("--init", "alone", "--dhcp", str(directory))
        until("the entries are written", lambda: any(directory.glob("ringipam-*")))
        host.stop()

        host.launch("--init", "alone")

        until("status says that it fails", lambda: warns_of(host, "DHCP server of this host"))
        assert warns_of(host, f"stop it, and delete {directory}")
        directory.rename(tmp_path / "deleted")
        until("that ends it", lambda: not warns_of(host, "DHCP server of this host"))
