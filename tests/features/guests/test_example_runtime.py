"""The runtime of docs/integrating.md runs on two hosts, also installed from a wheel and from a git URL."""

import subprocess
import sys
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest
from daemons import until
from lab import Lab, run

ROOT = Path(__file__).parents[3]
EXAMPLE = ROOT / "docs/examples/runtime.py"
OWN_FILES = """
    hostname "$0"
    mkdir -p upper work lib run/netns
    mount -t overlay overlay -o lowerdir=/etc,upperdir=upper,workdir=work /etc
    echo nameserver 192.168.77.9 > /etc/resolv.conf
    mount --bind lib /var/lib
    mount --bind run /run
    exec sleep 600
"""
pytestmark = [pytest.mark.root, pytest.mark.needs("nft", "ip", "ping"), pytest.mark.feature("routes", "dns")]


class Machine:
    """A host with its own name, /etc, /run and /var/lib."""

    def __init__(self, host, keeper):
        self._enter = ["nsenter", f"--target={keeper.pid}", "--net", "--mount", "--uts", f"--wd={host.directory}"]

    def succeeds(self, script):
        return subprocess.run([*self._enter, "sh", "-c", script], capture_output=True, check=False).returncode == 0

    @contextmanager
    def running(self, python):
        command = [*self._enter, python, "runtime.py", "192.168.77.1", "192.168.77.2"]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, bufsize=1) as runtime:
            try:
                yield runtime
            finally:
                runtime.kill()


@contextmanager
def machine_of(host):
    (host.directory / "runtime.py").write_text(EXAMPLE.read_text())
    (host.directory / "password").hardlink_to(host.lab.password)
    command = [*host.inside, "unshare", "--mount", "--uts", "sh", "-ec", OWN_FILES, host.name]
    with subprocess.Popen(command, cwd=host.directory) as keeper:
        try:
            until("the machine is there", lambda: Path(f"/proc/{keeper.pid}/comm").read_text() == "sleep\n")
            yield Machine(host, keeper)
        finally:
            keeper.kill()


def try_example(python, directory):
    with Lab(directory, 2) as lab, ExitStack() as stack:
        first, second = (stack.enter_context(machine_of(host)) for host in lab.hosts)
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


def test_installed_from_a_wheel(tmp_path):
    run(sys.executable, "-m", "uv", "build", "--wheel", "--out-dir", str(tmp_path), str(ROOT))
    (wheel,) = tmp_path.glob("*.whl")

    try_example(installed(str(wheel), tmp_path), tmp_path)


def test_installed_from_a_git_url(tmp_path):
    try_example(installed(f"ringipam @ git+file://{ROOT}", tmp_path), tmp_path)


def test_the_page_shows_the_example_which_has_at_most_25_lines():
    assert f"```python\n{EXAMPLE.read_text()}```" in (ROOT / "docs/integrating.md").read_text()
    assert len(EXAMPLE.read_text().splitlines()) <= 25
