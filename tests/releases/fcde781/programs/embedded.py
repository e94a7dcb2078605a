"""Runs nodes inside this program, under trio and under asyncio."""

import asyncio
import sys
from pathlib import Path

import trio

from ringipam import Config, NotReadyError, RequestTimeoutError, open_host, open_node


async def main(directory: Path) -> None:
    config = Config(
        iprange=("10.32.0.0/16", "fd00:32::/48"),
        name="host1",
        listen="127.0.0.1:0",
        data_dir=directory / "embedded",
        init="alone",
    )
    async with open_node(config) as node:
        leases = await node.allocate_all("c1", ["10.32.0.0/16", "fd00:32::/48"])
        assert [lease.interface for lease in leases] == ["10.32.0.1/16", "fd00:32::1/48"]
        assert node.listening.startswith("127.0.0.1:")
        node.warning_sources.append(lambda: ["the fan is loud"])
        assert "the fan is loud" in (await node.status())["warnings"]
        assert (await node.add_range("10.48.0.0/16"))["added"] == "10.48.0.0/16"
        await node.add_machine("nas", "02:00:5e:10:00:01", description="in the cellar")
    async with open_node(config) as node:
        assert await node.lookup("c1") == leases
        assert (await node.find("c1"))["matches"] == 2
        assert (await node.machines())["machines"][0]["description"] == "in the cellar"
        assert (await node.claim("c2", "10.48.0.9/16")).interface == "10.48.0.9/16"
        assert {lease.address.version for lease in await node.release("c1")} == {4, 6}
    try:
        await node.allocate("c3", timeout=1)
    except (NotReadyError, RequestTimeoutError):
        return
    raise AssertionError("a closed node allocates")


async def under_asyncio(directory: Path) -> None:
    first = Config("10.32.0.0/24", name="host1", listen="127.0.0.1:0", data_dir=directory / "first", init="alone")
    async with open_node(first) as host1:
        leases = await asyncio.gather(*(host1.allocate(f"c{number}") for number in range(5)))
        second = Config(name="host2", listen="127.0.0.1:0", data_dir=directory / "second", peers=[host1.listening])
        async with open_node(second) as host2, asyncio.timeout(60):
            other = await host2.allocate("other")
            assert other.host == "host2"
            assert len({lease.address for lease in [*leases, other]}) == 6
            assert await host2.release(other) == [other]


async def with_options_of_the_daemon(directory: Path) -> None:
    """A node takes them, and serves addresses all the same."""
    ignored = {"routes": "direct", "dns": True, "tunnels": True, "http": "127.0.0.1:1"}
    config = Config("10.32.0.0/24", name="host1", listen="127.0.0.1:0", data_dir=directory / "options", **ignored)
    async with open_node(config) as node:
        assert (await node.allocate("c1")).interface == "10.32.0.1/24"


def as_a_whole_host(directory: Path) -> None:
    places = {"data_dir": directory / "whole", "socket": directory / "whole.sock"}
    with open_host(Config("10.32.0.0/12", listen="127.0.0.1:0", routes="off", **places)) as host:
        assert host.allocate("web").interface == "10.32.0.1/12"
        assert "ringipam_leases" in host.metrics()


if __name__ == "__main__":
    as_a_whole_host(Path(sys.argv[1]))
    trio.run(main, Path(sys.argv[1]))
    asyncio.run(under_asyncio(Path(sys.argv[1])))
    asyncio.run(with_options_of_the_daemon(Path(sys.argv[1])))
