"""Which addresses an attachment gets and keeps. An ADD gives one address from every set, or none at all."""

from __future__ import annotations

import math
from ipaddress import IPv6Address, ip_interface, ip_network
from pathlib import Path
from typing import Any

import pytest
import trio
from calling import IPRANGE, SUBNET, Host, Netns, conf, open_host
from calling import Answer as Said

from ringipam.api.cluster import ShowPlan
from ringipam.api.leases import AllocateAll, Leases, Release
from ringipam.api.request import Answer, Verb
from ringipam.api.views import ShowStatus
from ringipam.errors import StoreError

TWO = {"ranges": [[{"subnet": "10.1.2.0/24"}], [{"subnet": "10.1.3.0/24"}]]}
BOTH = (IPRANGE, "fd00::/48")
TINY = {"subnet": "10.1.4.0/30", "gateway": "10.1.9.9"}
"""Has room for two containers."""

# ── repeated calls ────────────────────────────────────────────────────────────────────────────────


async def test_the_same_attachment_again_gets_the_same_addresses(cni: Host) -> None:
    first = await cni("ADD", conf(ipam=TWO))
    again = await cni("ADD", conf(ipam=TWO))

    assert first.json == again.json
    assert len(await cni.leases()) == 2


async def test_another_interface_network_or_container_gets_another_address(cni: Host) -> None:
    calls = [
        await cni("ADD"),
        await cni("ADD", interface="eth1"),
        await cni("ADD", conf(name="other")),
        await cni("ADD", container="c2"),
    ]

    assert len({said.address for said in calls}) == 4


async def test_del_releases_both_sets_of_exactly_this_attachment(cni: Host) -> None:
    await cni("ADD", conf(ipam=TWO))
    kept = {
        (await cni("ADD", interface="eth1")).address,
        (await cni("ADD", conf(name="other"))).address,
        (await cni("ADD", container="c2")).address,
    }

    await cni("DEL", conf(ipam=TWO), netns="")

    assert {f"{address}/24" for address in await cni.addresses()} == kept


@pytest.mark.root
async def test_a_late_del_keeps_the_address_of_a_container_that_was_added_again(cni: Host, netns: Netns) -> None:
    """Podman may start a container again, with the same id in another namespace, while an earlier DEL is under way."""
    await cni("ADD", netns="/run/netns/before")
    await cni("ADD", netns=netns.path)
    [lease] = await cni.leases()
    assert (await cni.node.allocate(lease.id, str(lease.subnet))).lease == lease.lease  # somebody asks without CNI

    assert (await cni("DEL", netns="/run/netns/before")).done
    assert len(await cni.leases()) == 1

    await cni("DEL", netns=netns.path)
    assert await cni.leases() == []


async def test_a_late_del_is_ignored_also_if_the_daemon_cannot_see_the_namespace(cni: Host) -> None:
    """The daemon of the systemd unit sees none."""
    await cni("ADD", netns="/nowhere/before")
    await cni("ADD", netns="/nowhere/since")

    assert (await cni("DEL", netns="/nowhere/before")).done
    assert len(await cni.leases()) == 1

    await cni("DEL", netns="/nowhere/since")
    assert await cni.leases() == []


@pytest.mark.root
async def test_a_late_add_of_a_namespace_that_is_gone_changes_nothing_for_a_container_that_runs(
    cni: Host, netns: Netns
) -> None:
    await cni("ADD", netns=netns.path)
    before = await cni.leases()

    said = await cni("ADD", netns="/run/netns/before")

    assert said.number == 8
    assert "runs elsewhere" in said.message
    assert await cni.leases() == before


async def test_del_leaves_alone_what_was_not_leased_through_cni(cni: Host) -> None:
    labels = {"ringipam.network": "net", "ringipam.interface": "eth0"}
    lease = await cni.node.allocate("c1", labels=labels)

    assert (await cni("DEL")).done

    assert await cni.leases() == [lease]


