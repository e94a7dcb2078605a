"""A lease stays while a veth leads to its address, unless the main plugin is about to remove that."""

import errno
from unittest.mock import AsyncMock

import pytest
import trio
from calling import Host, Netns, body, conf
from support.cni_numbers import next_lease

from ringipam.model.lease import TICKET
from ringipam.runtimes.cni import leftovers, plugin
from ringipam.runtimes.cni.attachments import Attachments

pytestmark = pytest.mark.root

NETWORK = conf(ipam={"subnet": "10.1.241.0/24"})
VETHS = "ringipam.runtimes.leases.addresses_behind_veths"


@pytest.fixture
def behind(monkeypatch: pytest.MonkeyPatch) -> set[int]:
    """The addresses behind veths."""
    there: set[int] = set()
    monkeypatch.setattr(VETHS, there.copy)
    monkeypatch.setattr(plugin, "ENDING_S", 0.01)
    return there


async def add(cni: Host, behind: set[int], netns: str = "/nowhere/ns") -> None:
    """With a path that leads nowhere, the daemon does not know the namespace, as with the unit of `ringipam unit`."""
    assert (await cni("ADD", NETWORK, netns=netns)).done
    behind.update(lease.at for lease in await cni.leases())


async def assert_ends_with_the_veth(cni: Host, behind: set[int]) -> None:
    reaper = cni.reaper()
    await reaper.check()
    assert await cni.leases()
    behind.clear()
    await reaper.check()
    assert not await cni.leases()


async def test_a_del_without_a_namespace_waits_for_the_veth(cni: Host, behind: set[int]) -> None:
    await add(cni, behind)
    await cni("DEL", NETWORK, netns="")
    await assert_ends_with_the_veth(cni, behind)


@pytest.mark.parametrize("is_replaced", [False, True])
async def test_a_del_whose_namespace_has_left_its_path_waits_for_the_veth(
    cni: Host, netns: Netns, behind: set[int], is_replaced: bool
) -> None:
    await add(cni, behind, netns.path)
    with open(netns.path):
        netns.remove()
        if is_replaced:
            netns.make()
        await cni("DEL", NETWORK, netns=netns.path)
    await assert_ends_with_the_veth(cni, behind)


async def test_a_del_for_an_unknown_namespace_whose_path_is_gone_waits_for_the_veth(
    cni: Host, behind: set[int]
) -> None:
    await add(cni, behind, "/run/no-such-namespace")
    await cni("DEL", NETWORK, netns="/run/no-such-namespace")
    await assert_ends_with_the_veth(cni, behind)


async def test_a_del_that_leaves_the_interface_waits_for_the_veth(cni: Host, netns: Netns, behind: set[int]) -> None:
    await add(cni, behind, netns.path)
    await cni("DEL", NETWORK, netns=netns.path, RINGIPAM_FAILED_ADD="1")
    await assert_ends_with_the_veth(cni, behind)


async def test_a_stored_del_waits_for_the_veth_as_it_may_be_from_an_old_disk(
    cni: Host, netns: Netns, behind: set[int]
) -> None:
    await add(cni, behind, netns.path)
    env = {"CNI_COMMAND": "DEL", "CNI_CONTAINERID": "c1", "CNI_IFNAME": "eth0", "CNI_NETNS": netns.path}
    await cni.plugin.replay(body(env, NETWORK))
    await assert_ends_with_the_veth(cni, behind)


@pytest.mark.parametrize("sees_the_path", [False, True])
async def test_an_ordinary_del_does_not_wait_as_ptp_removes_the_veth_afterwards(
    cni: Host, netns: Netns, behind: set[int], sees_the_path: bool
) -> None:
    path = netns.path if sees_the_path else "/nowhere/ns"
    await add(cni, behind, path)
    await cni("DEL", NETWORK, netns=path)
    assert not await cni.leases()


@pytest.mark.parametrize("sees_the_path", [False, True])
async def test_if_ptp_removes_another_interface_the_address_is_leased_again(
    cni: Host, netns: Netns, behind: set[int], monkeypatch: pytest.MonkeyPatch, sees_the_path: bool
) -> None:
    monkeypatch.setattr(leftovers, "REMOVAL_S", 0.01)
    path = netns.path if sees_the_path else "/nowhere/ns"
    await add(cni, behind, path)
    await cni("DEL", NETWORK, netns=path)

    assert {(await next_lease(cni)).at} == behind
    await assert_ends_with_the_veth(cni, behind)


