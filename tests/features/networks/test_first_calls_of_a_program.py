"""A program's first change forms the ring, and its errors speak of arguments and carry their facts."""

import pickle
from contextlib import AsyncExitStack
from dataclasses import replace
from pathlib import Path

import pytest
from support.verbs import answer_or_refusal

from ringipam import Config, InUseError, Lease, NotReadyError, RequestError, StoreError, open_host, open_node
from ringipam.api import cluster
from ringipam.model.address import parse_range
from ringipam.model.config_file import load_config
from sim.assembly import World

RANGE = "10.32.0.0/16"
CHANGES = {
    "create_network": lambda node: node.create_network("acme"),
    "apply": lambda node: node.apply({"pool": {"vms": {"cidr": "10.32.8.0/24"}}}),
    "add_range": lambda node: node.add_range("10.48.0.0/16"),
}


def config_of(name: str, directory: Path, **options) -> Config:
    return Config(RANGE, name=name, data_dir=directory / name, listen="127.0.0.1:0", **options)


async def two_nodes(stack: AsyncExitStack, directory: Path):
    first = await stack.enter_async_context(open_node(config_of("h1", directory, init="consensus=2")))
    second = config_of("h2", directory, init="consensus=2", peers=first.listening)
    return first, await stack.enter_async_context(open_node(second))


@pytest.mark.parametrize("change", CHANGES)
async def test_the_first_change_forms_the_ring(tmp_path: Path, change: str) -> None:
    async with AsyncExitStack() as stack:
        first, _ = await two_nodes(stack, tmp_path)
        assert (await first.status())["cluster"] is None

        await CHANGES[change](first)

        assert (await first.status())["cluster"]


@pytest.mark.parametrize("seed", range(4))
def test_the_first_range_waits_until_the_host_has_learned_the_new_ring(seed: int) -> None:
    world = World(seed, address_range=RANGE, start=False)
    for host in world.hosts.values():
        host.settings = replace(host.settings, copies=2, always_waits=True)
        host.start()

    async def ask(verb):
        found = answer_or_refusal(world, "h1", verb)
        if isinstance(found, Exception):
            raise found
        return found

    with pytest.raises(StopIteration) as done:
        cluster.AddRange(parse_range("10.48.0.0/16"), 30_000).send(ask).send(None)
    assert done.value.value["added"] == "10.48.0.0/16"


async def test_a_ring_that_cannot_form_is_explained(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cluster, "FORMING_MS", 100)
    async with open_node(config_of("h1", tmp_path, init="consensus=2")) as node:
        with pytest.raises(NotReadyError, match="consensus of 2 needs 2 hosts, 1 known"):
            await node.create_network("acme")


async def test_leave_names_its_argument_and_the_leases(tmp_path: Path) -> None:
    async with AsyncExitStack() as stack:
        first, _ = await two_nodes(stack, tmp_path)
        lease = await first.allocate("web")

        with pytest.raises(RequestError, match="drop_leases=True") as raised:
            await first.leave()

    assert [Lease.from_json(data).number for data in raised.value.details["leases"]] == [lease.number]


def test_details_pass_through_the_api_of_a_host(tmp_path: Path) -> None:
    with open_host(config_of("h1", tmp_path, socket=tmp_path / "s", routes="off")) as host:
        subnets = host.create_network("acme")["network"]["subnets"]
        with pytest.raises(InUseError) as raised:
            host.create_network("acme", size=28)

    assert raised.value.details == {"subnets": subnets}


def test_config_names_its_arguments_to_a_program_but_not_to_a_command() -> None:
    with pytest.raises(
        RequestError, match=r"--http-cert and --http-key go together \(in Config: http_cert, "
    ) as raised:
        Config(RANGE, http_cert="cert")
    assert pickle.loads(pickle.dumps(raised.value)).details == {"arguments": ["http_cert", "http_key"]}

    with pytest.raises(RequestError, match=r"go together$"):
        load_config(None, {"iprange": RANGE, "http_cert": "cert"})


async def test_a_failed_start_names_the_arguments(tmp_path: Path) -> None:
    config = config_of("h1", tmp_path, socket=tmp_path / "s", routes="off")
    async with open_node(config):
        for opening in (open_node, open_host):
            with pytest.raises(StoreError, match=r"\(in Config: data_dir\)$"):
                async with opening(config):
                    pass