async def test_after_a_reboot_the_same_addresses_come_back_and_the_lease_tells_the_new_boot(tmp_path: Path) -> None:
    async with open_host(tmp_path) as cni:
        before = await cni("ADD", conf(ipam=TWO), netns="/run/netns/old")
    async with open_host(tmp_path, boot="boot-2") as cni:
        after = await cni("ADD", conf(ipam=TWO), netns="/run/netns/new")

        assert before.json == after.json
        assert {lease.labels["ringipam.boot"] for lease in await cni.leases()} == {"boot-2"}


async def test_calls_about_one_container_are_carried_out_one_after_another(cni: Host) -> None:
    async with trio.open_nursery() as nursery:
        for _ in range(20):
            nursery.start_soon(cni, "ADD", conf(ipam=TWO))
            nursery.start_soon(cni, "DEL", conf(ipam=TWO))

    assert len(await cni.leases()) in (0, 2)
    assert (await cni("DEL", conf(ipam=TWO))).done
    assert await cni.leases() == []


async def test_containers_at_the_same_time_get_different_addresses(cni: Host) -> None:
    got: list[str] = []

    async def add(number: int) -> None:
        got.append((await cni("ADD", container=f"c{number}")).address)

    async with trio.open_nursery() as nursery:
        for number in range(50):
            nursery.start_soon(add, number)

    assert len(set(got)) == 50


# ── a running container ───────────────────────────────────────────────────────────────────────────


def listed(*addresses: str) -> str:
    """Return what the program sends about a network namespace with these addresses."""
    ipv4 = (f"           |-- {address}\n              /32 host LOCAL\n" for address in addresses if ":" not in address)
    ipv6 = (f"{int(IPv6Address(address)):032x} 03 40 00 80     eth0\n" for address in addresses if ":" in address)
    return "".join([*ipv6, "Main:\n", *ipv4])


@pytest.mark.parametrize("there", ["10.1.2.2", "fd00::a"])
@pytest.mark.parametrize("args", ["", "IP=10.1.2.9"])
async def test_an_add_for_a_container_that_has_its_address_is_refused_and_changes_nothing(
    tmp_path: Path, there: str, args: str
) -> None:
    async with open_host(tmp_path, iprange=BOTH) as cni:
        await cni("ADD", conf(ipam=DUAL), netns="/run/netns/a")
        before = await cni.leases()

        said = await cni(
            "ADD", conf(ipam=DUAL), netns="/run/netns/b", args=args, RINGIPAM_ADDRESSES=listed("10.9.9.9", there)
        )

        assert said.number == 101
        assert f"c1 already has {there}" in said.message
        assert await cni.leases() == before


async def test_a_container_that_runs_gets_a_second_interface(cni: Host) -> None:
    first = (await cni("ADD")).address.partition("/")[0]

    second = await cni("ADD", interface="eth1", RINGIPAM_ADDRESSES=listed(first))

    assert second.done
    assert len(await cni.leases()) == 2


# ── ranges ────────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.parametrize(
    ("ipam", "addresses", "gateway"),
    [
        ({"subnet": "10.1.4.0/29"}, ["10.1.4.2", "10.1.4.6"], "10.1.4.1"),
        ({"subnet": "10.1.4.0/29", "gateway": "10.1.4.3"}, ["10.1.4.1", "10.1.4.6"], "10.1.4.3"),
        ({"subnet": "10.1.4.0/29", "gateway": "10.9.9.9"}, ["10.1.4.1", "10.1.4.6"], "10.9.9.9"),
        ({"subnet": "10.1.4.0/24", "rangeStart": "10.1.4.250"}, ["10.1.4.250", "10.1.4.254"], "10.1.4.1"),
        ({"subnet": "10.1.4.0/24", "rangeEnd": "10.1.4.4"}, ["10.1.4.2", "10.1.4.4"], "10.1.4.1"),
        (
            {"subnet": "10.1.4.0/24", "rangeStart": "10.1.4.250", "rangeEnd": "10.1.4.255"},
            ["10.1.4.250", "10.1.4.254"],
            "10.1.4.1",
        ),
        (
            {"subnet": "10.1.4.0/24", "rangeStart": "10.1.4.0", "rangeEnd": "10.1.4.3"},
            ["10.1.4.2", "10.1.4.3"],
            "10.1.4.1",
        ),
        ({"ranges": [[{"subnet": "10.1.4.0/24", "rangeStart": "10.1.4.7", "rangeEnd": "10.1.4.8"}]]}, None, "10.1.4.1"),
    ],
)
async def test_a_range_is_used_from_its_first_to_its_last_address_but_the_gateway(
    cni: Host, ipam: dict[str, Any], addresses: list[str] | None, gateway: str
) -> None:
    got = []
    for number in range(10):
        said = await cni("ADD", conf(ipam=ipam), container=f"c{number}")
        if not said.done:
            assert said.number == 11
            break
        assert said.json["ips"][0]["gateway"] == gateway
        got.append(said.address.partition("/")[0])

    first, last = addresses or ["10.1.4.7", "10.1.4.8"]
    assert (got[0], got[-1]) == (first, last)
    assert gateway not in got
    assert len(got) < 10


