"""Ctrl-C and a closed pipe end `ringipam-sim` without a traceback, whenever they come."""

import os
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
FILE = """\
iprange = "10.32.0.0/28"
hosts = 2
founders = 1
starts_per_minute = 120
timeout = "2s"
duration = "10s"
event = [{ at = "1s", split = ["host2"] }]
"""
PLAY = "play", "my.toml", "--html", "page.html"
COMMAND = """\
import os, runpy, signal, sys

def press(frame, event, _):
    '''As a terminal does: for all processes of the command.'''
    global calls
    code = frame.f_code
    if event == "call" and code.co_filename.endswith(file) and code.co_qualname == function:
        calls -= 1
        if not calls:
            sys.setprofile(None)
            Finalized()

class Finalized:
    '''Python prints an exception of a finalizer, and goes on.'''
    def __del__(self):
        for _ in range(presses):
            os.killpg(0, signal.SIGINT)

package, file, function, calls, presses = sys.argv[1:6]
calls, presses = int(calls), int(presses)
del sys.argv[1:6]
signal.signal(signal.SIGINT, signal.default_int_handler)  # a job in the background ignores it
if function != "<module>":
    import sim.cli  # it is slow while calls are watched
if presses:
    sys.setprofile(press)
runpy.run_module(package, run_name="__main__")
"""


@pytest.fixture(autouse=True)
def _beside_a_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("my.toml").write_text(FILE)


def ended(
    *arguments: str,
    at: str = ":",
    call: int = 1,
    presses: int = 1,
    out: int = subprocess.PIPE,
    package: str = "ringipam_sim",
) -> tuple[int, str, str]:
    """Press Ctrl-C at a call of `FILE:FUNCTION`. The pipes end only when all workers have ended too."""
    command = [sys.executable, "-c", COMMAND, package, *at.split(":"), str(call), str(presses), *arguments]
    env = os.environ | {"PYTHONPATH": str(ROOT)}
    with subprocess.Popen(command, env=env, stdout=out, stderr=subprocess.PIPE, text=True, process_group=0) as process:
        try:
            said, errors = process.communicate(timeout=120)
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
    return process.returncode, said, errors


@pytest.mark.long
@pytest.mark.parametrize(
    ("at", "presses"),
    [("ringipam/errors.py:<module>", 1), ("play/reading.py:load", 1), ("play/site.py:Site.join", 2)],
    ids=["imports", "reading", "twice"],
)
def test_ctrl_c_ends_the_command_at_once(at: str, presses: int) -> None:
    assert ended(*PLAY, at=at, presses=presses) == (130, "", "")
    assert not Path("page.html").exists()


def test_ctrl_c_ends_the_imports_of_python_m_sim_too() -> None:
    assert ended(*PLAY, at="ringipam/errors.py:<module>", package="sim") == (130, "", "")


@pytest.mark.long
@pytest.mark.parametrize(
    ("at", "call"), [("play/site.py:Site.join", 2), ("play/chart.py:page", 1)], ids=["a-further-play", "the-page"]
)
def test_ctrl_c_after_the_run_keeps_the_answer_and_the_page(at: str, call: int) -> None:
    status, said, errors = ended(*PLAY, at=at, call=call)

    assert (status, errors) == (130, "")
    assert "No address was held twice." in said
    assert "No address was held twice." in Path("page.html").read_text()


def test_ctrl_c_ends_a_campaign_with_its_workers() -> None:
    assert ended("campaign", "--seeds", "0..9", "--jobs", "2", at="runs/campaign.py:judge") == (130, "", "")


@pytest.mark.long
def test_a_closed_pipe_ends_the_command_quietly() -> None:
    reader, writer = os.pipe()
    os.close(reader)
    with os.fdopen(writer):
        status, _, errors = ended(*PLAY, presses=0, out=writer)

    assert (status, errors) == (141, "")
    assert Path("page.html").exists()
