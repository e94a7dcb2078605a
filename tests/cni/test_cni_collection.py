"""GC releases the leases of this network that the runtime does not list, and nothing if there is no list."""

from pathlib import Path
from typing import Any

import pytest
from calling import Host, Netns, conf, keep_number, machine_of, open_host, started


def attachment(container: str, interface: str = "eth0") -> dict[str, str]:
    return {"containerID": container, "ifname": interface}


async def collect(cni: Host, **more: Any) -> None:
    said = await cni("GC", conf("1.1.0", **more), container="", netns="", interface="")
    assert (said.status, said.text) == (200, "")


async def holders(cni: Host) -> list[tuple[str, str, str]]:
    found = [
        (lease.id, lease.labels["ringipam.interface"], lease.labels["ringipam.network"]) for lease in await cni.leases()
    ]
    return sorted(found)


@pytest.fixture
async def used(cni: Host) -> Host:
    """Two containers with two interfaces each. One of them is in another network too."""
    for container in ("c1", "c2"):
        for interface in ("eth0", "eth1"):
            await cni("ADD", container=container, interface=interface)
    await cni("ADD", conf(name="other"), container="c2")
    return cni


@pytest.mark.parametrize("key", ["cni.dev/valid-attachments", "cni.dev/attachments"])
async def test_gc_keeps_what_is_listed_and_other_networks(used: Host, key: str) -> None:
    await collect(used, **{key: [attachment("c1", "eth1"), attachment("unknown")]})

    assert await holders(used) == [("c1", "eth1", "net"), ("c2", "eth0", "other")]


async def test_both_keys_count_together(used: Host) -> None:
    listed = {"cni.dev/valid-attachments": [attachment("c1")], "cni.dev/attachments": [attachment("c2")]}

    await collect(used, **listed)

    assert await holders(used) == [("c1", "eth0", "net"), ("c2", "eth0", "net"), ("c2", "eth0", "other")]


@pytest.mark.parametrize("empty", [[], None])
async def test_an_empty_list_means_that_nothing_is_valid(used: Host, empty: list[Any] | None) -> None:
    await collect(used, **{"cni.dev/valid-attachments": empty})

    assert await holders(used) == [("c2", "eth0", "other")]


async def test_without_a_list_nothing_is_released(used: Host) -> None:
    await collect(used)

    assert len(await used.leases()) == 5


async def test_with_disablegc_nothing_is_released(used: Host) -> None:
    await collect(used, disableGC=True, **{"cni.dev/valid-attachments": []})

    assert len(await used.leases()) == 5


@pytest.mark.root
async def test_gc_of_one_runtime_keeps_the_address_of_a_container_that_another_one_runs(cni: Host) -> None:
    with started("unshare", "-n") as container, keep_number(path := f"/proc/{container.pid}/ns/net"):
        try:
            await cni("ADD", netns=path)

            await collect(cni, **{"cni.dev/valid-attachments": []})

            assert len(await cni.leases()) == 1
        finally:
            container.kill()
            container.wait()
        await collect(cni, **{"cni.dev/valid-attachments": []})
        assert await cni.leases() == []


@pytest.mark.root
async def test_gc_keeps_the_address_of_a_container_that_is_about_to_start(cni: Host, netns: Netns) -> None:
    """The container's namespace exists, but has no process yet, and the runtime's list is older than the container."""
    await cni("ADD", netns=netns.path)

    await collect(cni, **{"cni.dev/valid-attachments": []})

    assert len(await cni.leases()) == 1
    netns.remove()
    await collect(cni, **{"cni.dev/valid-attachments": []})
    assert await cni.leases() == []


async def test_gc_releases_nothing_where_the_daemon_does_not_see_what_others_run(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The unit that `ringipam unit` prints hides other processes from the daemon."""
    (hidden := tmp_path / "proc").mkdir()
    monkeypatch.setattr("calling.machine_of", lambda _, boot: machine_of(tmp_path, boot, hidden))
    async with open_host(tmp_path) as cni:
        await cni("ADD")

        await collect(cni, **{"cni.dev/valid-attachments": []})

        assert len(await cni.leases()) == 1


async def test_gc_keeps_a_lease_whose_container_may_run_in_another_namespace_than_it_names(cni: Host) -> None:
    """It was returned without CNI. A lease whose replicas name different namespaces gets the same label."""
    await cni("ADD", container="c1")
    (added,) = await cni.leases()
    allocated = await cni.node.allocate("c1", str(added.subnet))

    await collect(cni, **{"cni.dev/valid-attachments": []})

    assert await cni.leases() == [allocated]
    await cni("DEL", container="c1")
    assert await cni.leases() == []


async def test_gc_leaves_alone_what_was_not_leased_through_cni(used: Host) -> None:
    lease = await used.node.allocate("by-hand", labels={"ringipam.network": "net"})

    await collect(used, **{"cni.dev/valid-attachments": []})

    assert lease in await used.leases()


@pytest.mark.parametrize(
    "more",
    [
        *({"cni.dev/valid-attachments": value} for value in ({}, "x", 7, True, [7], [None], [[]], [{}], ["c1"])),
        *({"cni.dev/valid-attachments": [{"containerID": value, "ifname": "eth0"}]} for value in (7, "", None, [])),
        *({"cni.dev/valid-attachments": [{"containerID": "c1", "ifname": value}]} for value in (7, "", None, [])),
        *({"disableGC": value, "cni.dev/valid-attachments": []} for value in ("yes", 1, [], {})),
        {"cni.dev/valid-attachments": [], "cni.dev/attachments": 7},
    ],
)
async def test_a_list_that_is_not_all_clear_is_7_and_releases_nothing(used: Host, more: dict[str, Any]) -> None:
    said = await used("GC", conf("1.1.0", **more))

    assert said.number == 7
    assert len(await used.leases()) == 5