async def test_an_exhausted_subnet_is_11_and_says_who_holds_it(cni: Host) -> None:
    for number in (1, 2):
        assert (await cni("ADD", conf(ipam=TINY), container=f"c{number}")).done

    said = await cni("ADD", conf(ipam=TINY), container="c3")

    assert said.number == 11
    assert "host1" in said.message
    assert len(await cni.leases()) == 2
    assert (await cni("DEL", conf(ipam=TINY), container="c1")).done
    assert (await cni("ADD", conf(ipam=TINY), container="c3")).done


async def test_the_ranges_of_a_set_are_tried_in_order_and_an_attachment_keeps_its_own(cni: Host) -> None:
    ipam = {"ranges": [[TINY, {"subnet": "10.1.5.0/24"}]]}
    got = [(await cni("ADD", conf(ipam=ipam), container=f"c{number}")).address for number in range(3)]

    await cni("DEL", conf(ipam=ipam), container="c0")
    again = await cni("ADD", conf(ipam=ipam), container="c2")

    assert got == ["10.1.4.1/30", "10.1.4.2/30", "10.1.5.2/24"]
    assert again.address == "10.1.5.2/24"
    assert len(await cni.leases()) == 2


async def test_runtimeconfig_the_single_range_and_ranges_are_sets_in_this_order(cni: Host) -> None:
    more = {"runtimeConfig": {"ipRanges": [[{"subnet": "10.5.0.0/24"}]]}}

    said = await cni("ADD", conf(ipam={"subnet": "10.6.0.0/24", "ranges": [[{"subnet": "10.7.0.0/24"}]]}, **more))

    assert [ip["address"] for ip in said.json["ips"]] == ["10.5.0.2/24", "10.6.0.2/24", "10.7.0.2/24"]


# ── all or none ───────────────────────────────────────────────────────────────────────────────────

ALL_OR_NONE = {"ranges": [[{"subnet": SUBNET}], [TINY]]}


async def test_if_one_set_has_no_address_none_is_kept_of_the_others(cni: Host) -> None:
    for number in (1, 2):
        await cni("ADD", conf(ipam=TINY), container=f"x{number}")

    said = await cni("ADD", conf(ipam=ALL_OR_NONE))

    assert said.number == 11
    assert await cni.addresses() == ["10.1.4.1", "10.1.4.2"]


async def test_what_an_attachment_had_before_it_keeps_when_an_add_fails(cni: Host) -> None:
    await cni("ADD", conf(ipam={"subnet": SUBNET}))
    for number in (1, 2):
        await cni("ADD", conf(ipam=TINY), container=f"x{number}")
    before = await cni.leases()

    assert (await cni("ADD", conf(ipam=ALL_OR_NONE))).number == 11

    assert await cni.leases() == before


async def test_a_requested_address_in_use_leaves_none_of_the_others(cni: Host) -> None:
    await cni("ADD", conf(ipam=TINY, runtimeConfig={"ips": ["10.1.4.2"]}), container="x")

    said = await cni("ADD", conf(ipam=ALL_OR_NONE, runtimeConfig={"ips": ["10.1.4.2"]}))

    assert said.number == 11
    assert "in use by x on host1" in said.message
    assert await cni.addresses() == ["10.1.4.2"]