async def test_the_veth_of_the_next_holder_causes_no_warning(
    cni: Host, netns: Netns, behind: set[int], caplog: pytest.LogCaptureFixture
) -> None:
    await add(cni, behind, netns.path)
    [old] = await cni.leases()
    await cni("DEL", NETWORK, netns=netns.path)
    assert (await cni("ADD", NETWORK, "next", args=f"IP={old.address}")).done

    await cni.plugin.leftovers.check(old)

    assert "restart the container" not in caplog.text


async def test_a_late_del_does_not_end_the_lease_of_a_later_add_with_its_veth(cni: Host, behind: set[int]) -> None:
    await add(cni, behind)
    await cni("DEL", NETWORK, netns="/run/an-earlier-namespace")
    behind.clear()
    assert await cni.reaper().check() == []


async def test_an_add_waits_for_the_former_veth_and_takes_the_del_back(
    cni: Host, behind: set[int], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(plugin, "QUEUED_S", 600.0)  # however late the veth ends
    await add(cni, behind)
    await cni("DEL", NETWORK, netns="")

    async def end_soon() -> None:
        await trio.sleep(0.2)
        behind.clear()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(end_soon)
        assert (await cni("ADD", NETWORK)).done

    assert await cni.reaper().check() == []


async def test_while_the_veths_cannot_be_read_a_lease_stays_and_one_is_made_anew_only_later(
    cni: Host, behind: set[int], monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail() -> set[int]:
        raise OSError(errno.EMFILE, "Too many open files")

    await add(cni, behind)
    monkeypatch.setattr(VETHS, fail)
    await cni("DEL", NETWORK, netns="")
    assert await cni.leases()

    [lease] = await cni.leases()
    await cni.node.release("c1")
    await cni.plugin.leftovers.check(lease)
    assert not await cni.leases()

    monkeypatch.setattr(VETHS, behind.copy)
    monkeypatch.setattr(leftovers, "REMOVAL_S", 0.01)
    assert (await next_lease(cni)).at == lease.at


@pytest.mark.parametrize("has_ended", [False, True])
async def test_a_lease_that_is_restored_while_an_add_waits_is_checked_too(
    cni: Host, behind: set[int], monkeypatch: pytest.MonkeyPatch, has_ended: bool
) -> None:
    await add(cni, behind)
    (before,) = await cni.leases()
    held, lost = Attachments.held, [[]]

    async def lost_at_first(*arguments):
        return lost.pop() if lost else await held(*arguments)

    monkeypatch.setattr(Attachments, "held", lost_at_first)
    monkeypatch.setattr(plugin, "QUEUED_S", 0.0)
    if has_ended:
        behind.clear()

    assert (await cni("ADD", NETWORK, netns="/nowhere/else")).done is has_ended
    (after,) = await cni.leases()
    assert after.lease == before.lease
    assert (after.labels != before.labels) is has_ended


async def test_any_process_counts_for_a_lease_by_routes(cni: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    await add(cni, set())
    (lease,) = await cni.leases()
    monkeypatch.setattr(Attachments, "in_use", AsyncMock(side_effect=lambda leases: {one.at for one in leases}))
    assert (await cni("ADD", NETWORK, netns="/nowhere/ns")).done

    monkeypatch.setattr(Attachments, "held", AsyncMock(return_value=[lease.changed({TICKET: "1"})]))

    assert not (await cni("ADD", NETWORK, netns="/nowhere/ns")).done


async def test_a_stored_del_does_not_wait_for_a_process_of_another_network(
    cni: Host, netns: Netns, behind: set[int], monkeypatch: pytest.MonkeyPatch
) -> None:
    await add(cni, set(), netns.path)
    monkeypatch.setattr(Attachments, "in_use", AsyncMock(side_effect=lambda leases: {one.at for one in leases}))
    env = {"CNI_COMMAND": "DEL", "CNI_CONTAINERID": "c1", "CNI_IFNAME": "eth0", "CNI_NETNS": netns.path}

    await cni.plugin.replay(body(env, NETWORK))

    assert not await cni.leases()
