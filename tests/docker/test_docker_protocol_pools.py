"""The calls of Docker's IPAM protocol that request and release pools."""

import json
from ipaddress import ip_interface, ip_network
from pathlib import Path

import pytest
from calls import plugin
from support.docker_pools import POOL

from ringipam.model.address import parse_cidr

pytestmark = pytest.mark.long


@pytest.mark.parametrize(
    ("iprange", "pool", "subpool", "pool_id"),
    [
        ("10.32.0.0/12", "10.32.5.0/24", "", "local:10.32.5.0/24"),
        ("10.32.0.0/12", "10.32.5.0/24", "10.32.5.128/25", "local:10.32.5.0/24,10.32.5.128/25"),
        ("10.32.0.0/12", "10.32.0.0/12", "10.32.5.7/32", "local:10.32.0.0/12,10.32.5.7/32"),
        ("fd00:10::/48", "fd00:10:0:5::/64", "", "local:fd00:10:0:5::/64"),
        ("fd00:10::/48", "fd00:10:0:5::/64", "fd00:10:0:5::ff00/120", "local:fd00:10:0:5::/64,fd00:10:0:5::ff00/120"),
        ("fd00:10::/48", "FD00:10:0:0005::/64", "", "local:fd00:10:0:5::/64"),
    ],
)
async def test_a_pools_id_says_all_of_it_and_is_the_same_each_time_and_after_a_restart(
    tmp_path: Path, iprange: str, pool: str, subpool: str, pool_id: str
) -> None:
    v6 = ":" in iprange
    for _ in range(2):
        async with plugin(tmp_path, iprange) as docker:
            for _ in range(2):
                answer = await docker.pool(pool, subpool, v6)
                assert answer == {"PoolID": pool_id, "Pool": str(ip_network(pool)), "Data": {}}
            address = ip_interface(await docker.address(pool_id))
            assert address.network == ip_network(pool)
            assert address.ip in ip_network(subpool or pool)
            assert await docker.give_back(pool_id, str(address.ip)) == {}
            assert await docker.give_back_pool(pool_id) == {}
            assert await docker.leases() == []


def _pool(**changes: object) -> bytes:
    return json.dumps({**POOL, **changes}).encode()


