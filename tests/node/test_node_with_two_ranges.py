"""A node with an IPv4 and an IPv6 range: one ring, one database, and the same verbs for both."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from ipaddress import IPv4Address, IPv6Address, IPv6Network
from pathlib import Path
from typing import Any

import pytest
from daemons import until_async

import ringipam
from ringipam import Config, Node, open_node
from ringipam.api.leases import AllocateBlock, Leased

FOUR, SIX = "10.32.0.0/12", "fd00:32::/48"
BOTH = (FOUR, SIX)


def config(directory: Path, iprange: tuple[str, ...] = BOTH, **more: Any) -> Config:
    settings = {"name": "host1", "listen": "127.0.0.1:0", "data_dir": directory / "data", **more}
    return Config(iprange, **settings)


@asynccontextmanager
async def two_hosts(directory: Path) -> AsyncIterator[tuple[Node, Node]]:
    """Run two hosts. The second one knows no range, only the address of the first."""
    async with open_node(config(directory / "1")) as first:
        joining = config(directory / "2", (), name="host2", peers=(first.listening,))
        async with open_node(joining) as second:
            yield first, second


# ── verbs ─────────────────────────────────────────────────────────────────────────────────────────


async def test_a_holder_gets_an_address_of_each_family_at_once_and_releases_both(tmp_path: Path) -> None:
    async with open_node(config(tmp_path)) as node:
        four, six = await node.allocate_all("c1", [FOUR, IPv6Network(SIX)], labels={"app": "web"})

        assert (four.interface, six.interface) == ("10.32.0.1/12", "fd00:32::1/48")
        assert four.labels == six.labels == {"app": "web"}
        assert await node.allocate_all("c1", BOTH) == [four, six]
        assert await node.allocate("c1", SIX) == six
        assert await node.lookup("c1") == [four, six] == await node.leases() == await node.leases(cluster=True)
        assert await node.release("c1") == [four, six]
        assert await node.leases() == []


async def test_a_relative_data_directory_outlasts_a_chdir(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    async with open_node(config(Path("data"))) as node:
        monkeypatch.chdir("/")

        assert await node.allocate_all("c1", BOTH) == await node.leases()


def test_the_relative_path_of_a_password_outlasts_a_chdir(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)

    assert config(tmp_path, password_file="password").password_file == tmp_path / "password"


async def test_if_one_family_has_no_address_left_none_is_given(tmp_path: Path) -> None:
    small = "fd00:32::/126"
    async with open_node(config(tmp_path, quarantine_s=0)) as node:
        held = [await node.allocate(f"c{number}", small) for number in range(3)]

        with pytest.raises(ringipam.NoSpaceError, match=small):
            await node.allocate_all("new", [FOUR, small])
        with pytest.raises(ringipam.OutOfRangeError, match="fd01::/64"):
            await node.allocate_all("new", [FOUR, "fd01::/64"])
        with pytest.raises(ringipam.RequestError):
            await node.allocate_all("new", [])
        assert await node.leases() == held

        await node.release("c0")
        assert len(await node.allocate_all("new", [FOUR, small])) == 2


async def test_a_release_frees_the_address_or_the_lease_that_it_names_and_no_other(tmp_path: Path) -> None:
    async with open_node(config(tmp_path)) as node:
        four, six = await node.claim("c1", "10.32.0.9/12"), await node.claim("c1", "fd00:32::9/64")

        with pytest.raises(ringipam.InUseError, match="fd00:32::9 is in use by c1"):
            await node.claim("c2", "fd00:32::9/64")
        with pytest.raises(ringipam.NotFoundError):
            await node.release("c1", "fd00:32::8")
        assert await node.release("c1", IPv6Address("fd00:32::9")) == [six]
        assert await node.lookup("c1") == [four]
        assert await node.release("c1", lease=four.lease) == [four]


async def test_without_a_subnet_an_address_is_ipv4_and_a_block_of_any_range_that_can_have_it(tmp_path: Path) -> None:
    async with open_node(config(tmp_path)) as node:
        assert (await node.allocate("c1")).address == IPv4Address("10.32.0.1")
        for prefix_len, family in ((24, 4), (64, 6)):
            answer = await node.ask(AllocateBlock(f"net{prefix_len}", prefix_len, None, 10_000))
            assert isinstance(answer, Leased)
            assert answer.lease.address.version == family


async def test_the_default_subnet_may_be_ipv6_and_what_is_excluded_holds_in_both(tmp_path: Path) -> None:
    exclude = ("10.32.0.1", "fd00:32:0:4::1")
    async with open_node(config(tmp_path, subnet="fd00:32:0:4::/64", exclude=exclude)) as node:
        assert (await node.allocate("c1")).interface == "fd00:32:0:4::2/64"
        assert (await node.allocate("c1", FOUR)).interface == "10.32.0.2/12"
        assert (await node.status())["subnet"] == "fd00:32:0:4::/64"


async def test_status_ring_and_history_are_of_both(tmp_path: Path) -> None:
    async with open_node(config(tmp_path)) as node:
        await node.allocate_all("c1", BOTH)
        status, ring = await node.status(), await node.ring()

        assert status["ranges"] == [
            {"range": FOUR, "owned": 1 << 20, "free": (1 << 20) - 3, "range_free": (1 << 20) - 3},
            {"range": SIX, "owned": 1 << 80, "free": (1 << 80) - 2, "range_free": (1 << 80) - 2},
        ]
        assert (status["state"], status["leases"], status["owned"]) == ("ready", 2, 1 << 20)
        assert ring["ranges"] == [FOUR, SIX]
        assert [(token["first"], token["last"]) for token in ring["tokens"]] == [  # type: ignore[attr-defined]
            ("10.32.0.0", "10.47.255.255"),
            ("fd00:32::", "fd00:32:0:ffff:ffff:ffff:ffff:ffff"),
        ]
        for address in ("10.32.0.9", "fd00:32::9"):
            assert len((await node.history(address))["history"]) == 1  # type: ignore[arg-type]
            with pytest.raises(ringipam.NotFoundError, match="nothing is in doubt there"):
                await node.resolve(address)


async def test_a_restart_keeps_both_and_needs_no_range(tmp_path: Path) -> None:
    async with open_node(config(tmp_path)) as node:
        held = await node.allocate_all("c1", BOTH)
        ring = await node.ring()

    for ranges in (BOTH, (SIX,), ()):
        async with open_node(config(tmp_path, ranges)) as node:
            assert await node.lookup("c1") == held
            assert await node.ring() == ring


# ── several hosts ─────────────────────────────────────────────────────────────────────────────────


async def test_a_host_without_a_range_joins_and_shares_all_of_them(tmp_path: Path) -> None:
    async with two_hosts(tmp_path) as (first, second):
        leases = [
            lease for i in range(5) for node in (second, first) for lease in await node.allocate_all(f"c{i}", BOTH)
        ]

        assert len({lease.address for lease in leases}) == 20

        async def agreed() -> bool:
            return await first.ring() == await second.ring()

        await until_async(agreed, 30)
        assert (await second.ring())["ranges"] == [FOUR, SIX]
        assert len(await first.leases(cluster=True)) == 20


async def test_a_host_without_a_range_never_founds_a_ring(tmp_path: Path) -> None:
    async with open_node(config(tmp_path, (), peers=("127.0.0.1:1",))) as node:
        for wanted in (node.allocate("c1", timeout=0.3), node.allocate("c1", SIX, timeout=0.3), node.prime(0.3)):
            with pytest.raises(ringipam.RingIpamError):
                await wanted

        status = await node.status()
        assert (status["cluster"], status["ranges"], status["serving"]) == (None, [], False)


async def test_two_hosts_without_a_range_wait_for_one_that_has_some(tmp_path: Path) -> None:
    async with (
        open_node(config(tmp_path / "1", (), peers=("127.0.0.1:1",))) as first,
        open_node(config(tmp_path / "2", (), name="host2", peers=(first.listening,))) as second,
    ):
        with pytest.raises(ringipam.RingIpamError):
            await second.allocate("c1", timeout=1)
        assert (await first.status())["cluster"] is None

        founding = config(tmp_path / "3", name="host3", peers=(first.listening,), init="alone")
        async with open_node(founding) as third:
            await third.prime()
            leases = [await node.allocate("c1", SIX) for node in (first, second, third)]

    assert len({lease.address for lease in leases}) == 3


async def test_a_newcomer_with_a_range_that_the_ring_does_not_have_is_refused_alone(tmp_path: Path) -> None:
    async with two_hosts(tmp_path) as (first, second):
        await second.allocate("c1")
        wrong = config(tmp_path / "3", (FOUR, "fd99::/48"), name="host3", peers=(first.listening,))
        async with open_node(wrong) as third:

            async def refused() -> bool:
                return (await third.status())["state"] == "refusing"

            await until_async(refused, 30)
            assert "fd99::/48" in str((await third.status())["reason"])
            for node in (first, second):
                assert (await node.status())["state"] == "ready"
                await node.allocate("c2", SIX)


async def test_a_host_leaves_with_all_of_its_ranges(tmp_path: Path) -> None:
    async with two_hosts(tmp_path) as (first, second):
        held = await second.allocate_all("c1", BOTH)
        with pytest.raises(ringipam.RequestError, match="2 leases are held here: c1"):
            await second.leave()
        assert await second.release("c1") == held

        assert list((await second.leave())["heirs"]) == ["host1"]  # type: ignore[call-overload]

        async def owns_everything() -> bool:
            ranges: Any = (await first.status())["ranges"]
            return [shown["owned"] for shown in ranges] == [1 << 20, 1 << 80]

        await until_async(owns_everything, 30)


async def test_a_node_knows_at_once_which_kinds_of_pools_its_plan_has(tmp_path: Path) -> None:
    """Otherwise the daemon would let the ring decide about an address that is unique by routes."""
    async with open_node(config(tmp_path)) as node:
        await node.prime()
        assert not node.may_have_pool("routes")

        await node.apply({"pool": {"edge": {"cidr": "10.200.0.0/24", "unique_by": "routes"}}})

        assert node.may_have_pool("routes")
        assert not node.may_have_pool("ring")