class Slow:
    """A node that answers an ADD only when the caller has gone away."""

    def __init__(self, host: Host) -> None:
        self._node = host.node
        self.leased = trio.Event()

    async def ask(self, verb: Verb) -> Answer:
        answer = await self._node.ask(verb)
        if isinstance(verb, AllocateAll):
            self.leased.set()
            while trio.current_effective_deadline() != -math.inf:
                with trio.CancelScope(shield=True):
                    await trio.sleep(0.01)
        return answer


async def test_a_runtime_that_hangs_up_leaves_no_address(cni: Host) -> None:
    slow = Slow(cni)
    cni.attachments.asker = slow

    async with trio.open_nursery() as nursery:
        nursery.start_soon(cni, "ADD", conf(ipam=ALL_OR_NONE))
        await slow.leased.wait()
        assert await cni.addresses() == ["10.1.2.2", "10.1.4.1"]
        nursery.cancel_scope.cancel()

    async with cni.attachments.locks.of("c1"):
        assert await cni.leases() == []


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

    told = (await cni("ADD")).json

    assert await cni.addresses() == ["10.1.2.2"]
    assert (await cni("CHECK", conf(prevResult=told))).done


# ── gateways on the host ──────────────────────────────────────────────────────────────────────────

PTP: dict[str, Any] = {"type": "ptp"}
BRIDGE: dict[str, Any] = {"type": "bridge", "isGateway": True}
MISSPELT: dict[str, Any] = {"type": "bridge", "isgateway": True}
"""The plugin `bridge` ignores the case of keys."""


def gateways(said: Said) -> list[str]:
    return [ip["gateway"] for ip in said.json["ips"]]


@pytest.mark.parametrize("main", [PTP, BRIDGE, {"type": "bridge", "isDefaultGateway": True}, MISSPELT])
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


async def test_a_named_gateway_is_not_leased(cni: Host) -> None:
    said = await cni("ADD", conf(ipam={"subnet": SUBNET, "gateway": "10.1.2.9"}, **PTP))

    assert gateways(said) == ["10.1.2.9"]
    assert len(await cni.leases()) == 1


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
    assert await cni.addresses() == ["10.1.2.1", "10.1.3.2"]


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


# ── CHECK ─────────────────────────────────────────────────────────────────────────────────────────


async def test_check_accepts_the_result_of_add_and_addresses_of_other_plugins(cni: Host) -> None:
    """CHECK succeeds with the result of ADD, also if other plugins added addresses to it."""
    told = (await cni("ADD", conf(ipam=TWO))).json
    told["ips"].append({"address": "192.168.7.7/24"})

    assert (await cni("CHECK", conf(ipam=TWO, prevResult=told))).done


async def test_check_of_an_unknown_attachment_is_3(cni: Host) -> None:
    told = (await cni("ADD")).json
    await cni("DEL")

    assert (await cni("CHECK", conf(prevResult=told))).number == 3


@pytest.mark.parametrize("ips", [[], [{"address": "10.1.2.77/24"}], [{"address": "10.1.2.2/24"}]])
async def test_check_finds_what_prevresult_has_too_little_or_too_much(cni: Host, ips: list[Any]) -> None:
    """CHECK fails with 100 if prevResult lacks an address that is held, or has one that is not."""
    await cni("ADD", conf(ipam=TWO))

    assert (await cni("CHECK", conf(ipam=TWO, prevResult={"ips": ips}))).number == 100


async def test_check_finds_an_address_that_is_not_held(cni: Host) -> None:
    told = (await cni("ADD")).json
    told["ips"].append({"address": "10.1.2.99/24"})

    said = await cni("CHECK", conf(prevResult=told))

    assert said.number == 100
    assert "10.1.2.99" in said.message


# ── STATUS ────────────────────────────────────────────────────────────────────────────────────────


async def test_status_is_50_while_the_network_is_exhausted(cni: Host) -> None:
    network = conf("1.1.0", ipam=TINY)
    for number in (1, 2, 3):
        await cni("ADD", network, container=f"c{number}")

    assert (await cni("STATUS", network)).number == 50
    assert (await cni("STATUS", conf("1.1.0", name="other"))).done
    await cni("DEL", network)
    assert (await cni("STATUS", network)).done


