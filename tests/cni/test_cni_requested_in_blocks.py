"""A container that asks for one address gets none of a block that it does not name (S33)."""

from pathlib import Path

import pytest
from calling import SUBNET, conf, open_host

from ringipam.errors import RequestError


async def test_a_requested_address_is_refused_in_a_block_that_is_the_whole_range_or_pool(tmp_path: Path) -> None:
    fixed = {"ips": ["10.1.2.9"]}
    async with open_host(tmp_path, iprange=SUBNET) as cni:
        await cni.node.allocate("net", block=24)
        assert not (await cni("ADD", conf(ipam={}, runtimeConfig=fixed))).done
        await cni.node.apply({"pool": {"pods": {"cidr": SUBNET}}})
        assert not (await cni("ADD", conf(ipam={"pool": "pods"}, runtimeConfig=fixed))).done

        assert (await cni("ADD", conf(runtimeConfig=fixed))).done


async def test_a_claim_without_a_length_does_not_name_a_block_that_is_the_whole_pool(tmp_path: Path) -> None:
    async with open_host(tmp_path) as cni:
        await cni.node.apply({"pool": {"pods": {"cidr": SUBNET}}})
        await cni.node.allocate("net", pool="pods", block=24)

        with pytest.raises(RequestError, match=r"the block .* of net"):
            await cni.node.claim("db", "10.1.2.9")
