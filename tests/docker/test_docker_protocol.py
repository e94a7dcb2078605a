"""The calls of Docker's IPAM protocol over the plugin's socket, answered by a daemon in this process."""

import json
from ipaddress import ip_interface, ip_network
from pathlib import Path
from typing import Any

import pytest
import trio
from calls import Docker, config, exchange, plugin
from hypothesis import given, settings
from hypothesis import strategies as st
from support.docker_pools import POOL

from ringipam import Config, RequestError, StoreError
from ringipam.api.leases import Allocate, ClaimAddress, Leased
from ringipam.model.address import address_text, number_of, parse_address, parse_cidr
from ringipam.model.lease import Lease
from ringipam.runtimes.docker import driver
from ringipam.runtimes.docker.pools import parse_pool_id
from ringipam.runtimes.docker.service import open_docker
from ringipam.runtimes.leases import RuntimeLeases

pytestmark = pytest.mark.long


NET = "local:10.32.5.0/24"


# ── activation ────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.parametrize(
    ("call", "answer"),
    [
        ("/Plugin.Activate", {"Implements": ["IpamDriver"]}),
        ("/IpamDriver.GetCapabilities", {"RequiresMACAddress": False, "RequiresRequestReplay": False}),
        (
            "/IpamDriver.GetDefaultAddressSpaces",
            {"LocalDefaultAddressSpace": "local", "GlobalDefaultAddressSpace": "global"},
        ),
    ],
)
async def test_docker_asks_with_empty_bodies_what_the_plugin_is(
    tmp_path: Path, call: str, answer: dict[str, object]
) -> None:
    async with plugin(tmp_path) as docker:
        assert await exchange(docker.path, "POST", call) == (200, "application/vnd.docker.plugins.v1.2+json", answer)


async def test_other_paths_and_methods_are_refused_in_words_that_docker_shows(tmp_path: Path) -> None:
    async with plugin(tmp_path) as docker:
        status, _, answer = await exchange(docker.path, "POST", "/NetworkDriver.GetCapabilities", b"{}")
        assert (status, answer["Err"]) == (404, "there is no /NetworkDriver.GetCapabilities")
        status, _, answer = await exchange(docker.path, "GET", "/IpamDriver.RequestPool")
        assert (status, answer["Err"]) == (405, "GET is not allowed here, only POST")


async def test_a_body_without_end_is_not_read(tmp_path: Path) -> None:
    async with plugin(tmp_path) as docker:
        async with await trio.open_unix_socket(str(docker.path)) as stream:
            await stream.send_all(b"POST /IpamDriver.RequestPool HTTP/1.1\r\nHost: \r\nContent-Length: 600000\r\n\r\n")
            answer = b"".join([part async for part in stream])
        assert answer.startswith(b"HTTP/1.1 400 ")
        assert answer.endswith(b"bad request: body larger than 524288 bytes\n")


# ── the plugin's socket ───────────────────────────────────────────────────────────────────────────


async def test_a_dead_daemons_socket_is_replaced_and_a_live_ones_is_not(tmp_path: Path) -> None:
    async with plugin(tmp_path / "a") as docker:
        configured = config(tmp_path / "a")
        with pytest.raises(StoreError, match=r"another daemon already uses .*: choose another --docker-plugin"):
            async with open_docker(docker.node, configured):
                pytest.fail("it was opened")
    assert not docker.path.exists()
    with trio.socket.socket(trio.socket.AF_UNIX) as left_behind:
        await left_behind.bind(str(docker.path))
    async with plugin(tmp_path / "a") as docker:
        assert await docker.address(NET) == "10.32.5.1/24"


async def test_docker_is_not_served_where_that_is_not_wanted(tmp_path: Path) -> None:
    async with plugin(tmp_path, docker_api="none") as docker:
        configured = Config("10.32.0.0/12", data_dir=tmp_path / "b", docker_plugin="none")  # type: ignore[arg-type]
        async with open_docker(docker.node, configured):
            assert await docker.address(NET) == "10.32.5.1/24"


def test_a_path_that_cannot_be_one_is_refused(tmp_path: Path) -> None:
    for name in ("docker_plugin", "docker_api"):
        with pytest.raises(RequestError, match=f"{name} is not a valid path"):
            Config("10.32.0.0/12", data_dir=tmp_path, **{name: "a\0b"})  # type: ignore[arg-type]


# ── addresses ─────────────────────────────────────────────────────────────────────────────────────