class Saying:
    """A node that reports another status."""

    def __init__(self, host: Host, **status: object) -> None:
        self._node = host.node
        self._status = status

    async def ask(self, verb: Verb) -> Answer:
        answer = await self._node.ask(verb)
        return {**answer, **self._status} if verb == ShowStatus() and isinstance(answer, dict) else answer


NOTHING_YET = [{"range": IPRANGE, "owned": 0, "free": 0, "range_free": 0}]


@pytest.mark.parametrize(
    ("status", "number"),
    [
        ({"serving": False, "state": "electing", "reason": "waits for host2", "ranges": NOTHING_YET}, 50),
        ({"serving": False, "state": "fenced", "reason": "the disk was rolled back"}, 51),
    ],
)
async def test_status_says_why_no_address_can_be_had(cni: Host, status: dict[str, Any], number: int) -> None:
    cni.attachments.asker = Saying(cni, **status)

    said = await cni("STATUS", conf("1.1.0"))

    assert said.number == number
    assert status["reason"] in said.message


# ── both families ─────────────────────────────────────────────────────────────────────────────────

DUAL = {"ranges": [[{"subnet": "10.1.2.0/24"}], [{"subnet": "fd00::/64", "rangeStart": "fd00::a"}]]}
DUAL_V4 = {"ranges": DUAL["ranges"][:1]}
V6_FULL = {"ranges": [[{"subnet": "10.1.2.0/24"}], [{"subnet": "fd00::/64", "rangeEnd": "fd00::2"}]]}


async def test_an_attachment_gets_an_address_of_each_family_and_gives_both_back(tmp_path: Path) -> None:
    async with open_host(tmp_path, iprange=BOTH) as cni:
        added = await cni("ADD", conf("0.4.0", ipam=DUAL), args="IP=fd00::b")
        old = await cni("ADD", conf("0.2.0", ipam=DUAL), container="c2")
        network = conf("1.1.0", ipam=DUAL)

        assert [(ip["version"], ip["address"]) for ip in added.json["ips"]] == [
            ("4", "10.1.2.2/24"),
            ("6", "fd00::b/64"),
        ]
        assert (old.json["ip4"]["ip"], old.json["ip6"]["ip"]) == ("10.1.2.3/24", "fd00::a/64")
        assert (await cni("CHECK", conf("0.4.0", ipam=DUAL, prevResult=added.json))).done
        assert (await cni("STATUS", network)).done
        assert (await cni("DEL", network, container="c2")).done
        assert (await cni("GC", {**network, "cni.dev/valid-attachments": []})).done
        assert await cni.leases() == []


async def test_without_an_address_of_the_second_family_none_of_the_first_is_kept(tmp_path: Path) -> None:
    async with open_host(tmp_path, iprange=BOTH) as cni:
        assert (await cni("ADD", conf(ipam=V6_FULL), container="c1")).done

        assert (await cni("ADD", conf(ipam=V6_FULL), container="c2")).number == 11

        assert {lease.id for lease in await cni.leases()} == {"c1"}


async def test_a_requested_address_of_one_family_in_use_leaves_none_of_the_other(tmp_path: Path) -> None:
    async with open_host(tmp_path, iprange=BOTH) as cni:
        for number, wanted in enumerate(("10.1.2.9", "fd00::b")):
            held = f"x{number}"
            assert (await cni("ADD", conf(ipam=DUAL), container=held, args=f"IP={wanted}")).done
            before = await cni.leases()

            said = await cni("ADD", conf(ipam=DUAL), args=f"IP={wanted}")

            assert said.number == 11
            assert f"in use by {held} on host1" in said.message
            assert await cni.leases() == before


async def test_all_addresses_of_an_add_are_asked_for_at_once(tmp_path: Path) -> None:
    """One request is one record on disk, so a crash leaves all of them or none."""
    async with open_host(tmp_path, iprange=BOTH) as cni:
        asked: list[Verb] = []

        class Listening:
            async def ask(self, verb: Verb) -> Answer:
                asked.append(verb)
                return await cni.node.ask(verb)

        cni.attachments.asker = Listening()
        assert (await cni("ADD", conf(ipam=DUAL), args="IP=fd00::b")).done

    [verb] = [verb for verb in asked if not isinstance(verb, Leases | ShowStatus | ShowPlan)]
    assert isinstance(verb, AllocateAll)
    assert len(verb.requests) == 2