@pytest.mark.parametrize(
    ("body", "complaint"),
    [
        (b"", "the request came without its body: ask again"),
        (b" \n", "the request came without its body: ask again"),
        (b"{", "the request is not JSON"),
        (b"\xff\xfe", "the request is not JSON"),
        (b"[" * 100_000, "Expected `object`, got `array`"),
        (b"null", "Expected `object`, got `null`"),
        (b"[]", "Expected `object`, got `array`"),
        (b'"10.32.5.0/24"', "Expected `object`, got `str`"),
        (b"{}", "Object missing required field `AddressSpace`"),
        (b'{"V6": false}', "Object missing required field `AddressSpace`"),
        (b'{"V6": ' + b"9" * 5000 + b"}", "V6: Number out of range"),
        (_pool(V6=None), "V6: Expected `bool`, got `null`"),
        (_pool(V6=1), "V6: Expected `bool`, got `int`"),
        (_pool(V6="true"), "V6: Expected `bool`, got `str`"),
        (_pool(Pool=None), "Pool: Expected `str`, got `null`"),
        (_pool(Pool=5), "Pool: Expected `str`, got `int`"),
        (_pool(Pool=["10.32.5.0/24"]), "Pool: Expected `str`, got `array`"),
        (_pool(Pool="1" * 257), "Pool: Expected `str` of length <= 256"),
        (_pool(SubPool={}), "SubPool: Expected `str`, got `object`"),
        (_pool(AddressSpace=7), "AddressSpace: Expected `str`, got `int`"),
        (_pool(AddressSpace=""), "the address space is local or global, not ''"),
        (_pool(AddressSpace="LocalDefault"), "the address space is local or global, not 'LocalDefault'"),
        (_pool(Options=[]), "Options: Expected `object | null`, got `array`"),
        (_pool(Options={"a": 1}), "Options[...]: Expected `str`, got `int`"),
        (
            _pool(Options={"a\nb": "c"}),
            "unknown option 'a\\nb'; known are: pool, pool6, ringipam.prefix-len",
        ),
        (_pool(Options={"ringipam.prefix-len": "24"}), "ringipam.prefix-len applies only to networks without --subnet"),
        (
            json.dumps({k: v for k, v in POOL.items() if k != "Options"}).encode(),
            "Object missing required field `Options`",
        ),
        (_pool(Pool=" "), "not an IP address: ''"),
        (_pool(Pool="10.32.5.0"), "not of the form ADDRESS/LEN: '10.32.5.0'"),
        (_pool(Pool="10.32.5.0/"), "not of the form ADDRESS/LEN: '10.32.5.0/'"),
        (_pool(Pool="10.32.5.0/33"), "not of the form ADDRESS/LEN: '10.32.5.0/33'"),
        (_pool(Pool="10.32.5.0/-1"), "not of the form ADDRESS/LEN: '10.32.5.0/-1'"),
        (_pool(Pool="10.32.5.0/2\u0664"), "not of the form ADDRESS/LEN"),
        (_pool(Pool="10.32.5.1/24"), "not all zero: '10.32.5.1/24' (did you mean 10.32.5.0/24?)"),
        (_pool(Pool="10.32.5.0/31"), "subnet smaller than the minimum of 4 addresses: '10.32.5.0/31'"),
        (_pool(Pool="10.0.0.0/8"), "the subnet 10.0.0.0/8 does not lie inside 10.32.0.0/12"),
        (_pool(Pool="192.168.0.0/24"), "the subnet 192.168.0.0/24 does not lie inside 10.32.0.0/12"),
        (_pool(Pool="fd00::/64"), "fd00::/64 is not an IPv4 subnet"),
        (_pool(Pool="fd00::/64", V6=True), "the subnet fd00::/64 does not lie inside 10.32.0.0/12"),
        (_pool(V6=True), "10.32.5.0/24 is not an IPv6 subnet"),
        (_pool(Pool="::ffff:10.32.5.0/120", V6=True), "not of the form ADDRESS/LEN"),
        (_pool(Pool="fe80::%eth0/64", V6=True), "an address with a scope cannot be managed"),
        (_pool(Pool="10.32.5.0/2\n4"), "not of the form ADDRESS/LEN"),
        (_pool(Pool="\ud800"), "the request is not JSON"),
        (_pool(SubPool="10.32.6.0/25"), "--ip-range 10.32.6.0/25 does not lie inside 10.32.5.0/24"),
        (_pool(SubPool="10.32.0.0/16"), "--ip-range 10.32.0.0/16 does not lie inside 10.32.5.0/24"),
        (_pool(SubPool="fd00::/120"), "--ip-range fd00::/120 does not lie inside 10.32.5.0/24"),
        (_pool(SubPool="10.32.5.0/32"), "--ip-range 10.32.5.0/32 has no address that may be issued in 10.32.5.0/24"),
        (_pool(SubPool="10.32.5.255/32"), "--ip-range 10.32.5.255/32 has no address that may be issued"),
        (_pool(SubPool="x"), "not an IP address: 'x'"),
        (_pool(Pool="", SubPool="10.32.5.0/25"), "--ip-range needs --subnet"),
        (_pool(Pool="", V6=True), "the cluster has no IPv6 range; its ranges are 10.32.0.0/12"),
        (_pool(Pool="", Options={"a": "b"}), "unknown option 'a'"),
        *(
            (_pool(Pool="", Options={"ringipam.prefix-len": text}), "prefix-len is 12 to 30 in 10.32.0.0/12, not '")
            for text in ("11", "31", "+24", "", "2\u0664", "24.0", "1" * 200)
        ),
        (_pool(Pool="", AddressSpace="x"), "the address space is local or global, not 'x'"),
    ],
)
async def test_a_pool_that_cannot_be_is_refused_in_one_line_and_nothing_is_leased(
    tmp_path: Path, body: bytes, complaint: str
) -> None:
    async with plugin(tmp_path) as docker:
        answer = await docker.call("RequestPool", body)

        assert complaint in answer["Error"]
        assert "\n" not in answer["Error"]
        assert answer.keys() == {"Error", "Err"}
        assert await docker.leases() == []


