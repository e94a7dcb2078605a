"""Addresses that an ADD names: those that it asks for, and gateways on the host."""

from pathlib import Path
from typing import Any

import pytest
from calling import SUBNET, Host, conf, open_host
from calling import Answer as Said
from support.cni_networks import PTP, TWO

from ringipam.api.leases import AllocateAll, ClaimAddress
from ringipam.cli.exclusions import issued_within
from ringipam.core.ring.intervals import Intervals
from ringipam.model.address import parse_address, parse_cidr

pytestmark = pytest.mark.long


# ── requested addresses ───────────────────────────────────────────────────────────────────────────


@pytest.mark.parametrize(
    ("args", "more"),
    [
        ("IP=10.1.2.9", {}),
        ("IP=10.1.2.9/24", {}),
        ("IgnoreUnknown=1;K8S_POD_NAME=p;IP=10.1.2.9", {}),
        ("", {"args": {"cni": {"ips": ["10.1.2.9"]}}}),
        ("", {"args": {"cni": {"ips": ["10.1.2.9/16"]}}}),
        ("", {"runtimeConfig": {"ips": ["10.1.2.9/24"]}}),
        ("IP=10.1.2.9", {"runtimeConfig": {"ips": ["10.1.2.9/24"]}, "args": {"cni": {"ips": ["10.1.2.9"]}}}),
        ("IP=10.1.2.77", {"args": {"cni": {"ips": ["10.1.2.9"]}}}),
    ],
)
async def test_an_address_can_be_requested_in_three_ways_and_twice_counts_once(
    cni: Host, args: str, more: dict[str, Any]
) -> None:
    said = await cni("ADD", conf(**more), args=args)

    assert said.json["ips"] == [{"address": "10.1.2.9/24", "gateway": "10.1.2.1"}]
    [lease] = await cni.leases()
    assert (str(lease.address), lease.class_, lease.labels["ringipam.set"]) == ("10.1.2.9", "container", "0")


@pytest.mark.parametrize("args", ["IP=10.1.3.7,10.1.2.9", "IP=10.1.2.9/24,10.1.3.7/24"])
async def test_each_requested_address_goes_to_its_set(cni: Host, args: str) -> None:
    said = await cni("ADD", conf(ipam=TWO), args=args)

    assert [ip["address"] for ip in said.json["ips"]] == ["10.1.2.9/24", "10.1.3.7/24"]


async def test_a_set_without_a_request_gives_any_address(cni: Host) -> None:
    said = await cni("ADD", conf(ipam=TWO), args="IP=10.1.3.7")

    assert [ip["address"] for ip in said.json["ips"]] == ["10.1.2.2/24", "10.1.3.7/24"]


@pytest.mark.parametrize(
    "args",
    [
        *("IP=10.9.9.9", "IP=10.1.2.0", "IP=10.1.2.255", "IP=10.1.2.9,10.1.2.8", "IP=fd00::1", "IP=192.168.0.1"),
        "IP=10.1.2.9,10.9.9.9",
    ],
)
async def test_a_request_that_falls_in_no_set_is_7(cni: Host, args: str) -> None:
    """A requested address that is in no set, or in a set that already has one, is error 7."""
    said = await cni("ADD", args=args)

    assert said.number == 7
    assert await cni.leases() == []


async def test_the_gateway_of_one_range_is_not_issued_from_another(cni: Host) -> None:
    first = {"subnet": "10.1.2.0/24", "rangeEnd": "10.1.2.9", "gateway": "10.1.2.200"}
    network = conf(ipam={"ranges": [[first], [{"subnet": "10.1.2.0/24", "rangeStart": "10.1.2.200"}]]})

    assert (await cni("ADD", network, args="IP=10.1.2.200")).number == 7
    assert (await cni("ADD", network)).json["ips"][1]["address"] == "10.1.2.201/24"


async def test_the_gateway_cannot_be_requested(cni: Host) -> None:
    said = await cni("ADD", args="IP=10.1.2.1")

    assert said.number == 7
    assert "gateway" in said.message
    assert await cni.leases() == []


