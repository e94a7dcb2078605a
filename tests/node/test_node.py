"""A whole node: the core, a real database and real connections in one trio program."""

import errno
import logging
import shutil
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import replace
from functools import partial
from ipaddress import IPv4Address, IPv4Interface, IPv4Network
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
import trio
from daemons import until_async

import ringipam
from ringipam import Config, Node, open_node
from ringipam.core.durable import Change, Stored
from ringipam.errors import FencedError, NotReadyError, RequestError
from ringipam.model.address import parse_cidr
from ringipam.node import node as node_module
from ringipam.node.disk import Disk
from ringipam.node.environment import Environment
from ringipam.node.store.store import Store
from ringipam.server.questions import default_subnets, ranges


def alone(directory: Path, **more: Any) -> Config:
    settings = {"name": "host1", "listen": "127.0.0.1:0", "data_dir": directory / "data", **more}
    return Config("10.32.0.0/12", **settings)


# ── the verbs ─────────────────────────────────────────────────────────────────────────────────────


async def test_an_address_is_allocated_found_and_released(tmp_path: Path) -> None:
    async with open_node(alone(tmp_path)) as node:
        lease = await node.allocate("c1", labels={"pod": "web"})

        assert lease.address in IPv4Network("10.32.0.0/12")
        assert (lease.id, lease.prefix_len, lease.host, lease.class_) == ("c1", 12, "host1", "container")
        assert lease.labels == {"pod": "web"}
        assert await node.allocate("c1") == lease
        assert await node.lookup("c1") == [lease] == await node.leases()
        assert await node.release("c1") == [lease]
        assert await node.lookup("c1") == []


