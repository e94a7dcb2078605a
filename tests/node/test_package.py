"""What `import ringipam` provides, and which modules it must not import."""

import subprocess
import sys
from pathlib import Path

import pytest

import ringipam
from ringipam.node import tls


@pytest.mark.parametrize("name", ringipam.__all__)
def test_every_public_name_is_there(name: str) -> None:
    assert getattr(ringipam, name).__name__ == name
    assert name in dir(ringipam)


def test_an_unknown_name_is_an_attribute_error() -> None:
    with pytest.raises(AttributeError, match="no attribute 'Ring'"):
        _ = ringipam.Ring  # type: ignore[attr-defined]


@pytest.mark.parametrize("statement", ["import ringipam", "from ringipam import Config", "import ringipam.core.peer"])
def test_what_needs_no_runtime_does_not_import_it(statement: str) -> None:
    heavy = "trio ssl sqlite3 cryptography asyncio pyroute2"
    program = f"{statement}; import sys; print(*(name for name in '{heavy}'.split() if name in sys.modules))"

    found = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True)

    assert found.stdout.strip() == ""


def test_the_daemon_does_not_import_pyroute2() -> None:
    """It takes a noticeable part of a start, and of the daemon's memory."""
    program = "import ringipam.daemon, ringipam.kernel.links, sys; sys.exit('pyroute2' in sys.modules)"

    subprocess.run([sys.executable, "-c", program], check=True)


HEAVY = {"cryptography", "http.client", "importlib.metadata", "prometheus_client"}
OPEN_NODE = """
import sys, ringipam, trio

async def main():
    async with ringipam.open_node(ringipam.Config("10.32.0.0/12", data_dir="data", listen="127.0.0.1:0")) as node:
        await node.allocate("web")

trio.run(main)
print(*sys.modules)
"""
OPEN_HOST = """
import sys, ringipam

apart = {"listen": "127.0.0.1:0", "routes": "off", "watch": ["none"], "docker_api": "none", "init": "alone"}
config = ringipam.Config("10.32.0.0/12", data_dir="data", socket="s", password_file="password", **apart)
with ringipam.open_host(config) as host:
    host.metrics()
print(*sys.modules)
"""


def loaded_by(program: str, directory: Path) -> set[str]:
    return set(subprocess.check_output([sys.executable, "-c", program], cwd=directory, text=True, timeout=60).split())


def test_a_node_without_credentials_loads_no_heavy_library_and_no_http(tmp_path: Path) -> None:
    assert loaded_by(OPEN_NODE, tmp_path) & {*HEAVY, "httptools", "email"} == set()


def test_a_host_with_an_unchanged_password_does_not_load_cryptography(tmp_path: Path) -> None:
    password = tmp_path / "password"
    password.touch(0o600)
    password.write_text("correct horse")
    tls.contexts(ringipam.Config("10.32.0.0/12", data_dir=tmp_path / "data", password_file=password))

    assert "cryptography" not in loaded_by(OPEN_HOST, tmp_path)
