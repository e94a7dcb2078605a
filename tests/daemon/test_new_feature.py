"""The example of "Add a feature" in CONTRIBUTING.md works with one new folder, one name in the list, and its kind."""

import re
import shutil
import subprocess
from pathlib import Path

import pytest
from process import Daemon

ROOT = Path(__file__).parents[2]
FILE = re.compile(r"```python\n# (ringipam/features/motd/\w+\.py)\n(.*?)```", re.DOTALL)
KIND = re.compile(r"```python\n# (ringipam/core/\w+/kinds.py), below (.*?)\n(.*?)```", re.DOTALL)


@pytest.mark.long
def test_the_example_has_a_command_that_the_daemon_answers(
    daemon: Daemon, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    copy = tmp_path / "copy"
    shutil.copytree(ROOT / "ringipam", copy / "ringipam")
    (copy / "ringipam/features/motd").mkdir()
    recipe = (ROOT / "CONTRIBUTING.md").read_text()
    files = FILE.findall(recipe)
    assert len(files) == 4
    for path, text in files:
        (copy / path).write_text(text)
    [(path, before, declaration)] = KIND.findall(recipe)
    kinds = copy / path
    kinds.write_text(re.sub(f"(?m)^{before} = .*\n", lambda line: line[0] + declaration, kinds.read_text()))
    listed = copy / "ringipam/features/__init__.py"
    listed.write_text(listed.read_text().replace("FEATURES = (", 'FEATURES = ("motd", '))
    monkeypatch.chdir(copy)  # `python -m` looks here first

    def motd(*text: str) -> subprocess.CompletedProcess[str]:
        command = [*daemon.program, "motd", *text, "--socket", str(daemon.socket)]
        return subprocess.run(command, capture_output=True, text=True, check=False, timeout=30)

    daemon.is_forked = False
    daemon.start().close()

    assert motd("Back at noon").returncode == 0
    assert "at most 200 characters" in motd("x" * 201).stderr
    assert motd().stdout == "Back at noon\n"