def _address(**changes: object) -> bytes:
    return json.dumps({"PoolID": NET, "Address": "", "Options": None, **changes}).encode()


GATEWAY = {"RequestAddressType": "com.docker.network.gateway"}


@pytest.mark.parametrize(
    ("body", "complaint"),
    [
        (b"", "the request came without its body: ask again"),
        (b"{", "the request is not JSON"),
        (b"{}", "Object missing required field `PoolID`"),
        (
            b'{"PoolID": "local:10.32.5.0/24", "Options": null}',
            "Object missing required field `Address`",
        ),
        (json.dumps({"PoolID": NET, "Address": ""}).encode(), "missing required field `Options`"),
        (_address(Address=None), "Address: Expected `str`, got `null`"),
        (_address(Address=0), "Address: Expected `str`, got `int`"),
        (_address(Options={"a": None}), "Options[...]: Expected `str`, got `null`"),
        (_address(PoolID=""), "not a pool of ringipam: ''"),
        (_address(PoolID="10.32.5.0/24"), "not a pool of ringipam: '10.32.5.0/24'"),
        (_address(PoolID="local:10.32.5.0/24\n"), "not a pool of ringipam: 'local:10.32.5.0/24\\n'"),
        (_address(PoolID="local:10.32.5.0/24#"), "not a pool of ringipam"),
        (_address(PoolID="local:10.32.5.1/24"), "bits after the network prefix are not all zero"),
        (_address(PoolID="local:10.32.5.0/999"), "not of the form ADDRESS/LEN"),
        (_address(PoolID="local:10.32.5.0/24,fd00::/120"), "--ip-range fd00::/120 does not lie inside 10.32.5.0/24"),
        (_address(PoolID="local:::::/24"), "not an IP address"),
        (_address(PoolID="local:192.168.5.0/24"), "the subnet 192.168.5.0/24 does not lie inside 10.32.0.0/12"),
        (_address(PoolID="local:fd00::/64"), "the subnet fd00::/64 does not lie inside 10.32.0.0/12"),
        (_address(Address="10.32.5.0"), "10.32.5.0 is not a host address in 10.32.5.0/24"),
        (_address(Address="10.32.5.255"), "10.32.5.255 is not a host address in 10.32.5.0/24"),
        (_address(Address="10.32.6.1"), "10.32.6.1 is not a host address in 10.32.5.0/24"),
        (_address(Address="fd00::1"), "fd00::1 is not a host address in 10.32.5.0/24"),
        (_address(Address="10.32.5.7/24"), "not an IP address: '10.32.5.7/24'"),
        (_address(Address="any"), "not an IP address: 'any'"),
        (_address(Address="10.32.5.7\n"), "not an IP address: '10.32.5.7\\n'"),
        (_address(Address="10.32.6.1", Options=GATEWAY), "10.32.6.1 is not a host address in 10.32.5.0/24"),
        (_address(Address="10.32.5.0", Options=GATEWAY), "10.32.5.0 is not a host address in 10.32.5.0/24"),
    ],
)
async def test_an_address_that_cannot_be_is_refused_in_one_line_and_nothing_is_leased(
    tmp_path: Path, body: bytes, complaint: str
) -> None:
    async with plugin(tmp_path) as docker:
        answer = await docker.call("RequestAddress", body)

        assert complaint in answer["Error"]
        assert "\n" not in answer["Error"]
        assert await docker.leases() == []


async def test_options_of_an_address_that_are_not_about_gateways_are_of_no_concern(tmp_path: Path) -> None:
    async with plugin(tmp_path) as docker:
        options = {
            "com.docker.network.endpoint.macaddress": "02:42:ac:11:00:02",
            "com.docker.network.ipam.x": "true",
        }
        assert await docker.call("RequestAddress", _address(Options=options)) == {"Address": "10.32.5.1/24", "Data": {}}


async def test_an_address_that_is_named_is_given_once(tmp_path: Path) -> None:
    async with plugin(tmp_path) as docker:
        await docker.node.claim("c1", "10.32.5.8/24")
        anonymous = await docker.node.ask(ClaimAddress("_", parse_address("10.32.5.9"), 24, 1000))
        assert isinstance(anonymous, Leased)

        assert await docker.address(NET, "10.32.5.7") == "10.32.5.7/24"

        for same in ("10.32.5.7", "::ffff:10.32.5.7"):
            assert await docker.address(NET, same) == "10.32.5.7 is in use on host1"
        assert await docker.address(NET, "10.32.5.8") == "10.32.5.8 is in use by c1 on host1"
        assert await docker.address(NET, "10.32.5.9") == "10.32.5.9 is in use on host1"
        assert await docker.address("local:10.32.0.0/16", "10.32.5.7") == "10.32.5.7 is in use on host1"
        assert await docker.node.lookup("10.32.5.9") == [anonymous.lease]


