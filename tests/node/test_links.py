"""Links, addresses and namespaces can be set up from any thread or event loop, and nothing is left behind."""

import asyncio
import errno
import gc
import os
import threading
from collections.abc import Callable, Iterator

import pytest
import trio

from ringipam.kernel.addresses import Interface, add_address, addresses
from ringipam.kernel.links import add_bridge, add_veth, delete_link, index_of, is_running, links, set_down, set_up
from ringipam.kernel.namespaces import NAMED, add_namespace, connected_namespaces, inside, remove_namespace
from ringipam.kernel.netlink import Netlink
from ringipam.model.address import parse_interface

pytestmark = [pytest.mark.long, pytest.mark.root]

HOST, CONTAINER, OTHER = (f"links{os.getpid()}-{name}" for name in ("host", "contäiner", "other"))


@pytest.fixture(autouse=True)
def namespaces() -> Iterator[None]:
    for name in (HOST, CONTAINER, OTHER):
        add_namespace(name)
    yield
    for name in (HOST, CONTAINER, OTHER):
        remove_namespace(name)


def connect() -> None:
    """Connect a container to a bridge, and check what the kernel says."""
    with inside(HOST, Netlink) as host, inside(CONTAINER, Netlink) as container:
        add_bridge(host, "bridge")
        add_veth(host, "port", "eth0", CONTAINER)
        set_up(host, "port", bridge="bridge")
        set_up(container, "eth0")
        device, interfaces = index_of(container, "eth0"), ("10.32.0.1/12", "fd00::1/64")
        for interface in interfaces:
            add_address(container, "eth0", interface)

        assert {Interface(device, *parse_interface(one)) for one in interfaces} <= set(addresses(container))
        assert [(link.kind, link.bridge) for link in links(host) if link.kind] == [
            ("bridge", 0),
            ("veth", index_of(host, "bridge")),
        ]
        assert set(connected_namespaces(host)) & {NAMED / CONTAINER, NAMED / OTHER} == {NAMED / CONTAINER}
        set_down(container, "eth0")
        assert not is_running(container, device)
        delete_link(container, "eth0")
        assert "veth" not in [link.kind for link in links(host)]


async def connect_on_the_loop() -> None:
    connect()


@pytest.mark.parametrize(
    "run",
    [
        connect,
        lambda: inside(OTHER, connect),
        lambda: asyncio.run(connect_on_the_loop()),
        lambda: trio.run(connect_on_the_loop),
        lambda: trio.run(trio.to_thread.run_sync, connect),
    ],
    ids=["plainly", "in another namespace", "under asyncio", "under trio", "in a thread of trio"],
)
def test_a_container_is_connected_and_nothing_stays_open(run: Callable[[], None]) -> None:
    gc.collect()
    files, threads = os.listdir("/proc/self/fd"), set(threading.enumerate())

    run()

    assert len(os.listdir("/proc/self/fd")) <= len(files)
    assert all(thread.name.startswith("Trio") for thread in set(threading.enumerate()) - threads)
    gc.collect()  # a ResourceWarning fails the test


@pytest.mark.parametrize(
    ("refused", "code"),
    [
        (lambda netlink: add_bridge(netlink, "lo"), errno.EEXIST),
        (lambda netlink: add_bridge(netlink, "a/b"), errno.EINVAL),
        (lambda netlink: add_bridge(netlink, "a" * 16), errno.ERANGE),
        (lambda netlink: add_veth(netlink, "a", "b", f"{HOST}-missing"), errno.ENOENT),
        (lambda netlink: set_up(netlink, "missing"), errno.ENODEV),
        (lambda netlink: set_up(netlink, "lo", bridge="missing"), errno.ENODEV),
        (lambda netlink: set_down(netlink, "missing"), errno.ENODEV),
        (lambda netlink: delete_link(netlink, "missing"), errno.ENODEV),
        (lambda netlink: index_of(netlink, "missing"), errno.ENODEV),
        (lambda netlink: index_of(netlink, ""), errno.ENODEV),
        (lambda netlink: [add_address(netlink, "lo", "10.32.0.1/12") for _ in range(2)], errno.EEXIST),
        (lambda _: add_namespace(HOST), errno.EEXIST),
        (lambda _: remove_namespace(f"{HOST}-missing"), errno.ENOENT),
        (lambda _: inside(f"{HOST}-missing", Netlink), errno.ENOENT),
        (lambda _: inside(__file__, Netlink), errno.EINVAL),
    ],
)
def test_a_refusal_is_an_os_error_and_the_connection_goes_on(refused: Callable[[Netlink], object], code: int) -> None:
    with inside(HOST, Netlink) as netlink:
        with pytest.raises(OSError) as raised:
            refused(netlink)

        assert raised.value.errno == code
        assert links(netlink)[0].number == index_of(netlink, "lo")
