"""What a host tells of its engines' networks, also while Docker does not answer. Time and Docker are simulated."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio
from trio.testing import MockClock

from ringipam.core.documents.told import Tell
from ringipam.features.networks import docker_names
from ringipam.features.networks.docker_names import TELL_S, DockerNames
from ringipam.features.networks.requests import FoundDockerNames
from ringipam.host.upkeep import running
from ringipam.kernel.bridged import Bridged
from ringipam.model import apart
from ringipam.model.address import Cidr, parse_cidr
from ringipam.model.docker import NONE, DockerNetwork
from ringipam.model.lease import BLOCK
from ringipam.node.watches import Watch

RANGE, SHOP, BLOG, CHOSEN = map(parse_cidr, ("10.32.0.0/12", "10.32.1.0/24", "10.32.2.0/24", "10.32.200.0/24"))


class Machine:
    """Stands for the host, its node, its kernel and its Docker."""

    def __init__(self, socket: Path) -> None:
        self.node = self
        self.config = SimpleNamespace(docker_api=socket, socket=socket.with_name("daemon"))
        self.serves_docker = True
        self.ranges = [RANGE]
        self.blocks: dict[Cidr, str] = {}
        """Each with its id."""
        self.bridges: list[Cidr] = []
        self.listed: dict[Cidr, str] | None = None
        """None while Docker does not answer."""
        self.questions = 0
        self.told: list[dict[Cidr, str]] = [{}]
        self.news = Watch()

    def watch(self, _read: object) -> Watch:
        return self.news

    async def ask(self, verb: object) -> object:
        await trio.lowlevel.checkpoint()
        if isinstance(verb, Tell):
            self.told.append(apart.docker_names(verb.words))
            return None
        leases = (
            SimpleNamespace(block=block, id=holder, class_=BLOCK, via="docker" if "docker" in holder else "")
            for block, holder in self.blocks.items()
        )
        return FoundDockerNames(self.told[-1], tuple(leases))

    async def list_docker_networks(self, _path: Path) -> list[DockerNetwork]:
        self.questions += 1
        if self.listed is None:
            raise OSError("Docker is starting")
        return [DockerNetwork(name, "ringipam", True, (subnet,)) for subnet, name in self.listed.items()]

    async def read_bridges(self, _function: object) -> Bridged:
        return Bridged({subnet: f"br-{subnet.start:012x}" for subnet in self.bridges}, frozenset())

    async def change_blocks(self, blocks: dict[Cidr, str]) -> None:
        self.blocks = blocks
        self.news.wake()
        await trio.sleep(1)

    @asynccontextmanager
    async def daemon(self) -> AsyncIterator[DockerNames]:
        names = DockerNames(self)
        await names.start()
        async with running(names.keep):
            await trio.sleep(1)
            yield names


@pytest.fixture
def machine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Machine:
    machine = Machine(tmp_path / "docker.sock")
    machine.config.docker_api.touch()
    monkeypatch.setattr(docker_names, "in_worker", machine.read_bridges)
    monkeypatch.setattr(docker_names, "answer_to", Machine.ask)
    monkeypatch.setattr(DockerNames, "_follow_bridges", lambda _: trio.sleep_forever())
    return machine


async def test_podman_networks_are_told_by_their_ids_and_docker_is_left_alone(
    machine: Machine, autojump_clock: MockClock
) -> None:
    machine.serves_docker = False
    machine.blocks = {SHOP: "podman:shop", CHOSEN: "by-hand"}
    machine.bridges = [SHOP]
    async with machine.daemon():
        assert machine.told[-1] == {SHOP: "shop"}
        await machine.change_blocks({BLOG: "podman:blog"})
        assert machine.told[-1] == {BLOG: "blog"}
    assert machine.questions == 0


async def test_the_list_of_docker_takes_no_name_from_podman(machine: Machine, autojump_clock: MockClock) -> None:
    machine.blocks = {SHOP: "podman:shop", BLOG: "docker-1"}
    machine.bridges = [SHOP, BLOG]
    machine.listed = {BLOG: "blog"}
    async with machine.daemon() as names:
        assert machine.told[-1] == {SHOP: "shop", BLOG: "blog"}
        assert (machine.questions, names.warnings()) == (1, [])


@pytest.mark.parametrize("state", ["silent", "empty list", "no socket", "no API"])
async def test_a_start_before_docker_changes_nothing_that_was_told_or_open(
    machine: Machine, autojump_clock: MockClock, state: str
) -> None:
    machine.told = [{SHOP: "shop", CHOSEN: "chosen"}]
    machine.blocks = {SHOP: "docker-1", BLOG: "docker-2"}
    machine.bridges = [SHOP, BLOG, CHOSEN]
    if state == "empty list":
        machine.listed = {}
    elif state == "no socket":
        machine.config.docker_api.unlink()
    elif state == "no API":
        machine.config.docker_api = NONE
    async with machine.daemon() as names:
        assert not names.own().nameless
        await trio.sleep(3 * TELL_S)
        assert len(machine.told) > 1
        assert all(told == machine.told[0] for told in machine.told)
        assert "open" in names.warnings()[0]


async def test_the_names_are_learned_once_a_late_socket_is_there(machine: Machine, autojump_clock: MockClock) -> None:
    machine.config.docker_api.unlink()
    machine.blocks = {SHOP: "docker-1"}
    machine.bridges = [SHOP]
    async with machine.daemon():
        machine.config.docker_api.touch()
        machine.listed = {SHOP: "shop"}
        await trio.sleep(2 * TELL_S)
    assert machine.told[-1] == {SHOP: "shop"}
    assert {SHOP: apart.UNNAMED} not in machine.told


async def test_a_block_that_comes_after_the_start_is_closed_until_it_is_named(
    machine: Machine, autojump_clock: MockClock
) -> None:
    async with machine.daemon():
        await machine.change_blocks({SHOP: "docker-1"})
    assert machine.told[-1] == {SHOP: apart.UNNAMED}


async def test_a_name_of_the_last_run_ends_if_it_has_neither_block_nor_bridge(
    machine: Machine, autojump_clock: MockClock
) -> None:
    machine.told = [{SHOP: "shop"}]
    async with machine.daemon():
        await trio.sleep(2 * TELL_S)
    assert machine.told[-1] == {}