async def test_an_add_that_fails_does_not_change_what_the_leases_of_before_say(tmp_path: Path) -> None:
    """An ADD that fails does not change the labels of existing leases."""
    async with open_host(tmp_path, iprange=BOTH) as cni:
        assert (await cni("ADD", conf(ipam=DUAL_V4))).done
        assert (await cni("ADD", conf(ipam=V6_FULL), container="x")).done
        before = await cni.leases()
    async with open_host(tmp_path, boot="boot-2", iprange=BOTH) as cni:
        assert (await cni("ADD", conf(ipam=V6_FULL))).number == 11

        assert await cni.leases() == before


# ── several ranges ────────────────────────────────────────────────────────────────────────────────

SMALL = ("10.1.0.0/29", "10.2.0.0/24", "fd00::/126", "fd01::/64")


@pytest.mark.parametrize(
    ("subnets", "first", "then"),
    [
        (("10.1.0.0/29", "10.2.0.0/24"), 5, "10.2.0.2/24"),
        (("fd00::/126", "fd01::/64"), 2, "fd01::2/64"),
    ],
)
async def test_a_set_uses_its_next_range_when_the_one_before_is_full(
    tmp_path: Path, subnets: tuple[str, str], first: int, then: str
) -> None:
    ipam = {"ranges": [[{"subnet": subnet} for subnet in subnets]]}
    async with open_host(tmp_path, iprange=SMALL) as cni:
        got = [await cni("ADD", conf("1.1.0", ipam=ipam), container=f"c{number}") for number in range(first + 1)]

        assert {ip_interface(said.address).network for said in got[:first]} == {ip_network(subnets[0])}
        assert got[first].json["ips"] == [{"address": then, "gateway": str(ip_network(subnets[1])[1])}]
        assert (await cni("STATUS", conf("1.1.0", ipam=ipam))).done


async def test_where_no_subnet_is_named_all_ranges_of_the_usual_family_are_used(tmp_path: Path) -> None:
    """Without a subnet, addresses come from all ranges of the default family."""
    async with open_host(tmp_path, iprange=SMALL) as cni:
        got = [(await cni("ADD", conf(ipam={}), container=f"c{number}")).address for number in range(7)]

        assert got == [*(f"10.1.0.{number}/29" for number in range(1, 7)), "10.2.0.1/24"]
        told = {"ips": [{"address": got[6]}]}
        assert (await cni("CHECK", conf(ipam={}, prevResult=told), container="c6")).done
        assert (await cni("STATUS", conf("1.1.0", ipam={}))).done


async def test_status_is_50_while_the_range_of_one_family_is_full(tmp_path: Path) -> None:
    network = conf("1.1.0", ipam={"ranges": [[{"subnet": "10.2.0.0/24"}], [{"subnet": "fd00::/126"}]]})
    async with open_host(tmp_path, iprange=SMALL) as cni:
        for number in range(3):
            await cni.node.allocate(f"x{number}", "fd00::/126")

        said = await cni("STATUS", network)

        assert said.number == 50
        assert "fd00::/126" in said.message
        assert (await cni("STATUS", conf("1.1.0", ipam={"subnet": "10.2.0.0/24"}))).done
        await cni.node.release("x1")
        assert (await cni("STATUS", network)).done


async def test_status_of_a_network_of_ipv6_does_not_ask_for_free_addresses_of_ipv4(tmp_path: Path) -> None:
    network = conf("1.1.0", ipam={"subnet": "fd01::/64"})
    async with open_host(tmp_path, iprange=("10.1.0.0/30", "fd01::/64")) as cni:
        for number in range(2):
            await cni.node.allocate(f"x{number}")

        assert (await cni("STATUS", conf("1.1.0", ipam={}))).number == 50
        assert (await cni("ADD", network)).done
        assert (await cni("STATUS", network)).done


