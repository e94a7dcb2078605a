"""An ADD in a cluster with both families, or with several ranges."""

from ipaddress import ip_interface, ip_network
from pathlib import Path

import pytest
from calling import Host, conf, open_host
from support.cni_networks import BOTH, DUAL

from ringipam.api.cluster import Apply, ShowPlan
from ringipam.api.defaults import ShowPreferred
from ringipam.api.host import NoteRouter
from ringipam.api.leases import AllocateAll, Leases
from ringipam.api.request import Answer, Verb
from ringipam.model.plan import Plan, Pool

# ── both families ─────────────────────────────────────────────────────────────────────────────────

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

    [verb] = [verb for verb in asked if not isinstance(verb, Leases | ShowPreferred | ShowPlan | NoteRouter)]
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
        previous = {"ips": [{"address": got[6]}]}
        assert (await cni("CHECK", conf(ipam={}, prevResult=previous), container="c6")).done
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


async def test_status_counts_the_inside_of_a_block_although_it_is_not_shown_as_free(tmp_path: Path) -> None:
    network = conf("1.1.0", ipam={"subnet": "10.1.0.0/25"})
    async with open_host(tmp_path, iprange=("10.1.0.0/24",)) as cni:
        for holder in "ab":
            await cni.node.allocate(holder, block=25)

        assert (await cni.node.status())["range_free"] == 0
        assert (await cni("STATUS", network)).done
        assert (await cni("ADD", network)).done


async def test_status_is_50_if_pools_cover_the_default_subnet(tmp_path: Path) -> None:
    async with open_host(tmp_path, iprange=("10.1.0.0/24",)) as cni:
        await cni.node.allocate("x")
        await cni.node.ask(Apply(Plan(pool={"a": Pool("10.1.0.0/25"), "b": Pool("10.1.0.128/25")})))

        said = await cni("STATUS", conf("1.1.0", ipam={}))

        assert said.number == 50
        assert "belong to pools" in said.message
        assert (await cni("STATUS", conf("1.1.0", ipam={"pool": "b"}))).done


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