async def test_a_requested_address_is_the_attachments_own_again_and_nobody_elses(cni: Host) -> None:
    first = await cni("ADD", args="IP=10.1.2.9")

    assert (await cni("ADD", args="IP=10.1.2.9")).json == first.json
    assert (await cni("ADD")).json == first.json
    for other in ({"container": "c2"}, {"interface": "eth1"}):
        said = await cni("ADD", args="IP=10.1.2.9", **other)
        assert said.number == 11
        assert "in use by c1 on host1" in said.message
    assert await cni.addresses() == ["10.1.2.9"]


async def test_another_requested_address_takes_the_place_of_the_one_before(cni: Host) -> None:
    await cni("ADD")

    said = await cni("ADD", args="IP=10.1.2.9")

    assert said.address == "10.1.2.9/24"
    assert await cni.addresses() == ["10.1.2.9"]


@pytest.mark.parametrize("before", [TWO, {"subnet": "10.1.0.0/16"}, {"subnet": "10.1.3.0/24"}])
async def test_an_add_after_the_ranges_changed_gets_new_addresses_and_releases_the_old_ones(
    cni: Host, before: dict[str, Any]
) -> None:
    await cni("ADD", conf(ipam=before))

    result = (await cni("ADD")).json

    assert await cni.addresses() == ["10.1.2.2"]
    assert (await cni("CHECK", conf(prevResult=result))).done


# ── gateways on the host ──────────────────────────────────────────────────────────────────────────

BRIDGE: dict[str, Any] = {"type": "bridge", "isGateway": True}
MISSPELT: dict[str, Any] = {"type": "bridge", "isgateway": True}
"""The plugin `bridge` ignores the case of keys."""
RENAMED: dict[str, Any] = {"type": "cnv-bridge", "isGateway": True}


def gateways(said: Said) -> list[str]:
    return [ip["gateway"] for ip in said.json["ips"]]


@pytest.mark.parametrize("main", [PTP, BRIDGE, {"type": "bridge", "isDefaultGateway": True}, MISSPELT, RENAMED])
async def test_each_host_leases_a_gateway_of_its_own(tmp_path: Path, main: dict[str, Any]) -> None:
    network = conf(**main)
    async with open_host(tmp_path / "a", insecure=True) as one:
        more = {"insecure": True, "name": "host2", "peers": [one.node.listening], "init": "observer"}
        async with open_host(tmp_path / "b", **more) as two:
            said = [await host("ADD", network, container=name) for host in (one, two) for name in ("c1", "c2")]
            assert [lease.host for lease in await two.leases()] == ["host2"] * 3

    first, again, other, other_again = (gateways(each)[0] for each in said)
    assert (first, other) == (again, other_again)
    assert first == "10.1.2.1"
    assert len({first, other, *(each.address.partition("/")[0] for each in said)}) == 6


async def test_an_exclusion_does_not_take_a_hosts_gateway_for_the_claim_of_a_device(cni: Host) -> None:
    await cni("ADD", conf(**PTP))

    found = issued_within(Intervals([parse_cidr(SUBNET).range]), await cni.leases())

    assert f"gateway:{SUBNET}" in [lease.id for lease in found]


async def test_nothing_but_an_operator_releases_a_hosts_gateway(tmp_path: Path) -> None:
    network = conf("1.1.0", **PTP)
    async with open_host(tmp_path) as cni:
        await cni("ADD", network)
        await cni("ADD", network, container="c2")
        assert (await cni("DEL", network)).done
        assert (await cni("GC", {**network, "cni.dev/valid-attachments": []})).done
        await cni.node.reconcile([], older_than=0)
    async with open_host(tmp_path, boot="boot-2") as cni:
        await cni.reaper().check()

        [lease] = await cni.leases()
        assert (lease.id, lease.class_, str(lease.address)) == ("gateway:10.1.2.0/24", "static", "10.1.2.1")
        assert gateways(await cni("ADD", network)) == ["10.1.2.1"]


@pytest.mark.parametrize("main", ["macvlan", "ipvlan", "bridge"])
async def test_a_router_is_the_gateway_where_the_host_is_not(cni: Host, main: str) -> None:
    assert gateways(await cni("ADD", conf(type=main))) == ["10.1.2.1"]
    assert await cni.addresses() == ["10.1.2.2"]


def through(*routers: str) -> dict[str, Any]:
    return {"subnet": SUBNET, "routes": [{"dst": "198.51.100.0/24", "gw": router} for router in routers]}


