"""The standard CNI plugins that the image brings run on any node. Building them needs apt's archives."""

import json
import shutil
from pathlib import Path

import pytest

from packages import image, system
from packages.tools import run

LACKING = shutil.which("mmdebstrap") is None
pytestmark = [
    pytest.mark.beyond_ci,
    pytest.mark.root,
    pytest.mark.slow,
    pytest.mark.skipif(LACKING, reason="needs mmdebstrap"),
]


def test_the_plugins_run_without_any_library(tmp_path: Path) -> None:
    system.bootstrap(tmp_path / "base", image.SUITE, packages=["passwd"])

    plugins = image.build_plugins(tmp_path / "base", tmp_path / "builder")

    for name in ("ptp", "portmap", "loopback"):
        answer = run("chroot", plugins, f"/{name}", CNI_COMMAND="VERSION")
        assert "1.0.0" in json.loads(answer)["supportedVersions"]
    shutil.rmtree(tmp_path)  # nearly a gigabyte
