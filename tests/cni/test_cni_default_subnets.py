"""A network without a subnet follows the order of the default subnets, and a bridge keeps the subnet that it has."""

from pathlib import Path

from calling import conf, open_host

LOW, HIGH = "10.1.224.0/24", "10.1.225.0/24"
COVERED = {"pool": {"storage": {"cidr": LOW}}}
ROUTED = conf(ipam={}, type="ptp")
BRIDGE = conf("1.1.0", ipam={}, isGateway=True, forceAddress=True)


async def test_the_next_container_after_an_apply_gets_the_new_default_and_the_others_keep_theirs(
    tmp_path: Path,
) -> None:
    async with open_host(tmp_path, iprange=(LOW, HIGH)) as cni:
        before = await cni("ADD", ROUTED, "before")
        await cni.node.apply(COVERED)

        assert before.address.startswith("10.1.224.")
        assert (await cni("ADD", ROUTED, "after")).address.startswith("10.1.225.")
        assert (await cni("ADD", ROUTED, "before")).json == before.json
        assert (await cni("ADD", conf(name="second", ipam={"pool": "storage"}), "after")).address.startswith(
            "10.1.224."
        )


async def test_a_bridge_keeps_its_subnet_while_it_has_containers_also_after_a_reboot(tmp_path: Path) -> None:
    async with open_host(tmp_path, iprange=(LOW, HIGH)) as cni:
        before = await cni("ADD", BRIDGE, "before")
        await cni.node.apply(COVERED)
        assert (await cni("ADD", BRIDGE, "after")).json["ips"][0]["gateway"] == before.json["ips"][0]["gateway"]
        assert (await cni("ADD", {**BRIDGE, "name": "new"}, "other")).address.startswith("10.1.225.")

    async with open_host(tmp_path, "boot-2", iprange=(LOW, HIGH)) as cni:
        assert (await cni("ADD", BRIDGE, "before")).json == before.json
        assert (await cni("CHECK", {**BRIDGE, "prevResult": before.json}, "before")).done
        assert (await cni("STATUS", BRIDGE)).done
        for container in ("before", "after"):
            assert (await cni("DEL", BRIDGE, container)).done

        assert (await cni("ADD", BRIDGE, "next")).address.startswith("10.1.225.")


async def test_a_bridge_keeps_its_subnet_when_a_lower_range_is_added(tmp_path: Path) -> None:
    async with open_host(tmp_path, iprange=HIGH) as cni:
        await cni("ADD", BRIDGE, "before")
        await cni.node.add_range(LOW)

    async with open_host(tmp_path, iprange=HIGH) as cni:
        assert (await cni("ADD", BRIDGE, "after")).address.startswith("10.1.225.")
