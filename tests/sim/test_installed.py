"""The simulator works from a wheel, outside the checkout."""

import os
import runpy
import subprocess
import sys
import sysconfig
import zipfile
from pathlib import Path

import pytest

pytestmark = pytest.mark.long


ROOT = Path(__file__).parents[2]
EVERY_MODULE = """
import importlib, pkgutil, ringipam_sim
for module in pkgutil.walk_packages(ringipam_sim.__path__, "ringipam_sim."):
    importlib.import_module(module.name)
print(ringipam_sim.Cluster()["host1"].allocate("web").id, importlib.util.find_spec("sim"))
"""


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The unpacked wheel."""
    out = tmp_path_factory.mktemp("wheel")
    build = [sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", out]
    subprocess.run(build, cwd=ROOT, env={**os.environ, "CC": "false"}, check=True, capture_output=True)
    with zipfile.ZipFile(next(out.glob("*.whl"))) as wheel:
        wheel.extractall(out / "site")
    return out / "site"


def python(site: Path, *arguments: str | Path, hashes: str = "0") -> subprocess.CompletedProcess[str]:
    """With -S, Python does not find the checkout through the editable installation."""
    env = {"PYTHONPATH": f"{site}:{sysconfig.get_path('purelib')}", "PYTHONHASHSEED": hashes}
    command = [sys.executable, "-S", *arguments]
    return subprocess.run(command, cwd=site.parent, env=env, capture_output=True, text=True, check=False)


def test_the_wheel_has_the_command_and_the_types_but_nothing_called_sim(site: Path) -> None:
    [about] = site.glob("*.dist-info")

    assert {path.name for path in site.iterdir()} == {"ringipam", "ringipam_sim", about.name}
    assert "ringipam-sim = ringipam_sim.__main__:main" in (about / "entry_points.txt").read_text()
    assert (site / "ringipam_sim/py.typed").exists()


def test_every_module_can_be_imported(site: Path) -> None:
    done = python(site, "-c", EVERY_MODULE)

    assert done.stdout == "web None\n", done.stderr


def test_a_file_plays_alike_in_two_processes(site: Path, tmp_path: Path) -> None:
    file = tmp_path / "my.toml"
    file.write_text(
        'iprange = "10.32.0.0/27"\nhosts = 3\nstarts_per_minute = 60\nduration = "30s"\n'
        'event = [{ at = "5s", split = ["host1"], for = "20s" }]'
    )

    one, two = (python(site, "-m", "ringipam_sim", "play", file, "--html", f"{n}.html", hashes=n) for n in "12")

    assert "No address was held twice." in one.stdout, one.stderr
    assert one.stdout == two.stdout
    assert (site.parent / "1.html").read_text() == (site.parent / "2.html").read_text()


@pytest.mark.parametrize("command", ["mutants", "run --seed 1 --mixed"])
def test_what_needs_a_checkout_says_so(site: Path, command: str) -> None:
    done = python(site, "-m", "ringipam_sim", *command.split())

    assert done.returncode == 2
    assert done.stderr.startswith("ringipam-sim: ")
    assert "needs a checkout" in done.stderr


def test_the_command_of_a_checkout_has_the_name_by_which_it_was_called(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.argv", [".venv/bin/ringipam-sim"])
    monkeypatch.delitem(sys.modules, "sim.checkout", raising=False)

    assert runpy.run_module("sim.checkout")["COMMAND"] == "ringipam-sim"
