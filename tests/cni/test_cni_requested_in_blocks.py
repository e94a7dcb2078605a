"""A container that asks for one address gets none of a block that its configuration does not name (S33)."""

from __future__ import annotations

from pathlib import Path

from calling import SUBNET, conf, open_host


async def test_a_requested_address_is_refused_in_a_block_that_is_the_whole_range_or_pool(tmp_path: Path) -> None:
    fixed = {"ips": ["10.1.2.9"]}
    async with open_host(tmp_path, iprange=SUBNET) as cni:
        await cni.node.allocate("net", block=24)
        assert not (await cni("ADD", conf(ipam={}, runtimeConfig=fixed))).done
        await cni.node.apply({"pool": {"pods": {"cidr": SUBNET}}})
        assert not (await cni("ADD", conf(ipam={"pool": "pods"}, runtimeConfig=fixed))).done

        assert (await cni("ADD", conf(runtimeConfig=fixed))).done