async def test_the_router_of_a_route_goes_to_no_host_or_container_unless_one_asks_for_it(cni: Host) -> None:
    network = conf(ipam=through("10.1.2.1", "10.1.2.3", "10.1.2.5"), **PTP)

    assert (await cni("ADD", network)).json["ips"] == [{"address": "10.1.2.4/24", "gateway": "10.1.2.2"}]
    assert str((await cni.node.allocate("other", subnet=SUBNET)).address) == "10.1.2.6"
    assert (await cni("ADD", network, container="vpn", args="IP=10.1.2.3")).address == "10.1.2.3/24"


async def test_a_route_through_this_host_or_a_link_local_address_names_no_router(cni: Host) -> None:
    assert gateways(await cni("ADD", conf(**PTP))) == ["10.1.2.1"]
    named = through("10.1.2.9") | {"gateway": "10.1.2.9"}

    own = await cni("ADD", conf(ipam=through("10.1.2.1", "fe80::1", "0.0.0.0"), **PTP), container="c2")
    shared = await cni("ADD", conf(name="other", ipam=named, **PTP), container="c3")

    assert (gateways(own), gateways(shared)) == (["10.1.2.1"], ["10.1.2.9"])
    assert cni.node.read(lambda peer: peer.state.unleased.routers) == {}


async def test_a_named_gateway_is_leased_once_and_outlasts_its_containers(cni: Host) -> None:
    network = conf(ipam={"subnet": SUBNET, "gateway": "10.1.2.9"}, **PTP)
    for container in "c1", "c2":
        assert gateways(await cni("ADD", network, container=container)) == ["10.1.2.9"]
        assert (await cni("DEL", network, container=container)).done

    assert [(one.id, one.interface) for one in await cni.leases()] == [(f"gateway:{SUBNET}", "10.1.2.9/24")]


@pytest.mark.parametrize("gateway", ["10.1.3.1", "10.1.2.0", "10.1.2.255", "198.51.100.1"])
async def test_a_named_gateway_need_not_be_a_host_address_of_the_subnet(cni: Host, gateway: str) -> None:
    said = await cni("ADD", conf(ipam={"subnet": SUBNET, "gateway": gateway}, **PTP))

    assert gateways(said) == [gateway]


async def test_a_container_is_not_the_gateway_that_the_host_is_about_to_be(cni: Host) -> None:
    await cni.node.allocate("first", subnet=SUBNET)
    network = {"subnet": SUBNET, "gateway": "10.1.2.1"}

    refused = await cni("ADD", conf(ipam=network, **BRIDGE))

    assert refused.json["code"] == 7
    assert "first" in refused.json["msg"]
    assert (await cni("ADD", conf(ipam=network, type="macvlan"))).done, "there, a container can be the gateway"


async def test_a_gateway_is_checked_again_after_an_add_that_failed(cni: Host) -> None:
    network = conf(ipam={"subnet": SUBNET, "gateway": "10.1.2.1"}, **BRIDGE)
    await cni.node.claim("other", "10.1.2.7/24")
    assert not (await cni("ADD", network, args="IP=10.1.2.7")).done
    await cni.node.claim("user:first", "10.1.2.1/24")

    refused = await cni("ADD", network)

    assert (refused.number, "first" in refused.message) == (7, True)


async def test_a_gateway_is_checked_again_when_it_has_gone_with_the_last_container(cni: Host) -> None:
    network = conf(ipam={"subnet": SUBNET, "gateway": "10.1.2.1"}, **PTP)
    assert (await cni("ADD", network)).done
    assert (await cni("DEL", network)).done
    await cni.node.release(f"gateway:{SUBNET}")
    await cni.node.claim("user:first", "10.1.2.1/24")

    refused = await cni("ADD", network, container="c2")

    assert (refused.number, "first" in refused.message) == (7, True)


async def test_the_gateway_of_a_later_range_is_checked_when_the_host_takes_it(cni: Host) -> None:
    ranges = [{"subnet": "10.1.3.0/30", "gateway": "10.1.3.1"}, {"subnet": SUBNET, "gateway": "10.1.2.1"}]
    network = conf(ipam={"ranges": [ranges]}, **BRIDGE)
    assert (await cni("ADD", network)).done
    await cni.node.allocate("first", subnet=SUBNET)

    refused = await cni("ADD", network, container="c2")

    assert (refused.number, "first" in refused.message) == (7, True)
    assert await cni.addresses() == ["10.1.2.1", "10.1.3.1", "10.1.3.2"]