async def test_what_a_user_reserves_outside_of_the_part_is_given(tmp_path: Path) -> None:
    part = "local:10.32.5.0/24,10.32.5.128/25"
    async with plugin(tmp_path) as docker:
        assert await docker.gateway(part, "10.32.5.1") == "10.32.5.1/24"
        assert await docker.address(part, "10.32.5.9") == "10.32.5.9/24"
        assert await docker.address(part) == "10.32.5.128/24"


async def test_an_address_is_given_back_as_often_as_docker_likes(tmp_path: Path) -> None:
    async with plugin(tmp_path) as docker:
        kept, freed = await docker.address(NET), await docker.address(NET)
        for _ in range(3):
            assert await docker.give_back(NET, freed) == {}
        assert [lease.interface for lease in await docker.leases()] == [kept]


async def test_only_what_docker_has_from_this_pool_is_given_back(tmp_path: Path) -> None:
    async with plugin(tmp_path) as docker:
        named = await docker.node.claim("c1", "10.32.5.8/24")
        anonymous = await docker.node.ask(ClaimAddress("_", parse_address("10.32.5.9"), 24, 1000))
        mine = await docker.address(NET, "10.32.5.10")
        before = await docker.leases()

        for address in (str(named.address), "10.32.5.9", "10.32.5.200", "192.168.0.1", "fd00::1"):
            assert await docker.give_back(NET, address) == {}
        assert await docker.give_back("local:10.32.0.0/16", mine) == {}
        assert await docker.give_back("local:10.32.5.0/24,10.32.5.8/29", mine) == {}

        assert isinstance(anonymous, Leased)
        assert await docker.leases() == before


@pytest.mark.parametrize(
    ("call", "body", "complaint"),
    [
        ("ReleaseAddress", b"", "the request came without its body: ask again"),
        ("ReleaseAddress", b'{"PoolID": "local:10.32.5.0/24"}', "missing required field `Address`"),
        ("ReleaseAddress", b'{"PoolID": "local:10.32.5.0/24", "Address": ""}', "not an IP address: ''"),
        ("ReleaseAddress", b'{"PoolID": "x", "Address": "10.32.5.1"}', "not a pool of ringipam: 'x'"),
        ("ReleasePool", b"", "the request came without its body: ask again"),
        ("ReleasePool", b"{}", "missing required field `PoolID`"),
        ("ReleasePool", b'{"PoolID": "_"}', "not a pool of ringipam: '_'"),
    ],
)
async def test_nothing_is_given_back_by_a_request_that_does_not_say_what(
    tmp_path: Path, call: str, body: bytes, complaint: str
) -> None:
    async with plugin(tmp_path) as docker:
        await docker.address(NET)
        assert complaint in (await docker.call(call, body))["Error"]
        assert len(await docker.leases()) == 1


async def test_a_forged_id_of_a_block_frees_no_lease_of_others(tmp_path: Path) -> None:
    async with plugin(tmp_path) as docker:
        lease = await docker.node.allocate("c1")
        real = parse_pool_id(await docker.pool_id())
        assert real.block is not None

        for block in (("c1", "AAAAAAAAAAAAAAAA"), ("c2", lease.lease), (real.block[0], lease.lease)):
            assert await docker.give_back_pool(f"local:10.32.5.0/24#{block[0]}:{block[1]}") == {}

        assert len(await docker.leases()) == 2


async def test_a_full_subnet_is_told_with_who_has_it(tmp_path: Path) -> None:
    async with plugin(tmp_path, quarantine_s=0.0) as docker:
        small = await docker.pool_id("10.32.5.0/29")
        for _ in range(6):
            await docker.address(small)
        assert await docker.address(small) == "no free address in 10.32.5.0/29: host1 owns 6 (none free)"
        await docker.give_back(small, "10.32.5.3")
        assert await docker.address(small) == "10.32.5.3/29"


# ── gateways ──────────────────────────────────────────────────────────────────────────────────────