async def test_a_family_without_a_range_is_7(cni: Host) -> None:
    for command in ("ADD", "STATUS"):
        assert (await cni(command, conf("1.1.0", ipam=DUAL))).number == 7

    assert await cni.leases() == []


async def test_the_default_subnet_may_be_larger_than_the_range(tmp_path: Path) -> None:
    async with open_host(tmp_path, iprange="10.9.128.0/17", subnet="10.9.0.0/16") as cni:
        for number, ipam in enumerate(({}, {"subnet": "10.9.0.0/16"})):
            assert (await cni("STATUS", conf("1.1.0", ipam=ipam))).done
            assert (await cni("ADD", conf(ipam=ipam), container=f"c{number}")).address == f"10.9.128.{number}/16"

        outside = conf("1.1.0", ipam={"subnet": "10.9.0.0/16", "rangeEnd": "10.9.127.255"})
        for command in ("ADD", "STATUS"):
            assert (await cni(command, outside)).number == 7


# ── temporary errors ──────────────────────────────────────────────────────────────────────────────


class Failing:
    """A node whose disk is full."""

    async def ask(self, verb: Verb) -> Answer:
        await trio.lowlevel.checkpoint()
        raise StoreError("the disk is full")


async def test_a_del_that_cannot_be_made_durable_is_503_so_that_it_is_left_for_later(cni: Host) -> None:
    await cni("ADD")
    cni.attachments.asker = Failing()

    said = await cni("DEL")

    assert (said.status, said.number) == (503, 5)
    assert (await cni("ADD")).status == 400
    assert (await cni("DEL", b"{")).status == 400
    assert (await cni("STATUS", conf("1.1.0"))).number == 50


async def test_a_del_of_two_sets_says_so_if_one_is_not_released(cni: Host) -> None:
    await cni("ADD", conf(ipam=TWO))

    class OneFails:
        async def ask(self, verb: Verb) -> Answer:
            if isinstance(verb, Release):
                cni.attachments.asker = cni.node  # the other release succeeds
                raise StoreError("the disk is full")
            return await cni.node.ask(verb)

    cni.attachments.asker = OneFails()

    assert (await cni("DEL", conf(ipam=TWO))).status == 503
    assert len(await cni.leases()) == 1
    assert (await cni("DEL", conf(ipam=TWO))).done
    assert await cni.leases() == []


async def test_status_does_not_wait_for_a_disk_that_hangs(cni: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    class Hanging:
        async def ask(self, verb: Verb) -> Answer:
            await trio.sleep_forever()

    assert (await cni("STATUS", conf("1.1.0"))).done
    cni.attachments.asker = Hanging()
    monkeypatch.setattr("ringipam.runtimes.cni.status.STATUS_S", 0.01)

    assert (await cni("STATUS", conf("1.1.0"))).number == 50


async def test_a_defect_is_999_and_lets_a_del_be_left_for_later(cni: Host) -> None:
    class Broken:
        async def ask(self, verb: Verb) -> Answer:
            raise KeyError(verb)

    cni.attachments.asker = Broken()

    said = await cni("DEL")

    assert (said.status, said.number) == (503, 999)


async def test_del_may_spell_the_namespace_in_another_way(cni: Host) -> None:
    assert (await cni("ADD", netns="/run/netns/c1")).done

    await cni("DEL", netns="/var/run/netns/c1")

    assert await cni.leases() == []


async def test_only_who_names_a_block_gets_its_addresses_though_it_is_a_whole_range_or_pool(tmp_path: Path) -> None:
    async with open_host(tmp_path, iprange=SUBNET) as cni:
        await cni.node.allocate("net", block=24)
        assert not (await cni("ADD", conf(ipam={}))).done
        assert not (await cni("ADD", conf(ipam={}, **PTP))).done
        async with await trio.open_unix_socket(cni.socket) as stream:
            await stream.send_all(b"POST /ip/of-weave HTTP/1.1\r\nHost: x\r\n\r\n")
            assert b" 400 " in await stream.receive_some()
        await cni.node.apply({"pool": {"pods": {"cidr": SUBNET}}})
        assert not (await cni("ADD", conf(ipam={"pool": "pods"}))).done

        assert (await cni("ADD")).done
