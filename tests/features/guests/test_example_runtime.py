"""The runtime of docs/integrating.md runs on two hosts, also installed from a wheel and from a git URL."""

import sys
from contextlib import ExitStack
from pathlib import Path

import pytest
from daemons import until
from example_machines import machine_of
from lab import Lab, run

ROOT = Path(__file__).parents[3]
EXAMPLE = ROOT / "docs/examples/runtime.py"
pytestmark = [
    pytest.mark.long,
    pytest.mark.root,
    pytest.mark.needs("nft", "ip", "ping"),
    pytest.mark.feature("routes", "dns"),
]


def try_example(python, directory):
    with Lab(directory, 2) as lab, ExitStack() as stack:
        first, second = (stack.enter_context(machine_of(host, EXAMPLE)) for host in lab.hosts)
        with first.running(python) as on_first, second.running(python) as on_second:
            on_first.stdin.write("start web\nstart job\n")
            on_second.stdin.write("start db\n")
            addresses = {on_first.stdout.readline(), on_first.stdout.readline(), on_second.stdout.readline()}
            on_second.stdin.write("stop nobody\nstart db\n")
            assert len(addresses) == 3
            assert on_second.stdout.readline() in addresses
            until("web reaches db by its name", lambda: first.succeeds("ip netns exec web ping -c1 -W1 db"), 60)
            on_second.stdin.write("stop db\n")
            until("db is gone", lambda: not second.succeeds("ip link | grep vethr || test -e /run/netns/db"))

        assert first.succeeds("ip netns delete job")
        with first.running(python) as again:
            lookup = f"{python} -m ringipam lookup"
            until("job is released", lambda: first.succeeds(f"{lookup} web && ! {lookup} job"), 60)
            assert (again.communicate("", 60), again.returncode) == (("", None), 0)


def installed(source, directory):
    """Return the Python of a new environment with ringipam from `source`."""
    uv = (sys.executable, "-m", "uv")
    run(*uv, "venv", "--python", sys.executable, str(directory / "venv"))
    run(*uv, "pip", "install", "--python", str(directory / "venv"), source)
    return str(directory / "venv/bin/python")


def test_sandboxes_find_each_other_and_a_restart_releases_those_that_are_gone(tmp_path):
    try_example(sys.executable, tmp_path)


@pytest.mark.beyond_ci
def test_installed_from_a_wheel(tmp_path):
    run(sys.executable, "-m", "uv", "build", "--wheel", "--out-dir", str(tmp_path), str(ROOT))
    (wheel,) = tmp_path.glob("*.whl")

    try_example(installed(str(wheel), tmp_path), tmp_path)


@pytest.mark.beyond_ci
def test_installed_from_a_git_url(tmp_path):
    try_example(installed(f"ringipam @ git+file://{ROOT}", tmp_path), tmp_path)


def test_the_page_shows_the_example_which_has_at_most_25_lines():
    assert f"```python\n{EXAMPLE.read_text()}```" in (ROOT / "docs/integrating.md").read_text()
    assert len(EXAMPLE.read_text().splitlines()) <= 25
