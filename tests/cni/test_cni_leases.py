"""Which addresses an attachment gets and keeps. An ADD gives one address from every set, or none at all."""

import math
from ipaddress import IPv6Address
from pathlib import Path
from typing import Any

import pytest
import trio
from calling import IPRANGE, SUBNET, Host, Netns, conf, open_host
from support.cni_networks import BOTH, DUAL, PTP, TWO

from ringipam.api.leases import AllocateAll, Release
from ringipam.api.request import Answer, Verb, as_json
from ringipam.api.views import ShowStatus
from ringipam.errors import StoreError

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


# ── CHECK ─────────────────────────────────────────────────────────────────────────────────────────


async def test_check_accepts_the_result_of_add_and_addresses_of_other_plugins(cni: Host) -> None:
    """CHECK succeeds with the result of ADD, also if other plugins added addresses to it."""
    result = (await cni("ADD", conf(ipam=TWO))).json
    result["ips"].append({"address": "192.168.7.7/24"})

    assert (await cni("CHECK", conf(ipam=TWO, prevResult=result))).done


async def test_check_on_an_empty_disk_that_a_ring_may_still_find_is_11(tmp_path: Path) -> None:
    async with open_host(tmp_path, init="observer") as cni:
        assert (await cni("CHECK", conf(prevResult={"ips": [{"address": "10.1.2.2/24"}]}))).number == 11


async def test_check_of_an_unknown_attachment_is_3(cni: Host) -> None:
    result = (await cni("ADD")).json
    await cni("DEL")

    assert (await cni("CHECK", conf(prevResult=result))).number == 3


@pytest.mark.parametrize("ips", [[], [{"address": "10.1.2.77/24"}], [{"address": "10.1.2.2/24"}]])
async def test_check_finds_what_prevresult_has_too_little_or_too_much(cni: Host, ips: list[Any]) -> None:
    """CHECK fails with 100 if prevResult lacks an address that is held, or has one that is not."""
    await cni("ADD", conf(ipam=TWO))

    assert (await cni("CHECK", conf(ipam=TWO, prevResult={"ips": ips}))).number == 100


async def test_check_finds_an_address_that_is_not_held(cni: Host) -> None:
    result = (await cni("ADD")).json
    result["ips"].append({"address": "10.1.2.99/24"})

    said = await cni("CHECK", conf(prevResult=result))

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
        return {**as_json(answer), **self._status} if isinstance(verb, ShowStatus) else answer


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
