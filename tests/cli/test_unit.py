"""The unit file that `ringipam unit` prints."""

import configparser
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from running import Run

from ringipam.cli import main
from ringipam.terminal.unit import TEMPLATE


class Unit(configparser.ConfigParser):
    optionxform = staticmethod(str)  # type: ignore[assignment]


def read(text: str) -> Unit:
    unit = Unit(strict=False, interpolation=None)
    unit.read_string(text)
    return unit


def test_the_unit_starts_this_installation(run: Run) -> None:
    done = run("unit")

    assert done.status == 0
    command = read(done.out)["Service"]["ExecStart"].split()
    assert command[:4] == [sys.executable, "-m", "ringipam", "launch"]


def test_a_script_is_started_by_its_own_path(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    script = tmp_path / "ringipam"
    script.write_text("")
    script.chmod(0o755)
    monkeypatch.setattr(sys, "argv", [str(script)])

    assert main(["unit"]) == 0

    said = capsys.readouterr()
    assert f"\nExecStart={script} launch --config " in said.out
    assert f"the unit cannot start {script}, as it hides /tmp from the daemon" in said.err


def test_what_the_daemon_says_is_what_the_unit_expects() -> None:
    service = read(TEMPLATE.read_text())["Service"]

    assert service["Type"] == "notify"
    assert int(service["WatchdogSec"]) > 0
    assert service["RestartPreventExitStatus"] == "2", "the exit status of wrong usage, docs/cli.md"


def test_the_daemon_starts_before_the_services_of_runtimes_and_needs_none_of_them() -> None:
    lines = [line.partition("=") for line in TEMPLATE.read_text().splitlines()]
    before = {name for key, _, names in lines if key == "Before" for name in names.split()}
    needed = {names for key, _, names in lines if key in ("After", "Wants", "Requires", "BindsTo", "Requisite")}

    runtimes = "docker", "containerd", "podman-restart", "crio", "kubelet", "k3s", "k3s-agent", "nomad"
    assert before >= {f"{name}.service" for name in runtimes}
    assert all(name.endswith(".service") for name in before), (
        "a socket starts before the network: that would be a cycle"
    )
    assert needed == {"network-online.target", "ringipam-docker.socket"}


@pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="needs systemd-analyze")
def test_systemd_understands_the_unit(run: Run, tmp_path: Path) -> None:
    path = tmp_path / "ringipam.service"
    path.write_text(run("unit").out)

    done = subprocess.run(["systemd-analyze", "verify", str(path)], capture_output=True, text=True, check=False)

    assert (done.returncode, done.stderr) == (0, "")


@pytest.mark.root
@pytest.mark.skipif(shutil.which("iptables-legacy") is None, reason="needs iptables-legacy")
def test_the_user_of_the_unit_may_change_rules_with_iptables_legacy() -> None:
    before = read(TEMPLATE.read_text())["Service"]["ExecStartPre"].removeprefix("+-").replace("ringipam", "nogroup")
    rights = "+net_admin,+net_raw"
    user = f"setpriv --reuid nobody --regid nogroup --clear-groups --inh-caps {rights} --ambient-caps {rights}"
    script = f"""
        mount -t tmpfs tmpfs /run
        {before} || exit 9
        mount -o remount,ro /run
        {user} iptables-legacy -A FORWARD -j ACCEPT
    """

    done = subprocess.run(
        ["unshare", "--mount", "--net", "--propagation", "private", "sh", "-c", script],
        capture_output=True,
        text=True,
        check=False,
    )

    assert (done.returncode, done.stderr) == (0, "")
