"""A dump that the kernel marks as interrupted is repeated."""

import errno
import os
import subprocess
from collections.abc import Iterator

import pytest

from ringipam.kernel import netlink
from ringipam.kernel.addresses import GET_ADDRESS, HEAD, present_addresses
from ringipam.kernel.namespaces import add_namespace, inside, remove_namespace
from ringipam.kernel.netlink import DUMP, Netlink

pytestmark = [pytest.mark.root, pytest.mark.needs("ip")]
COUNT = 1_500
"""So many addresses need several reads."""


class Disturbed:
    """A real socket. After the first read of each of its first dumps, an address that was listed is deleted."""

    def __init__(self, connection: Netlink, namespace: str, dumps: int) -> None:
        self.deleted = 0
        self._real, self._namespace, self._dumps = connection._socket, namespace, dumps
        self._is_first = False
        self.close = self._real.close

    def send(self, data: bytes) -> None:
        self._is_first = True
        self._real.send(data)

    def recv(self, size: int) -> bytes:
        data = self._real.recv(size)
        if self._is_first and self.deleted < self._dumps:
            batch(self._namespace, [f"address del 10.9.0.{self.deleted}/32 dev lo"])
            self.deleted += 1
        self._is_first = False
        return data


def batch(namespace: str, lines: list[str]) -> None:
    subprocess.run(["ip", "-n", namespace, "-batch", "-"], input="\n".join(lines), text=True, check=True, timeout=60)


@pytest.fixture
def namespace() -> Iterator[str]:
    name = f"dumps-{os.getpid()}"
    add_namespace(name)
    try:
        batch(name, [f"address add 10.9.{number // 256}.{number % 256}/32 dev lo" for number in range(COUNT)])
        yield name
    finally:
        remove_namespace(name)


def test_an_interrupted_dump_is_repeated_and_never_returned(namespace: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(netlink, "REPEAT_S", 60)
    with inside(namespace, Netlink) as connection:
        whole = connection.ask(GET_ADDRESS, bytes(HEAD.size), DUMP)
        disturbed = connection._socket = Disturbed(connection, namespace, 2)

        assert connection.ask(GET_ADDRESS, bytes(HEAD.size), DUMP) == whole[2:]

        disturbed._dumps = 200
        monkeypatch.setattr(netlink, "REPEAT_S", 0.01)
        with pytest.raises(OSError, match="keeps changing") as raised:
            present_addresses(connection)
        assert raised.value.errno == errno.EBUSY