async def test_a_gateway_is_issued_to_nobody_else(tmp_path: Path) -> None:
    async with plugin(tmp_path) as docker:
        assert await docker.gateway(NET) == "10.32.5.1/24"
        assert await docker.gateway(NET) == "10.32.5.1/24"
        assert await docker.gateway("local:10.32.6.0/24", "10.32.6.254") == "10.32.6.254/24"

        assert await docker.address(NET) == "10.32.5.2/24"
        assert await docker.address(NET, "10.32.5.1") == "10.32.5.1 is in use by gateway:10.32.5.0/24 on host1"
        assert [lease.id for lease in await docker.leases("gateway")] == ["gateway:10.32.5.0/24"]
        assert [lease.id for lease in await docker.leases("shared-gateway")] == ["gateway:10.32.6.0/24"]


async def test_a_named_gateway_that_somebody_has_is_refused_with_what_to_do(tmp_path: Path) -> None:
    async with plugin(tmp_path) as docker:
        await docker.node.claim("c1", "10.32.5.1/24")
        await docker.address(NET, "10.32.5.2")

        assert await docker.gateway(NET, "10.32.5.1") == (
            "the gateway 10.32.5.1 of 10.32.5.0/24 is in use by c1 on host1: name another with --gateway"
        )
        assert await docker.gateway(NET, "10.32.5.2") == (
            "the gateway 10.32.5.2 of 10.32.5.0/24 is in use on host1: name another with --gateway"
        )
        assert await docker.gateway(NET) == "10.32.5.3/24"


async def test_each_host_has_its_own_gateway(tmp_path: Path) -> None:
    async with plugin(tmp_path / "a", insecure=True) as first:
        other = {"insecure": True, "name": "host2", "peers": [first.node.listening], "init": "observer"}
        async with plugin(tmp_path / "b", **other) as second:
            gateways = [await docker.gateway(NET) for docker in (first, second) * 2]
            given = [await docker.address(NET) for docker in (first, second) * 5]

    assert gateways[:2] == gateways[2:]
    assert len({*gateways, *given}) == 12


async def test_the_own_gateway_of_a_host_is_no_shared_one(tmp_path: Path) -> None:
    """Somebody copies what `docker network inspect` shows on another host."""
    async with plugin(tmp_path / "a", insecure=True) as first:
        other = {"insecure": True, "name": "host2", "peers": [first.node.listening], "init": "observer"}
        async with plugin(tmp_path / "b", **other) as second:
            own = await first.gateway(NET)
            refused = await second.gateway(NET, own.partition("/")[0])

    assert "is in use" in refused


async def test_the_own_gateway_of_a_host_with_cni_is_no_shared_one(tmp_path: Path) -> None:
    async with plugin(tmp_path / "a", insecure=True) as first:
        subnet = parse_cidr("10.32.5.0/24")
        own = await first.node.ask(Allocate(f"gateway:{subnet}", subnet, 30_000, "static", {"ringipam.via": "cni"}))
        assert isinstance(own, Leased)
        other = {"insecure": True, "name": "host2", "peers": [first.node.listening], "init": "observer"}
        async with plugin(tmp_path / "b", **other) as second:
            assert "is in use" in await second.gateway(NET, str(own.lease.address))


async def test_a_gateway_given_back_stays_taken_while_nobody_knows_who_else_has_it(tmp_path: Path) -> None:
    """A gateway that Docker releases stays leased, as networks on other hosts may use it.

    An operator can release it.
    """
    async with plugin(tmp_path) as docker:
        await docker.gateway(NET)
        assert await docker.give_back(NET, "10.32.5.1") == {}
        assert [lease.id for lease in await docker.leases()] == ["gateway:10.32.5.0/24"]

        await docker.node.release("gateway:10.32.5.0/24")  # by hand
        assert await docker.leases() == []


async def test_the_gateway_of_a_block_is_free_with_its_network(tmp_path: Path) -> None:
    async with plugin(tmp_path) as docker:
        pool_id = await docker.pool_id()
        gateway = await docker.gateway(pool_id)
        assert await docker.give_back(pool_id, gateway) == {}
        assert await docker.give_back_pool(pool_id) == {}
        assert await docker.leases() == []