async def test_a_host_takes_a_gateway_that_was_claimed_for_it(cni: Host) -> None:
    await cni.node.claim("gateway", "10.1.2.9/24")

    assert (await cni("ADD", conf(ipam={"subnet": SUBNET, "gateway": "10.1.2.9"}, **PTP))).done


@pytest.mark.feature("virtual")
async def test_a_host_takes_no_gateway_that_a_group_has(cni: Host) -> None:
    await cni.node.prime()
    await cni.node.apply({"group": {"router": {"addresses": ["10.1.2.9/24"]}}})
    network = {"subnet": SUBNET, "gateway": "10.1.2.9"}

    refused = await cni("ADD", conf(ipam=network, **PTP))

    assert (refused.number, "group:router" in refused.message) == (7, True)
    assert (await cni("ADD", conf(ipam=network, type="macvlan"))).done, "there, the host does not take it"


async def test_a_gateway_that_a_host_has_leased_can_be_named(cni: Host) -> None:
    (gateway,) = gateways(await cni("ADD", conf(**PTP)))

    assert (await cni("ADD", conf(ipam={"subnet": SUBNET, "gateway": gateway}, **PTP), container="c2")).done


async def test_a_gateway_is_leased_in_the_range_from_which_the_address_comes(cni: Host) -> None:
    network = conf(ipam={"ranges": [[{"subnet": "10.1.4.0/30"}, {"subnet": "10.1.5.0/24"}]]}, **PTP)
    await cni.node.claim("x", "10.1.4.1/30")
    await cni.node.claim("y", "10.1.4.2/30")

    said = await cni("ADD", network)

    assert said.json["ips"] == [{"address": "10.1.5.1/24", "gateway": "10.1.5.2"}]


async def test_a_gateway_lies_between_the_bounds_as_the_other_addresses_may_be_in_use(cni: Host) -> None:
    said = await cni("ADD", conf(ipam={"subnet": SUBNET, "rangeStart": "10.1.2.100"}, **BRIDGE))

    assert said.json["ips"] == [{"address": "10.1.2.101/24", "gateway": "10.1.2.100"}]


async def test_an_address_without_a_gateway_is_released(cni: Host) -> None:
    """Both ranges have one free address, which the container would need for itself and for its gateway."""
    for number, address in enumerate(("10.1.4.1/30", "10.1.5.1/30")):
        await cni.node.claim(f"x{number}", address)

    small = [{"subnet": "10.1.4.0/30"}, {"subnet": "10.1.5.0/30"}]
    assert (await cni("ADD", conf(ipam={"ranges": [small]}, **PTP))).number == 11

    assert len(await cni.leases()) == 2


async def test_the_default_subnet_has_a_gateway_too(tmp_path: Path) -> None:
    """A bridge can have only one IPv4 address, so its containers get addresses of one range."""
    async with open_host(tmp_path, iprange=("10.1.0.0/30", "10.2.0.0/24")) as cni:
        bridged = [await cni("ADD", conf(ipam={}, **BRIDGE), container=name) for name in ("c1", "c2")]
        routed = await cni("ADD", conf(ipam={}, **PTP), container="c3")

    assert bridged[0].json["ips"] == [{"address": "10.1.0.2/30", "gateway": "10.1.0.1"}]
    assert bridged[1].number == 11
    assert routed.json["ips"] == [{"address": "10.2.0.1/24", "gateway": "10.2.0.2"}]


async def test_a_gateway_is_checked_again_after_a_long_wait(cni: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    """A wait for routes can outlast the rest of the gateway."""
    monkeypatch.setattr("ringipam.runtimes.cni.issuer.CHECKED_S", 0.0)
    await cni.node.allocate("first")
    ask = cni.node.ask

    async def slowly(verb: Any) -> Any:
        if isinstance(verb, AllocateAll):
            await ask(ClaimAddress("other", parse_address("10.1.2.77"), 24, 5_000, class_="container"))
        return await ask(verb)

    monkeypatch.setattr(cni.node, "ask", slowly)
    said = await cni("ADD", conf(ipam={"subnet": SUBNET, "gateway": "10.1.2.77"}, type="ptp"))

    assert "cannot be the gateway: other" in said.text
