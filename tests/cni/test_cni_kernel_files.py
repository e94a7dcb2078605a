"""What the daemon reads of processes and their namespaces in the kernel's files."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from ringipam.runtimes.cni.netns import Kernel


def test_without_the_kernels_files_nothing_is_identified(tmp_path: Path) -> None:
    """Without the kernel's files, nothing is identified and no namespace counts as unused."""
    machine = Kernel(tmp_path, tmp_path / "boot_id")

    assert (machine.boot(), machine.own(), machine.identify("/proc/1/ns/net", 1)) == ("", "", "")
    assert machine.in_use() is None


def test_a_hidden_first_process_means_that_not_all_are_seen(tmp_path: Path) -> None:
    """If /proc does not show process 1, other processes may be hidden too."""
    (tmp_path / "self").symlink_to(f"/proc/{os.getpid()}")
    assert Kernel(tmp_path).in_use() is None

    (tmp_path / "1").mkdir()
    assert Kernel(tmp_path).in_use() == set()


@pytest.mark.parametrize("has_ended", [True, False])
def test_a_refusal_hides_a_process_only_if_that_still_exists(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, has_ended: bool
) -> None:
    """The kernel also refuses to read the link of a process that is reaped in the middle of the call."""
    (tmp_path / "self").symlink_to(f"/proc/{os.getpid()}")
    (tmp_path / "1").mkdir()
    (task := tmp_path / "7/task/7").mkdir(parents=True)

    def refuse(path: str) -> str:
        if has_ended:
            task.rmdir()
        raise PermissionError

    with monkeypatch.context() as patch:
        patch.setattr(os, "readlink", refuse)
        found = Kernel(tmp_path).in_use()

    assert found == (set() if has_ended else None)


@pytest.mark.root
@pytest.mark.needs("unshare")
def test_processes_that_are_listed_but_cannot_be_read_mean_that_not_all_are_seen() -> None:
    look = (
        "import os; from ringipam.runtimes.cni.netns import Kernel; os.setgid(65534); os.setuid(65534); k = Kernel();"
        " print(k.in_use(), len(k.addresses_in('0:0')))"
    )
    hide = 'mount -t proc -o hidepid=1 proc /proc && exec "$@"'

    seen = subprocess.check_output(["unshare", "-m", "sh", "-c", hide, "sh", sys.executable, "-c", look], text=True)

    assert seen.split() == ["None", "0"]


@pytest.mark.root
def test_the_namespaces_in_use_are_those_of_all_threads() -> None:
    machine = Kernel()

    found = machine.in_use()

    assert found is not None
    assert machine.own() in found
