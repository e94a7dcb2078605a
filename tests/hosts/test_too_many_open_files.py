"""A daemon that cannot open a file does not conclude that nobody uses an address."""

import errno
import os
import resource
import socket
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
import trio
from daemons import until
from lab import Lab, entering, run

from ringipam.host.presence import Presence
from ringipam.host.strangers import name_servers
from ringipam.kernel.announce import Announcer, Listener
from ringipam.kernel.namespaces import inside
from ringipam.kernel.shortage import OPEN_FILES
from ringipam.model.address import parse_address
from ringipam.runtimes.cni.netns import Kernel, addresses_seen_by

pytestmark = pytest.mark.root


@contextmanager
def limited(process: int = 0, files: int = 0) -> Iterator[None]:
    before = resource.prlimit(process, resource.RLIMIT_NOFILE)
    resource.prlimit(process, resource.RLIMIT_NOFILE, (files, before[1]))
    try:
        yield
    finally:
        resource.prlimit(process, resource.RLIMIT_NOFILE, before)


def assert_fails(search) -> None:
    with pytest.raises(OSError, match=os.strerror(errno.EMFILE)), limited():
        search()


@pytest.mark.parametrize(
    "search",
    [
        lambda: addresses_seen_by(Path("/proc/self")),
        lambda: Kernel().mount_of("4:1"),
        lambda: Kernel().addresses_if_mounted("4:1", ""),
        name_servers,
    ],
    ids=["addresses of a process", "mounts", "addresses of a mount", "name servers"],
)
def test_a_search_fails_instead_of_finding_nothing(search) -> None:
    assert_fails(search)


@pytest.mark.feature("by_routes")
def test_a_search_for_routes_fails_instead_of_finding_nothing() -> None:
    from ringipam.features.by_routes.table import is_routed, routed

    assert_fails(lambda: routed([parse_address("10.1.2.3")]))
    assert_fails(lambda: is_routed(parse_address("10.1.2.3")))


async def test_another_daemon_still_counts() -> None:
    with Presence() as one, Presence() as other, limited():
        other.show()
        is_alone = one.is_alone()
    assert not is_alone


def test_the_answer_of_a_device_is_heard(tmp_path: Path) -> None:
    printer, heard = parse_address("192.168.77.9"), []

    async def search() -> None:
        listener, device = Listener(heard.append), socket.if_nametoindex("br0")
        listener.watch([(device, printer)])
        with Announcer() as announcer, limited(), trio.move_on_after(0.2):
            announcer.search(device, printer)
            await listener.run()

    with Lab(tmp_path, 1) as lab:
        run(*entering(lab.switch), "ip", "address", "add", "192.168.77.9/24", "dev", "br0")
        until("it is heard", lambda: inside(lab.hosts[0].namespace, lambda: trio.run(search)) or heard)


@pytest.mark.long
def test_a_daemon_from_a_shell_has_more_files_than_its_clients_can_use_up(tmp_path: Path) -> None:
    with Lab(tmp_path, 1) as lab, limited(files=1024):
        lab.launch_all()
        soft, hard = resource.prlimit(lab.hosts[0].daemon.pid, resource.RLIMIT_NOFILE)
    assert soft == min(OPEN_FILES, hard)


@pytest.mark.long
@pytest.mark.feature("virtual")
def test_a_daemon_outlasts_it_with_its_virtual_address(tmp_path: Path) -> None:
    with Lab(tmp_path, 1) as lab:
        [host] = lab.hosts
        host.is_forked = False  # an import that comes late would fail
        host.launch()
        first = host.allocate("c1")
        (tmp_path / "plan").write_text('[group.web]\naddresses = ["192.168.77.100/24@br0"]\n')
        host.cli("apply", str(tmp_path / "plan"), "--yes")

        def is_up() -> bool:
            return "192.168.77.100/" in run(*host.inside, "ip", "address")

        until("it is up", is_up)
        with limited(host.daemon.pid):
            time.sleep(4)  # longer than the lifetime of the address
            until("it is renewed", is_up)

        assert host.allocate("c2") != first
        assert "Traceback" not in host.log
