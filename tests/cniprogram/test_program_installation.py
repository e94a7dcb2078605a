"""`ringipam cni install`: which files it writes, which it leaves alone, and what it prints."""

import json
import os
import socket
import sys
import tempfile
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from execing import CONFIG, Done, answer, daemon, finish, says
from execing import Program as Installed

from ringipam.cli import main
from ringipam.runtimes.cni.program import installation
from ringipam.runtimes.cni.program.ring import Ring, ask_daemon

sys.path.insert(0, str(Path(__file__).parent.parent / "daemon"))

from process import Daemon

pytestmark = pytest.mark.long


Install = Callable[..., Done]


@pytest.fixture
def install(
    monkeypatch: pytest.MonkeyPatch, compiled: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> Install:
    """Runs `ringipam cni install` with directories of this test. It looks at no daemon but the test's, and not at this
    machine: tests/runtimes/test_install_on_a_host.py has machines for that."""
    monkeypatch.setattr(installation, "COMPILED", compiled)
    monkeypatch.setattr(installation, "ask_daemon", lambda at: ask_daemon(at) if tmp_path in at.parents else Ring())
    monkeypatch.setattr(installation, "mtu_of_the_way_out", lambda *_: 1500)
    monkeypatch.setattr("ringipam.cli.install.obstacles", lambda *_, **__: [])
    monkeypatch.delenv("RINGIPAM_SOCKET", raising=False)

    def install(*options: str) -> Done:
        status = main(
            ["cni", "install", "--bin-dir", str(tmp_path / "bin"), "--conf-dir", str(tmp_path / "conf"), *options]
        )
        out, err = capsys.readouterr()
        return Done(status, out.encode(), err.encode())

    return install


def files(directory: Path) -> dict[str, bytes]:
    return {str(path.relative_to(directory)): path.read_bytes() for path in directory.rglob("*") if path.is_file()}


def test_program_and_network_are_put_in_place(install: Install, tmp_path: Path) -> None:
    done = install()

    program, conflist = tmp_path / "bin/ringipam", tmp_path / "conf/10-ringipam.conflist"
    assert done == Done(0, f"wrote {program}\nwrote {conflist}\n".encode(), b"")
    assert sorted(files(tmp_path)) == ["bin/ringipam", "conf/10-ringipam.conflist"]
    assert (program.stat().st_mode & 0o7777, conflist.stat().st_mode & 0o7777) == (0o755, 0o644)
    assert Installed(program, tmp_path / "s", tmp_path / "cni").call(None).status == 0


def test_uninstall_removes_both_files_unless_another_network_needs_the_program(
    install: Install, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    def uninstall() -> object:
        assert main(["cni", "uninstall", f"--bin-dir={tmp_path}/bin", f"--conf-dir={tmp_path}/conf", "--json"]) == 0
        return json.loads(capsys.readouterr().out)

    program, conflist, own = (tmp_path / name for name in ("bin/ringipam", "conf/10-ringipam.conflist", "conf/a.conf"))
    install("--mtu", "1400")
    own.write_text('{"type": "macvlan", "ipam": {"type": "ringipam"}}')
    assert uninstall() == {"removed": [str(conflist)], "kept": [str(own), str(program)], "changed": True}

    own.write_text('{"type": "macvlan", "ipam": {"type": "dhcp"}}')
    install()
    assert uninstall() == {"removed": [str(conflist), str(program)], "kept": [], "changed": True}
    assert list(files(tmp_path)) == ["conf/a.conf"]


def conflist_of(tmp_path: Path) -> dict[str, Any]:
    read: dict[str, Any] = json.loads((tmp_path / "conf/10-ringipam.conflist").read_text())
    return read


DEFAULT_ROUTES = [{"dst": "0.0.0.0/0"}, {"dst": "::/0"}]
PORTS = {"type": "portmap", "capabilities": {"portMappings": True}}
IPS = {"capabilities": {"ips": True}}  # runtimes pass on what `--ip` and `--ip6` ask for


def test_containers_have_a_link_to_their_host_and_leave_through_it(install: Install, tmp_path: Path) -> None:
    install("--name", "blue")

    conflist = conflist_of(tmp_path)
    assert (conflist["cniVersion"], conflist["name"]) == ("1.0.0", "blue")
    ipam = {"type": "ringipam", "routes": DEFAULT_ROUTES}
    assert conflist["plugins"] == [{"type": "ptp", "ipMasq": True, "ipam": ipam, **IPS}, PORTS]


def test_containers_of_a_bridge_reach_themselves_through_a_published_port(install: Install, tmp_path: Path) -> None:
    install("--network", "bridge", "--subnet", "10.32.5.0/24")

    bridge, ports = conflist_of(tmp_path)["plugins"]
    assert bridge["ipam"] == {"type": "ringipam", "subnet": "10.32.5.0/24"}
    assert bridge["isDefaultGateway"] is bridge["ipMasq"] is bridge["hairpinMode"] is bridge["forceAddress"] is True
    assert ports == PORTS


@pytest.mark.root
@pytest.mark.parametrize(("routes", "main"), [("off", "bridge"), ("direct", "ptp")])
def test_the_daemon_decides_how_containers_are_connected(
    install: Install, tmp_path: Path, routes: str, main: str
) -> None:
    without_ring = "--init", "observer"  # with a ring, it would leave routes on this machine
    running = Daemon(tmp_path / "h1", options=("--listen", "127.0.0.1:0", "--routes", routes, *without_ring))
    try:
        running.start().close()
        install("--socket", str(running.socket))
    finally:
        running.kill()

    assert conflist_of(tmp_path)["plugins"][0]["type"] == main


def test_a_bridge_gets_no_second_ipv4_gateway(install: Install, tmp_path: Path) -> None:
    done = install("--network", "bridge", "--subnet", "10.32.5.0/24", "--subnet", "10.32.6.0/24")

    assert (done.status, b"only one IPv4 gateway" in done.err) == (1, True)
    assert list(tmp_path.iterdir()) == []


def test_two_subnets_give_each_container_an_address_of_both(install: Install, tmp_path: Path) -> None:
    install("--subnet", "10.32.5.0/24", "--subnet", "fd00:5::/64")

    ipam = conflist_of(tmp_path)["plugins"][0]["ipam"]
    ranges = [[{"subnet": "10.32.5.0/24"}], [{"subnet": "fd00:5::/64"}]]
    assert ipam == {"type": "ringipam", "ranges": ranges, "routes": DEFAULT_ROUTES}


def test_without_options_the_defaults_of_the_daemon_are_built_in(
    install: Install, tmp_path: Path, compiled: Path
) -> None:
    install("--socket", "/run/ringipam/ringipam.sock")

    report = json.loads(install("--json", "--socket", "/run/ringipam/ringipam.sock").out)
    assert (report["socket"], report["cni_dir"]) == ("/run/ringipam/ringipam.sock", "/var/lib/ringipam/cni")
    assert (tmp_path / "bin/ringipam").read_bytes() == compiled.read_bytes(), "the program as it is built has them too"


@pytest.mark.parametrize(("socket_size", "directory_size"), [(107, 255), (60, 100)])
def test_the_paths_of_the_installation_are_built_into_its_copy(
    install: Install, tmp_path: Path, socket_size: int, directory_size: int
) -> None:
    with tempfile.TemporaryDirectory(prefix="r", dir="/tmp") as name:
        place = Path(name) / ("'\\é\n" + "x" * (socket_size - len(name) - 6))
        cni_dir = Path(name) / "é" / ("y" * (directory_size - len(name) - 4))
        assert (len(os.fsencode(place)), len(os.fsencode(cni_dir))) == (socket_size, directory_size)

        assert install("--socket", str(place), "--cni-dir", str(cni_dir)).status == 0

        program = Installed(tmp_path / "bin/ringipam", place, cni_dir)
        with daemon(place, says(answer(200, b"{}"))):
            assert program.call("ADD").status == 0
        assert program.call("DEL").status == 0
        assert program.tombstones() == [b"CNI_COMMAND=DEL\0\0" + CONFIG]


def test_the_socket_of_the_environment_is_built_in(
    install: Install, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("RINGIPAM_SOCKET", str(tmp_path / "s"))

    install()

    program = Installed(tmp_path / "bin/ringipam", tmp_path / "s", tmp_path)
    assert f" at {tmp_path / 's'}: " in program.call("CHECK").error["msg"]


def test_installing_again_changes_nothing(install: Install, tmp_path: Path) -> None:
    install()
    before = {path: path.stat().st_ino for path in tmp_path.rglob("*")}

    done = install()

    assert (done.status, done.out.count(b" is up to date")) == (0, 2)
    assert {path: path.stat().st_ino for path in tmp_path.rglob("*")} == before


def test_another_release_of_the_program_is_replaced(install: Install, tmp_path: Path) -> None:
    install("--socket", "/run/other")

    done = install("--socket", "/run/ringipam/ringipam.sock")

    assert b"wrote " in done.out
    assert b"/run/other" not in (tmp_path / "bin/ringipam").read_bytes()


def test_a_program_is_replaced_while_it_runs(install: Install, tmp_path: Path) -> None:
    install("--socket", str(tmp_path / "s"))
    program = Installed(tmp_path / "bin/ringipam", tmp_path / "s", tmp_path / "cni")
    asked, replaced = threading.Event(), threading.Event()

    def waits(connection: socket.socket) -> None:
        asked.set()
        replaced.wait()
        connection.sendall(answer(200, b"{}"))

    with daemon(tmp_path / "s", waits):
        running = program.start("ADD")
        assert running.stdin is not None
        running.stdin.close()
        running.stdin = None
        asked.wait()
        assert install("--socket", str(tmp_path / "t")).status == 0
        replaced.set()
        assert finish(running, b"").status == 0

    assert f" at {tmp_path / 't'}: " in program.call("CHECK").error["msg"]


def test_a_lost_mode_is_mended(install: Install, tmp_path: Path) -> None:
    """Installing again makes the program executable again."""
    install()
    (tmp_path / "bin/ringipam").chmod(0o644)

    install()

    assert (tmp_path / "bin/ringipam").stat().st_mode & 0o7777 == 0o755


def test_a_dry_run_writes_nothing(install: Install, tmp_path: Path) -> None:
    """`--dry-run` writes nothing."""
    done = install("--dry-run")

    assert done.out.decode().split("\n")[0] == f"would write {tmp_path}/bin/ringipam"
    assert list(tmp_path.iterdir()) == []


BEFORE_ROUTES = """{
  "cniVersion": "1.0.0",
  "name": "ringipam",
  "plugins": [
    {
      "type": "bridge",
      "bridge": "ringipam0",
      "ipam": {
        "type": "ringipam",
        "subnet": "10.32.0.0/16"
      },
      "isGateway": true,
      "isDefaultGateway": true,
      "ipMasq": true
    },
    {
      "type": "portmap",
      "capabilities": {
        "portMappings": true
      }
    }
  ]
}
"""
BEFORE_ROUTES_WITHOUT_SUBNET = """{"cniVersion": "1.0.0", "name": "ringipam", "plugins": [
    {"type": "bridge", "bridge": "ringipam0", "ipam": {"type": "ringipam"}}]}"""


BEFORE_REQUESTED_ADDRESSES = json.dumps(
    {
        "cniVersion": "1.0.0",
        "name": "ringipam",
        "plugins": [
            {
                "type": "bridge",
                "bridge": "ringipam0",
                "isDefaultGateway": True,
                "forceAddress": True,
                "hairpinMode": True,
                "ipMasq": True,
                "ipam": {"type": "ringipam", "ranges": [[{"subnet": "10.32.5.0/24"}], [{"subnet": "10.32.6.0/24"}]]},
            },
            PORTS,
        ],
    }
)


@pytest.mark.parametrize("before", [BEFORE_ROUTES, BEFORE_ROUTES_WITHOUT_SUBNET, BEFORE_REQUESTED_ADDRESSES])
def test_a_network_of_an_earlier_release_is_replaced(install: Install, tmp_path: Path, before: str) -> None:
    (tmp_path / "conf").mkdir()
    (tmp_path / "conf/10-ringipam.conflist").write_text(before)

    assert install().status == 0

    assert conflist_of(tmp_path)["plugins"][0]["type"] == "ptp"


def test_changed_options_change_the_network(install: Install, tmp_path: Path) -> None:
    for options in (
        ("--subnet", "10.32.5.0/24"),
        ("--subnet", "10.32.6.0/24", "--subnet", "fd00:5::/64"),
        ("--network", "bridge", "--name", "blue"),
        ("--network", "bridge", "--mtu", "1450", "--no-masquerade"),
        ("--mtu", "9000", "--subnet", "10.32.5.0/24"),
        ("--no-masquerade",),
        (),
    ):
        done = install(*options)

        assert (done.status, done.err) == (0, b"")
        assert b"wrote " in done.out
        assert install(*options).out.count(b" is up to date") == 2


CHANGES: list[Callable[[dict[str, Any]], object]] = [
    lambda conflist: conflist.clear(),
    lambda conflist: conflist["plugins"][0].update(mtu=1400),
    lambda conflist: conflist["plugins"][0].pop("ipMasq"),
    lambda conflist: conflist["plugins"][0].update(ipMasq=False),
    lambda conflist: conflist["plugins"][0]["ipam"].update(subnet="10.32.5.0/24", rangeEnd="10.32.5.9"),
    lambda conflist: conflist["plugins"][0]["ipam"].update(ranges=[]),
    lambda conflist: conflist["plugins"].append({"type": "firewall"}),
]


@pytest.mark.parametrize("change", CHANGES)
@pytest.mark.parametrize("mtu", ["1500", "1450"])
def test_a_network_that_somebody_changed_stays_unless_forced(
    install: Install, tmp_path: Path, change: Callable[[dict[str, Any]], object], mtu: str
) -> None:
    install("--mtu", mtu)
    (tmp_path / "bin/ringipam").unlink()
    path = tmp_path / "conf/10-ringipam.conflist"
    conflist = conflist_of(tmp_path)
    change(conflist)
    path.write_text(json.dumps(conflist))

    done = install()

    assert (done.status, done.out) == (1, b"")
    assert done.err.decode() == (
        f"ringipam: {path} was changed by somebody: --force replaces it, --no-conflist installs only the plugin\n"
    )
    assert files(tmp_path) == {"conf/10-ringipam.conflist": json.dumps(conflist).encode()}, "nothing is half done"
    assert install("--force").status == 0
    assert conflist_of(tmp_path)["name"] == "ringipam"


@pytest.mark.parametrize("there", ["a program", "a link to one", "a broken link"])
def test_a_program_of_others_stays_unless_forced(install: Install, tmp_path: Path, there: str) -> None:
    other, path = tmp_path / "other", tmp_path / "bin/ringipam"
    path.parent.mkdir()
    if there != "a broken link":
        other.write_text("#!/bin/sh\nexec ringipam-command-line\n")
    if there == "a program":
        other.rename(path)
    else:
        path.symlink_to(other)

    done = install()

    assert (done.status, done.out) == (1, b"")
    assert done.err.decode() == f"ringipam: {path} exists and is not ringipam's CNI program: --force replaces it\n"
    assert path.is_symlink() == (there != "a program")
    assert not (tmp_path / "conf").exists()
    assert install("--force").status == 0
    assert not path.is_symlink()
    if there == "a link to one":
        assert other.read_text().startswith("#!/bin/sh"), "the link was replaced, not what it leads to"


def test_a_host_that_writes_its_own_networks_gets_the_program_only(install: Install, tmp_path: Path) -> None:
    done = install("--no-conflist", "--json")

    assert json.loads(done.out)["conflist"] is None
    assert sorted(files(tmp_path)) == ["bin/ringipam"]


def test_json_says_what_was_done(install: Install, tmp_path: Path) -> None:
    install("--no-conflist", "--socket", "/run/s")

    done = install("--json", "--dry-run", "--socket", "/run/s", "--cni-dir", "/var/x")

    assert json.loads(done.out) == {
        "changed": False,
        "dry_run": True,
        "program": {"path": f"{tmp_path}/bin/ringipam", "done": "written"},
        "conflist": {"path": f"{tmp_path}/conf/10-ringipam.conflist", "done": "written"},
        "socket": "/run/s",
        "cni_dir": "/var/x",
        "mtu": 1500,
        "warnings": [],
    }


@pytest.mark.parametrize(
    ("options", "complaint"),
    [
        (["--socket", "s"], "--socket is an absolute path, as a runtime starts the program anywhere, not s"),
        (["--socket", "http://localhost:1"], "--socket is an absolute path, as a runtime starts the program anywhere"),
        (["--socket", "/" + "x" * 107], "--socket is a path of at most 107 bytes, not /xxx"),
        (["--socket", "/x\0"], "--socket is not a valid path, as it contains a zero byte: '/x\\x00'"),
        (["--cni-dir", "cni"], "--cni-dir is an absolute path"),
        (["--cni-dir", "/" + "é" * 128], "--cni-dir is a path of at most 255 bytes"),
        (["--mtu", "0"], "--mtu is a number from 68 to 65535, not 0"),
        (["--mtu", "65536"], "--mtu is a number from 68 to 65535"),
        (["--name=-x"], "--name begins with a letter or digit; dots, dashes and underscores may follow: '-x'"),
        (["--name", "a/b"], "--name begins with a letter or digit"),
        (["--name", "x\n"], "--name begins with a letter or digit"),
    ],
)
def test_what_cannot_be_is_refused_in_one_line(
    install: Install, tmp_path: Path, options: list[str], complaint: str
) -> None:
    done = install(*options)

    assert (done.status, done.out) == (1, b"")
    assert done.err.decode().startswith(f"ringipam: {complaint}")
    assert done.err.count(b"\n") == 1
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize("subnet", ["x", "10.32.0.1/12", "10.32.0.0/33"])
def test_what_is_no_subnet_is_wrong_usage(install: Install, tmp_path: Path, subnet: str) -> None:
    done = install("--subnet", subnet)

    assert (done.status, done.out, done.err.count(b"\n")) == (2, b"", 1)
    assert done.err.startswith(b"ringipam: argument --subnet: ")
    assert list(tmp_path.iterdir()) == []


def test_a_place_that_cannot_be_written_to_is_said(install: Install, tmp_path: Path) -> None:
    (tmp_path / "bin").write_text("a file")

    done = install()

    assert done.status == 1
    assert done.err.decode() == (
        f"ringipam: cannot write {tmp_path}/bin/ringipam: File exists; run this as root, or name another directory\n"
    )
    assert sorted(files(tmp_path)) == ["bin"]


def test_what_stands_in_the_way_is_said_and_no_scrap_is_left(install: Install, tmp_path: Path) -> None:
    (tmp_path / "bin/ringipam/x").mkdir(parents=True)

    refused, forced = install(), install("--force")

    assert (refused.status, forced.status) == (1, 1)
    assert forced.err.decode().startswith(f"ringipam: cannot read {tmp_path}/bin/ringipam: Is a directory")
    assert [path.name for path in (tmp_path / "bin").iterdir()] == ["ringipam"]


def test_a_program_of_another_release_is_not_patched_blindly(
    install: Install, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    odd = tmp_path / "odd"
    odd.write_bytes(b"\x7fELF @RINGIPAM-SOCKET@ @RINGIPAM-SOCKET@".ljust(4096))
    monkeypatch.setattr(installation, "COMPILED", odd)

    done = install()

    assert done.err.decode() == f"ringipam: {odd} is not the program of this release: install ringipam anew\n"
    assert list(tmp_path.iterdir()) == [odd]


def test_without_a_compiler_it_is_said_what_to_install(
    install: Install, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(installation, "COMPILED", tmp_path / "none")

    done = install()

    assert (done.status, done.out) == (1, b"")
    assert done.err.decode() == (
        "ringipam: this installation has no CNI program, as there was no C compiler: install one (Debian:"
        " apt-get install gcc musl-tools), then ringipam again with pip install --force-reinstall --no-cache-dir\n"
    )
    assert list(tmp_path.iterdir()) == []


# ── standard plugins ─────────────────────────────────────────────────────────────────────────────


@pytest.fixture
def plugins(tmp_path: Path) -> str:
    """The option for a directory with standard plugins."""
    (tmp_path / "image").mkdir()
    for name in ("ptp", "bridge", "portmap", "loopback"):
        (tmp_path / "image" / name).write_text(f"our {name}")
    return f"--plugins-from={tmp_path}/image"


@pytest.mark.parametrize(("network", "main_plugin"), [("routed", "ptp"), ("bridge", "bridge")])
def test_the_plugins_that_the_network_needs_are_copied_once(
    install: Install, tmp_path: Path, plugins: str, network: str, main_plugin: str
) -> None:
    expected = [tmp_path / "bin" / name for name in (main_plugin, "portmap", "loopback")]
    options = plugins, f"--network={network}", "--json"

    assert json.loads(install(*options, "--dry-run").out)["plugins"] == list(map(str, expected))
    assert not (tmp_path / "bin").exists()
    assert json.loads(install(*options).out)["plugins"] == list(map(str, expected))
    assert json.loads(install(*options).out)["plugins"] == []

    assert set((tmp_path / "bin").iterdir()) == {*expected, tmp_path / "bin/ringipam"}
    for path in expected:
        assert (path.read_text(), path.stat().st_mode & 0o7777) == (f"our {path.name}", 0o755)


def test_a_plugin_of_the_host_is_never_replaced(
    install: Install, tmp_path: Path, plugins: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    there, carry_out = tmp_path / "bin", installation.carry_out
    there.mkdir()
    (there / "portmap").write_text("theirs")
    (there / "loopback").symlink_to(tmp_path / "not mounted")

    def overtaken(planned: installation.Installation) -> None:
        (there / "ptp").write_text("came meanwhile")
        carry_out(planned)

    monkeypatch.setattr("ringipam.cli.install.carry_out", overtaken)

    assert install(plugins, "--force").status == 0

    assert sorted(path.name for path in there.iterdir()) == ["loopback", "portmap", "ptp", "ringipam"]
    assert [(there / name).read_text() for name in ("portmap", "ptp")] == ["theirs", "came meanwhile"]
    assert (there / "loopback").readlink() == tmp_path / "not mounted"