async def test_a_closed_node_does_not_wait_for_a_second_farewell(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The daemon closes its node before the block ends, and every restart would take that much longer."""
    monkeypatch.setattr(node_module, "FAREWELL_S", 30.0)
    async with open_node(alone(tmp_path)) as node:
        await node.close()

        with trio.fail_after(20):
            await node.close()
            await trio.lowlevel.checkpoint()


async def test_arguments_may_be_text_or_objects(tmp_path: Path) -> None:
    async with open_node(alone(tmp_path)) as node:
        first = await node.claim("c1", "10.32.0.9/12")
        second = await node.claim("c1", IPv4Interface("10.32.0.10/12"))
        third = await node.allocate("c1", IPv4Network("10.33.0.0/24"))
        assert third == await node.allocate("c1", "10.33.0.0/24")

        assert await node.release("c1", "10.32.0.9") == [first]
        assert await node.release("c1", IPv4Address("10.32.0.10")) == [second]
        assert await node.release("c1", lease=third.lease) == [third]


@pytest.mark.parametrize(
    "wrong",
    [
        lambda node: node.allocate(""),
        lambda node: node.allocate("a b"),
        lambda node: node.allocate("c1", "10.32.0.0"),
        lambda node: node.allocate("c1", "10.32.0.1/24"),
        lambda node: node.allocate("c1", "11.0.0.0/24"),
        lambda node: node.allocate("c1", timeout=0),
        lambda node: node.allocate("c1", timeout=float("nan")),
        lambda node: node.allocate("c1", labels={"a": 1}),
        lambda node: node.claim("c1", "10.32.0.9/"),
        lambda node: node.release("c1", "10.32.0.9/12"),
        lambda node: node.connect("host 2"),
    ],
)
async def test_what_cannot_be_is_refused_and_changes_nothing(
    tmp_path: Path, wrong: Callable[[Node], Awaitable[object]]
) -> None:
    async with open_node(alone(tmp_path)) as node:
        with pytest.raises(ringipam.RequestError):
            await wrong(node)

        assert await node.leases() == []


async def test_an_unknown_id_has_nothing_to_release(tmp_path: Path) -> None:
    async with open_node(alone(tmp_path)) as node:
        with pytest.raises(ringipam.NotFoundError):
            await node.release("c9")


async def test_the_views_are_those_of_the_command_line(tmp_path: Path) -> None:
    async with open_node(alone(tmp_path)) as node:
        await node.prime()

        assert (await node.status())["state"] == "ready"
        assert (await node.ring())["ranges"] == ["10.32.0.0/12"]
        assert set(await node.peers()) == {"peers"}
        assert await node.conflicts() == {"conflicts": []}


async def test_the_history_of_an_address_is_read_beside_the_writer(tmp_path: Path) -> None:
    async with open_node(alone(tmp_path)) as node:
        await node.allocate("c1")
        found = await node.history("10.32.0.9")
        outside = await node.history("fd00::1")
        with pytest.raises(ringipam.RequestError, match="not an IP address"):
            await node.history("here")

    assert found["address"] == "10.32.0.9"
    assert found["history"]
    assert outside == {"address": "fd00::1", "history": []}


async def test_an_error_in_the_block_arrives_as_itself(tmp_path: Path) -> None:
    with pytest.raises(LookupError, match="mine"):
        async with open_node(alone(tmp_path)):
            raise LookupError("mine")


async def test_a_warning_of_this_host_stands_in_status(tmp_path: Path) -> None:
    async with open_node(alone(tmp_path)) as node:
        node.warning_sources.append(lambda: ["the fan is loud"])

        assert (await node.status())["warnings"] == ["the fan is loud"]


# ── restarts ──────────────────────────────────────────────────────────────────────────────────────


async def test_a_restart_keeps_leases_ring_and_identity(tmp_path: Path) -> None:
    async with open_node(alone(tmp_path)) as node:
        lease = await node.allocate("c1")
        before = await node.status(), await node.ring()

    async with open_node(alone(tmp_path)) as node:
        after = await node.status(), await node.ring()
        assert await node.lookup("c1") == [lease]
        assert await node.allocate("c1") == lease

    assert [after[0][key] for key in ("peer", "cluster")] == [before[0][key] for key in ("peer", "cluster")]
    assert after[1] == before[1]


async def test_data_of_another_range_are_refused_with_the_way_out(tmp_path: Path) -> None:
    async with open_node(alone(tmp_path)) as node:
        await node.prime()

    other = Config("10.0.0.0/8", name="host1", data_dir=tmp_path / "data", listen="127.0.0.1:0")
    way_out = (
        r"manages 10\.32\.0\.0/12, not 10\.0\.0\.0/8: start without .* `ringipam range add` .* move .* as a new peer"
    )
    with pytest.raises(ringipam.StoreError, match=way_out):
        async with open_node(other):
            pass


async def test_data_of_another_host_are_refused_with_the_way_out(tmp_path: Path) -> None:
    async with open_node(alone(tmp_path)):
        pass

    with pytest.raises(ringipam.StoreError, match=r"belongs to host1, not to host2: .* away, .* --init observer"):
        async with open_node(alone(tmp_path, name="host2")):
            pass


async def test_a_stored_ring_wins_over_init(tmp_path: Path) -> None:
    async with open_node(alone(tmp_path)) as node:
        ring = await node.ring()

    async with open_node(alone(tmp_path, init="consensus=3")) as node:
        assert await node.ring() == ring


async def test_a_second_node_on_one_directory_is_refused(tmp_path: Path) -> None:
    async with open_node(alone(tmp_path)):
        with pytest.raises(ringipam.StoreError, match="in use by"):
            async with open_node(alone(tmp_path)):
                pass


async def test_a_port_in_use_is_refused_and_the_directory_is_free_again(tmp_path: Path) -> None:
    async with open_node(alone(tmp_path / "a")) as node:
        with pytest.raises(ringipam.RequestError, match="address already in use"):
            async with open_node(alone(tmp_path / "b", listen=node.listening)):
                pass

        async with open_node(alone(tmp_path / "b")):
            pass


async def test_a_seeded_host_that_lost_its_disk_is_another_peer_and_founds_no_ring_by_itself(tmp_path: Path) -> None:
    """With its name as its only identity, it would be the same peer again, but without the leases."""
    uids = []
    for directory in ("a", "b"):
        async with open_node(alone(tmp_path / directory, init="seed=host1,host2")) as node:
            uids.append((await node.status())["peer"]["uid"])  # type: ignore[index]
            with pytest.raises(ringipam.RingIpamError, match="not met yet: host2"):
                await node.allocate("c1", timeout=0.2)

    assert uids[0] != uids[1]


# ── cancelled requests and shutdown ───────────────────────────────────────────────────────────────


async def test_a_cancelled_request_makes_no_lease(tmp_path: Path) -> None:
    waits_for_others = alone(tmp_path, init="consensus=3")
    async with open_node(waits_for_others) as node:
        with trio.move_on_after(0.05) as scope:
            await node.allocate("c1")

        assert scope.cancelled_caught
        assert (await node.status())["pending"] == []
        assert await node.lookup("c1") == []


async def test_requests_under_way_at_the_end_are_told_so(tmp_path: Path) -> None:
    messages = []

    async def wait(node: Node) -> None:
        with pytest.raises(ringipam.NotReadyError) as error:
            await node.allocate("c1")
        messages.append(error.value.message)

    async with trio.open_nursery() as nursery, open_node(alone(tmp_path, init="consensus=3")) as node:
        nursery.start_soon(wait, node)
        await trio.testing.wait_all_tasks_blocked(0.01)

    assert messages == ["the node is shutting down"]
    with pytest.raises(ringipam.NotReadyError):
        await node.lookup("c1")


async def test_a_cancelled_node_leaves_a_directory_that_can_be_used(tmp_path: Path) -> None:
    with trio.CancelScope() as scope:
        async with open_node(alone(tmp_path)) as node:
            lease = await node.allocate("c1")
            scope.cancel()
            await trio.sleep_forever()

    async with open_node(alone(tmp_path)) as node:
        assert await node.lookup("c1") == [lease]


# ── the disk fails (safety.md S14) ────────────────────────────────────────────────────────────────


class FailingStore(Store):
    """A store whose disk can be declared full."""

    full = False
    refused = 0

    def commit(self, changes: Sequence[Change]) -> None:
        if type(self).full:
            type(self).refused += 1
            raise ringipam.StoreError(f"cannot commit: {errno.errorcode[errno.ENOSPC]}")
        super().commit(changes)


@pytest.fixture
def failing(monkeypatch: pytest.MonkeyPatch) -> type[FailingStore]:
    monkeypatch.setattr(FailingStore, "full", False)
    monkeypatch.setattr(FailingStore, "refused", 0)
    monkeypatch.setattr(node_module, "RETRY_S_MIN", 0.02)
    return FailingStore


async def test_a_full_disk_refuses_requests_says_why_and_recovers_by_itself(
    tmp_path: Path, failing: type[FailingStore]
) -> None:
    async with open_node(alone(tmp_path), Environment(store_type=failing)) as node:
        kept = await node.allocate("c1")

        failing.full = True
        with pytest.raises(ringipam.StoreError, match="ENOSPC"):
            await node.allocate("c2")
        status = await node.status()
        assert (status["state"], status["reason"]) == ("refusing", "cannot commit: ENOSPC")

        async def tried_again() -> bool:
            return failing.refused > 1

        await until_async(tried_again)
        failing.full = False

        async def ready() -> bool:
            return (await node.status())["state"] == "ready"

        await until_async(ready)
        assert await node.leases() == [kept], "what was not acknowledged is gone, what was is not"
        assert (await node.allocate("c2")).address != kept.address


async def test_while_the_disk_fails_what_was_durable_can_still_be_looked_at(
    tmp_path: Path, failing: type[FailingStore]
) -> None:
    async with open_node(alone(tmp_path), Environment(store_type=failing)) as node:
        kept, freed = await node.allocate("kept"), await node.allocate("freed")
        await node.release("freed", lease=freed.lease)
        ring = await node.ring()

        failing.full = True
        with pytest.raises(ringipam.StoreError, match="ENOSPC"):
            await node.allocate("refused")

        assert await node.lookup("kept") == [kept] == await node.leases()
        assert await node.lookup("refused") == []
        assert await node.ring() == ring
        assert (await node.status())["leases"] == 1
        assert (await node.status())["serving"] is False
        assert await default_subnets(node) == await ranges(node) == (parse_cidr("10.32.0.0/12"),)
        for refused in (
            node.release("kept"),
            node.peers(),
            node.leases(cluster=True),
            node.claim("kept", "10.32.0.1/12"),
        ):
            with pytest.raises(ringipam.StoreError, match="ENOSPC"):
                await refused
        assert await node.lookup("kept") == [kept]


async def test_a_disk_that_cannot_be_read_either_shows_no_leases_and_says_so(
    tmp_path: Path, failing: type[FailingStore], monkeypatch: pytest.MonkeyPatch
) -> None:
    def unreadable(store: Store) -> Stored:
        raise ringipam.StoreError("input/output error")

    async with open_node(alone(tmp_path), Environment(store_type=failing)) as node:
        await node.allocate("kept")
        ready = await node.status()
        monkeypatch.setattr(failing, "last_committed", unreadable)
        failing.full = True

        for refused in (node.release("kept"), node.leases(), node.ring()):
            with pytest.raises(ringipam.StoreError, match="ENOSPC"):
                await refused
        status = await node.status()

    assert (status["state"], status["peer"]) == ("refusing", ready["peer"])
    assert set(status) == set(ready)
    assert "the database cannot be read" in str(status["warnings"])


async def test_the_status_of_a_refusing_node_has_the_keys_of_a_ready_one(
    tmp_path: Path, failing: type[FailingStore]
) -> None:
    async with open_node(alone(tmp_path), Environment(store_type=failing)) as node:
        ready = await node.status()
        failing.full = True
        with pytest.raises(ringipam.StoreError):
            await node.allocate("c1")
        refusing = await node.status()

    assert set(ready) == set(refusing)
    assert ready["peer"] == refusing["peer"]


# ── several nodes ─────────────────────────────────────────────────────────────────────────────────


@asynccontextmanager
async def cluster(directory: Path, size: int, **more: Any) -> AsyncIterator[list[Node]]:
    """Run the nodes host1, host2, … of one ring. Each is launched with the address of the first."""
    async with AsyncExitStack() as stack:
        nodes: list[Node] = []
        for number in range(1, size + 1):
            config = alone(
                directory / str(number),
                name=f"host{number}",
                init=f"consensus={size}",
                peers=[node.listening for node in nodes[:1]],
                **more,
            )
            nodes.append(await stack.enter_async_context(open_node(config)))
        yield nodes


async def agree(nodes: list[Node]) -> None:
    """Wait until all nodes show the same ring."""

    async def same() -> bool:
        rings = [await node.ring() for node in nodes]
        return bool(rings[0]["cluster"]) and all(ring == rings[0] for ring in rings)

    await until_async(same)


async def test_two_nodes_share_a_range_over_tls(tmp_path: Path) -> None:
    password = tmp_path / "password"
    password.write_text("correct horse")

    async with cluster(tmp_path, 2, password_file=password) as nodes:
        leases = [await node.allocate(f"c{i}") for i in range(20) for node in nodes]

        assert len({lease.address for lease in leases}) == 40
        await agree(nodes)
        assert {lease.host for lease in await nodes[0].leases(cluster=True)} == {"host1", "host2"}


async def linked(node: Node) -> bool:
    return any(peer["linked"] for peer in (await node.peers())["peers"])


@asynccontextmanager
async def put_back(tmp_path: Path) -> AsyncIterator[tuple[Node, Node]]:
    """Two nodes. The data of the second is put back to the time before its latest lease, and that is noticed.

    It was stopped at once after that lease. Without copies, it stays fenced until it is told to rejoin.
    """
    password, data, earlier = tmp_path / "password", tmp_path / "2" / "data", tmp_path / "earlier"
    password.write_text("correct horse")
    async with open_node(alone(tmp_path / "1", password_file=password)) as first:
        second = alone(tmp_path / "2", name="host2", peers=[first.listening], password_file=password, copies=0)
        async with open_node(second) as node:
            await node.allocate("kept")
        shutil.copytree(data, earlier)
        async with open_node(second) as node:
            await until_async(partial(linked, node))
            await node.allocate("forgotten")
        shutil.rmtree(data)
        earlier.rename(data)

        async with open_node(second) as node:

            async def fenced() -> bool:
                return (await node.status())["state"] == "fenced"

            await until_async(fenced)
            yield first, node


async def test_an_old_backup_is_noticed_even_if_the_host_was_stopped_just_after_its_latest_lease(
    tmp_path: Path,
) -> None:
    async with put_back(tmp_path) as (_, node):
        with pytest.raises(FencedError):
            await node.allocate("c1")


async def test_a_node_that_begins_anew_is_known_to_the_others_before_it_is_back(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise its old peer is removed without asking it, and its addresses are issued to others."""
    async with put_back(tmp_path) as (first, node):
        back, load = trio.Event(), Disk.load

        async def slow(disk: Disk) -> Stored:
            await back.wait()
            return await load(disk)

        monkeypatch.setattr(Disk, "load", slow)
        successor = str((await node.rejoin())["to"]).partition(".")[2]

        async def known() -> bool:
            return successor in str(await first.peers())

        await until_async(known)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(node.release, "kept")
            await trio.testing.wait_all_tasks_blocked(0.05)
            back.set()
        assert await node.leases() == [], "the release waited for the new peer"


async def test_a_node_may_issue_the_last_address_of_another(tmp_path: Path) -> None:
    async with cluster(tmp_path, 2) as nodes:
        leases = [await nodes[0].allocate(f"c{i}", "10.32.0.0/28", timeout=10) for i in range(14)]

        assert len({lease.address for lease in leases}) == 14
        with pytest.raises(ringipam.NoSpaceError):
            await nodes[1].allocate("c99", "10.32.0.0/28", timeout=10)


async def test_a_node_that_was_away_is_heard_again(tmp_path: Path) -> None:
    async with cluster(tmp_path, 2) as (first, _):
        await first.allocate("c1")

    async with (
        open_node(alone(tmp_path / "1")) as first,
        open_node(alone(tmp_path / "2", name="host2", peers=[first.listening])) as second,
    ):
        await agree([first, second])

        async def seen() -> bool:
            return (await first.status())["peers"] == {"alive": 1, "suspect": 0, "dead": 0}

        await until_async(seen)


async def test_a_wrong_password_is_visible_to_both_operators(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    for number, password in ((1, "correct horse"), (2, "battery staple")):
        (tmp_path / f"password{number}").write_text(password)
    async with open_node(alone(tmp_path / "1", password_file=tmp_path / "password1")) as first:
        other = alone(
            tmp_path / "2",
            name="host2",
            password_file=tmp_path / "password2",
            peers=[first.listening],
            init="consensus=2",
        )
        async with open_node(other) as second:

            async def warns() -> bool:
                return "wrong password" in str((await second.status())["warnings"])

            await until_async(warns)

    closings = [text for _, level, text in caplog.record_tuples if level == logging.WARNING and "closed" in text]
    assert any("has another password or certificate" in text for text in closings)


async def test_a_node_that_ends_during_a_handshake_closes_that_connection(tmp_path: Path) -> None:
    (password := tmp_path / "password").write_text("correct horse")
    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    silent = f"127.0.0.1:{listener.socket.getsockname()[1]}"
    async with listener, open_node(alone(tmp_path, password_file=password, peers=[silent])):
        stream = await listener.accept()
        assert await stream.receive_some()

    async with stream:
        with trio.fail_after(10):
            assert not await stream.receive_some()


async def test_a_rebuilt_peer_knows_which_leases_were_asked_for_again(tmp_path: Path) -> None:
    passed_s = 0.0
    environment = Environment(wall_s=lambda: time.time() + passed_s, suspended_s=lambda: passed_s)
    async with open_node(alone(tmp_path), environment) as node:
        for holder in "web", "gone":
            await node.allocate(holder)
        passed_s = 100.0
        await node.allocate("web")
        for tag in "first", "second":
            await node.reconfigure(replace(node.config, tags=(tag,)))
            await node.prime()

        assert [lease.id for lease in await node.reconcile([])] == ["gone"]


async def test_a_node_without_netlink_says_what_it_does_not_know(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr("ringipam.library.open_network", Mock(side_effect=OSError(errno.EAFNOSUPPORT, "forbidden")))
    async with open_node(alone(tmp_path)) as node:
        assert "cannot read the addresses of its host" in str((await node.status())["warnings"])


async def test_a_reload_does_not_begin_a_waiting_release_anew(tmp_path: Path, monkeypatch) -> None:
    """The user may have asked for its address on another host since (S29)."""

    async def release() -> None:
        with pytest.raises(NotReadyError, match="has interrupted the request"):
            await second.release("user:ann")

    async with cluster(tmp_path, 2) as (first, second), trio.open_nursery() as nursery:
        lease = await first.allocate("user:ann")
        with monkeypatch.context() as mute:
            mute.setattr(second._backend._carrier, "send", lambda *_: None)
            nursery.start_soon(release)
            await trio.sleep(0.1)
            await second.reconfigure(replace(second.config, tags=("edge",)))

        assert (await first.allocate("user:ann")).lease == lease.lease


@pytest.mark.feature("networks")
async def test_a_node_issues_no_address_of_a_network_even_with_a_hand_written_tag(tmp_path: Path) -> None:
    config = Config("10.32.0.0/16", data_dir=tmp_path, listen="127.0.0.1:0", tags=("ringipam.networks",))
    async with open_node(config) as node:
        await node.prime()
        await node.create_network("red")
        await node.reconfigure(config)

        assert "ignores the tag ringipam.networks" in str((await node.status())["warnings"])
        with pytest.raises(RequestError, match=r"left out of the networks, as .* in open_node"):
            await node.allocate("guest", pool="red")


async def test_a_reconcile_right_after_a_start_logs_why_it_keeps_old_leases(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO")
    config = Config("10.32.0.0/16", data_dir=tmp_path, listen="127.0.0.1:0")
    async with open_node(config, Environment(wall_s=lambda: time.time() - 3600)) as node:
        lease = await node.allocate("gone")
    async with open_node(config) as node:
        assert await node.reconcile([]) == []
        assert "reconcile keeps 1 lease, as this host has just started" in caplog.text
        assert await node.reconcile([], older_than=0) == [lease]