async def test_two_hosts_that_name_the_same_gateway_share_one_lease_of_it(tmp_path: Path) -> None:
    more: dict[str, Any] = {"insecure": True, "docker_api": "none"}
    async with plugin(tmp_path / "a", **more) as first:
        other = {**more, "name": "host2", "peers": [first.node.listening], "init": "observer"}
        async with plugin(tmp_path / "b", **other) as second:
            assert await first.gateway(NET, "10.32.5.1") == "10.32.5.1/24"
            assert await second.gateway(NET, "10.32.5.1") == "10.32.5.1/24"
            assert await second.gateway(NET, "10.32.5.1") == "10.32.5.1/24"

            assert [lease.id for lease in await first.leases()] == ["gateway:10.32.5.0/24"]
            assert await second.leases() == []
            given = [await docker.address(NET) for docker in (first, second) * 5]
            assert len(set(given)) == 10
            assert "10.32.5.1/24" not in given
            assert await second.address(NET, "10.32.5.1") == "10.32.5.1 is in use by gateway:10.32.5.0/24 on host1"

            await first.address(NET, "10.32.5.200")
            assert await second.gateway(NET, "10.32.5.200") == (
                "the gateway 10.32.5.200 of 10.32.5.0/24 is in use on host1: name another with --gateway"
            )
            assert await second.give_back(NET, "10.32.5.1") == {}
            assert [lease.id for lease in await first.leases("shared-gateway")] == ["gateway:10.32.5.0/24"]


# ── restarts ──────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.parametrize("is_repeated", [True, False], ids=["repeated", "forgotten"])
async def test_a_release_from_before_the_start_does_not_end_the_lease_of_the_next_container(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_repeated: bool
) -> None:
    if not is_repeated:
        monkeypatch.setattr(driver, "REPEAT_S", 0)
    async with plugin(tmp_path) as docker:
        await docker.address(NET, "10.32.5.9")

    async with plugin(tmp_path) as docker:
        await docker.node.release("10.32.5.9")  # by an operator, as the container has ended meanwhile
        assert await docker.address(NET, "10.32.5.9") == "10.32.5.9/24"
        if is_repeated:
            await docker.give_back(NET, "10.32.5.9")
            assert [lease.id for lease in await docker.leases()] == ["10.32.5.9"]

        await docker.give_back(NET, "10.32.5.9")
        assert await docker.leases() == []


