"""Guests on the hosts of a `Cluster`. tests/features/guests compares the answers with those of real hosts."""

import subprocess
import sys
from pathlib import Path

import pytest

from ringipam import DaemonUnreachableError, InUseError, NotReadyError
from ringipam_sim import Cluster, Host

WATCHED = """
import sys
from ringipam_sim import Cluster

host = Cluster(1)["host1"]
lease = host.allocate("web")
sys.addaudithook(lambda event, arguments: event.startswith(("socket.", "subprocess.", "fcntl.")) and print(event))
host.connect_guest(lease, netns="web", ports={8080: 80}, resolv_conf="resolv.conf")
host.disconnect_guest(lease)
print(*(name for name in ("ringipam.client.wiring", "ringipam.kernel.netlink") if name in sys.modules), end="")
"""


def has_port(host: Host) -> bool:
    """Whether a guest has the port 8080."""
    lease = host.allocate("trial")
    try:
        host.connect_guest(lease, tap=True, ports={8080: 80})
    except InUseError:
        return True
    finally:
        host.release(lease)
    return False


def test_a_guest_touches_no_kernel_and_no_file(tmp_path: Path) -> None:
    done = subprocess.run([sys.executable, "-c", WATCHED], cwd=tmp_path, capture_output=True, text=True, check=False)

    assert (done.stdout, done.stderr) == ("", "")
    assert list(tmp_path.iterdir()) == []


def test_a_link_outlasts_the_daemon_but_not_a_reboot() -> None:
    cluster = Cluster(1)
    host = cluster["host1"]
    host.connect_guest(host.allocate("web"), netns="web", ports={8080: 80})

    host.restart()
    assert has_port(host)
    cluster.reboot(host, off="1s")
    assert not has_port(host)


def test_a_guest_can_be_disconnected_but_not_connected_while_the_daemon_is_down() -> None:
    host = Cluster(1)["host1"]
    lease = host.allocate("web")
    host.connect_guest(lease, netns="web", ports={8080: 80})
    host.crash()

    host.disconnect_guest(lease)
    with pytest.raises(DaemonUnreachableError):
        host.connect_guest(lease, netns="web", ports={8080: 80})

    host.restart()
    assert not has_port(host)


def test_reconcile_removes_the_link() -> None:
    host = Cluster(1)["host1"]
    host.connect_guest(host.allocate("web"), netns="web", ports={8080: 80})

    assert host.reconcile([], older_than=0)
    assert not has_port(host)


@pytest.mark.parametrize("place", ["pid", "fd"])
def test_a_number_may_stand_for_any_namespace(place: str) -> None:
    host = Cluster(1)["host1"]
    web, db = host.allocate("web"), host.allocate("db")

    first = host.connect_guest(web, **{place: 7})

    assert host.connect_guest(db, **{place: 7}) != first
    assert host.connect_guest(web, **{place: 8}) == first


def test_a_machine_of_a_dead_host_moves_only_after_the_removal() -> None:
    cluster = Cluster(3)
    first, _, dead = cluster
    lease = first.allocate("machine:vm1")
    dead.connect_guest(dead.allocate("machine:vm1"), tap=True)
    dead.crash()

    with pytest.raises(NotReadyError, match="host3 may have connected it"):
        first.connect_guest(lease, tap=True)
    cluster.remove(dead)

    assert first.connect_guest(lease, tap=True).addresses == [f"{lease.address}/32"]


def test_a_release_on_another_host_removes_the_link_of_a_machine() -> None:
    cluster = Cluster(2)
    first, second = cluster
    first.connect_guest(first.allocate("machine:vm1"), tap=True, ports={8080: 80})
    cluster.advance(1)
    assert has_port(first)

    second.release("machine:vm1")
    cluster.advance(1)

    assert not has_port(first)