@pytest.mark.parametrize(
    ("iprange", "prefix_len"),
    [
        ("10.32.0.0/12", 24),
        ("10.32.0.0/20", 24),
        ("10.32.0.0/24", 28),
        ("10.32.0.0/27", 30),
        ("fd00:10::/48", 64),
        ("fd00:10::/64", 72),
        ("fd00:10::/120", 126),
    ],
)
async def test_a_block_is_as_large_as_people_expect_and_leaves_room_for_others(
    tmp_path: Path, iprange: str, prefix_len: int
) -> None:
    async with plugin(tmp_path, iprange) as docker:
        answer = await docker.pool(v6=":" in iprange)

        block = ip_network(answer["Pool"])
        assert block.prefixlen == prefix_len
        assert block.subnet_of(ip_network(iprange))  # type: ignore[arg-type]
        assert await docker.pool_id(v6=":" in iprange) != answer["PoolID"]


async def test_a_block_has_the_size_that_was_asked_for(tmp_path: Path) -> None:
    async with plugin(tmp_path) as docker:
        answer = await docker.call("RequestPool", _pool(Pool="", Options={"ringipam.prefix-len": "28"}))
        assert ip_network(answer["Pool"]).prefixlen == 28


async def test_a_block_comes_from_the_next_range_of_its_family_when_the_first_has_none(tmp_path: Path) -> None:
    ranges = ("10.32.0.0/28", "10.33.0.0/16", "fd00:10::/124", "fd00:11::/48")
    async with plugin(tmp_path, ranges) as docker:
        for v6, size in ((False, {"ringipam.prefix-len": "30"}), (True, {"ringipam.prefix-len6": "126"})):
            found = [(await docker.pool(v6=v6, **size))["Pool"] for _ in range(5)]

            first, second = ranges[2:] if v6 else ranges[:2]
            assert [parse_cidr(first).range.covers(parse_cidr(block).range) for block in found] == [True] * 4 + [False]
            assert parse_cidr(second).range.covers(parse_cidr(found[4]).range)


async def test_a_block_comes_from_a_range_that_is_large_enough(tmp_path: Path) -> None:
    async with plugin(tmp_path, ("10.32.0.0/28", "10.33.0.0/16")) as docker:
        answer = await docker.pool(**{"ringipam.prefix-len": "24"})
        assert ip_network(answer["Pool"]).subnet_of(ip_network("10.33.0.0/16"))

        answer = await docker.pool(**{"ringipam.prefix-len": "12"})
        assert answer["Error"] == (
            "ringipam.prefix-len is 28 to 30 in 10.32.0.0/28 or 16 to 30 in 10.33.0.0/16, not '12'"
        )


async def test_nobody_else_gets_addresses_of_a_block_and_it_is_free_again_when_its_network_is_gone(
    tmp_path: Path,
) -> None:
    async with plugin(tmp_path, "10.32.0.0/24") as docker:
        pool_id = await docker.pool_id()
        (block,) = await docker.leases()
        mine = {(await docker.address(pool_id)).partition("/")[0] for _ in range(3)}
        assert block.class_ == "block"
        assert all(ip_interface(address).ip in block.subnet for address in mine)

        others = [(await docker.node.allocate(f"c{number}")).address for number in range(100)]
        assert not [address for address in others if address in block.subnet]

    async with plugin(tmp_path, "10.32.0.0/24") as docker:
        for address in mine:
            assert await docker.give_back(pool_id, address) == {}
        for _ in range(2):
            assert await docker.give_back_pool(pool_id) == {}
        assert [lease for lease in await docker.leases() if lease.labels] == []


async def test_docker_gets_another_block_each_time_and_an_end_where_it_takes_none(tmp_path: Path) -> None:
    """Docker gets another block for each request, and an error after 32 blocks that it did not use."""
    async with plugin(tmp_path) as docker:
        held = [await docker.pool_id() for _ in range(32)]
        assert len(set(held)) == 32

        refused = await docker.pool()
        assert refused["Error"] == (
            "Docker took none of the last 32 blocks of 10.32.0.0/12: routes or networks of this host overlap them;"
            " name a subnet with --subnet"
        )
        assert len(await docker.leases("pool")) == 32

        await docker.gateway(held[0])  # this block is in use now
        assert "PoolID" in await docker.pool()
        assert "Error" in await docker.pool()
        for pool_id in held:
            await docker.give_back_pool(pool_id)
        assert "PoolID" in await docker.pool()