async def release_without_an_answer(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The daemon ends when it has released 10.32.5.9, and has not told Docker yet."""
    released, release = trio.Event(), RuntimeLeases.release

    async def release_and_stop(leases: RuntimeLeases, lease: Lease) -> None:
        await release(leases, lease)
        released.set()
        await trio.sleep_forever()

    with monkeypatch.context() as patch, trio.CancelScope() as daemon:
        patch.setattr(RuntimeLeases, "release", release_and_stop)
        async with plugin(tmp_path) as docker, trio.open_nursery() as nursery:
            await docker.address(NET, "10.32.5.9")
            nursery.start_soon(docker.give_back, NET, "10.32.5.9")
            await released.wait()
            daemon.cancel()


@pytest.mark.parametrize("restarts_again", [False, True], ids=["one restart", "two restarts"])
async def test_a_release_that_was_carried_out_and_is_repeated_does_not_end_the_next_lease(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, restarts_again: bool
) -> None:
    await release_without_an_answer(tmp_path, monkeypatch)
    if restarts_again:
        async with plugin(tmp_path) as docker:
            assert await docker.address(NET, "10.32.5.9") == "10.32.5.9/24"

    async with plugin(tmp_path) as docker:
        if not restarts_again:
            assert await docker.address(NET, "10.32.5.9") == "10.32.5.9/24"
        await docker.give_back(NET, "10.32.5.9")
        assert [lease.id for lease in await docker.leases()] == ["10.32.5.9"]

        await docker.give_back(NET, "10.32.5.9")
        assert await docker.leases() == []
    assert not list(tmp_path.glob("*@*"))


async def test_a_container_with_a_fixed_address_restarts_right_after_the_start_of_the_daemon(tmp_path: Path) -> None:
    for _ in range(2):
        async with plugin(tmp_path) as docker:
            for _ in range(2):
                assert await docker.address(NET, "10.32.5.9") == "10.32.5.9/24"
                await docker.give_back(NET, "10.32.5.9")


async def test_the_daemon_is_restarted_between_any_two_calls_of_a_networks_life(tmp_path: Path) -> None:
    answers: list[Any] = []

    async def step(name: str, **fields: object) -> Any:
        async with plugin(tmp_path) as docker:
            answers.append(await docker.call(name, fields))
        return answers[-1]

    for pool in ("10.32.5.0/24", ""):
        pool_id = (await step("RequestPool", **{**POOL, "Pool": pool}))["PoolID"]
        gateway = (await step("RequestAddress", PoolID=pool_id, Address="", Options=GATEWAY))["Address"]
        one = (await step("RequestAddress", PoolID=pool_id, Address="", Options=None))["Address"]
        named = str(ip_interface(one).ip + 100)
        two = (await step("RequestAddress", PoolID=pool_id, Address=named, Options=None))["Address"]
        assert len({gateway, one, two}) == 3
        for address in (one, two, gateway):
            await step("ReleaseAddress", PoolID=pool_id, Address=address.partition("/")[0])
        await step("ReleasePool", PoolID=pool_id)

    assert not [answer for answer in answers if "Error" in answer]
    async with plugin(tmp_path) as docker:
        assert [lease.id for lease in await docker.leases()] == ["gateway:10.32.5.0/24"]


# ── any order ─────────────────────────────────────────────────────────────────────────────────────

POOLS = ("10.32.5.0/28", "10.32.5.0/28,10.32.5.4/30", "10.32.5.16/29", "")
STEP = st.tuples(
    st.sampled_from(["any", "any", "named", "gateway", "back", "restart", "junk", "pool"]),
    st.integers(0, 3),
    st.integers(0, 18),
)


class _Model:
    """What Docker was given and has not released."""

    def __init__(self) -> None:
        self.pools: list[str] = []
        self.held: dict[str, str] = {}
        self.gateways: set[str] = set()

    async def step(self, docker: Docker, what: str, which: int, number: int) -> None:
        if what == "pool":
            subnet, _, part = POOLS[which].partition(",")
            answer = await docker.pool(subnet, part)
            self.pools += [answer["PoolID"]] if "PoolID" in answer else []
        pool_id = self.pools[which % len(self.pools)]
        pool = parse_pool_id(pool_id)
        address = address_text(min(pool.subnet.start + number, pool.subnet.range.end - 1))
        if what == "any":
            self._given(pool_id, await docker.address(pool_id), anywhere=False)
        elif what == "named":
            self._given(pool_id, await docker.address(pool_id, address), anywhere=True)
        elif what == "gateway":
            said = await docker.gateway(pool_id)
            if "/" in said.partition(" ")[0]:
                assert said.partition("/")[0] not in self.held
                self.gateways.add(said.partition("/")[0])
        elif what == "back":
            assert await docker.give_back(pool_id, address) == {}
            if self.held.get(address) == pool_id:
                del self.held[address]
        elif what == "junk":
            assert "Error" in await docker.call("RequestAddress", b'{"PoolID": "' + pool_id.encode() + b'"}')

    def _given(self, pool_id: str, said: str, anywhere: bool) -> None:
        if " " in said:  # a refusal
            return
        address = ip_interface(said)
        pool = parse_pool_id(pool_id)
        assert str(address.network) == str(pool.subnet)
        assert number_of(address.ip) in (pool.subnet.issuable if anywhere else pool.issuable)
        assert str(address.ip) not in self.held
        assert str(address.ip) not in self.gateways
        self.held[str(address.ip)] = pool_id


@settings(max_examples=60)
@given(st.lists(STEP, max_size=40))
def test_in_any_order_of_calls_no_address_is_given_twice_and_what_is_leased_is_what_docker_has(
    tmp_path_factory: pytest.TempPathFactory, steps: list[tuple[str, int, int]]
) -> None:
    async def live() -> None:
        directory = tmp_path_factory.mktemp("any-order")
        model = _Model()
        rest = [("pool", which, 0) for which in range(4)] + steps
        while rest:
            async with plugin(directory, quarantine_s=0.0) as docker:
                while rest:
                    what, which, number = rest.pop(0)
                    if what == "restart":
                        break
                    await model.step(docker, what, which, number)
                    endpoints = {str(lease.address) for lease in await docker.leases("endpoint")}
                    assert endpoints == model.held.keys()

    trio.run(live)


@pytest.mark.parametrize(("iprange", "asked"), [("10.32.0.0/12", "0.0.0.0/26"), ("fd00:10::/48", "::/80")])
async def test_docker_29_asks_for_any_subnet_of_a_size(tmp_path: Path, iprange: str, asked: str) -> None:
    async with plugin(tmp_path, iprange) as docker:
        block = ip_network((await docker.pool(asked, v6=":" in iprange))["Pool"])

    assert block.prefixlen == ip_network(asked).prefixlen
    assert block.network_address in ip_network(iprange)
