"""When the watcher releases leases, and which ones it never releases (docs/watcher.md)."""

import json
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path
from unittest.mock import AsyncMock

import pytest
import trio
from asking import FakeNode
from playing import FakeEngine, event
from support.watching import AT_ONCE, LONG, C, D, allocate, held, started, watching
from trio.testing import MockClock

from ringipam.api.leases import Allocate, AllocateAll, ClaimAddress, Leased, Release
from ringipam.errors import InUseError, NotFoundError, StoreError
from ringipam.model.address import parse_address, parse_cidr
from ringipam.runtimes.watch.watcher import CHECK_INTERVAL_S, GRACE_S, RETRY_S, open_watcher

pytestmark = pytest.mark.long


# ── the end of a container ───────────────────────────────────────────────────────────────────────


async def test_a_stopped_container_keeps_its_address_for_the_grace_and_no_longer(
    clock: MockClock, engine: FakeEngine, book: FakeNode
) -> None:
    async with watching(book, engine) as watcher:
        await started(engine, watcher)

        await engine.happen(C, "die", "exited")
        await trio.sleep(GRACE_S - 1)
        before = held(book)
        await trio.sleep(2)

    assert before == {C}
    assert held(book) == set()


async def test_a_container_that_starts_again_within_the_grace_keeps_its_address(
    clock: MockClock, engine: FakeEngine, book: FakeNode
) -> None:
    async with watching(book, engine) as watcher:
        await started(engine, watcher)

        await engine.happen(C, "die", "exited")
        await trio.sleep(GRACE_S - 1)
        await engine.happen(C, "start", "running")
        await trio.sleep(LONG)

    assert held(book) == {C}


@pytest.mark.parametrize("action", ["destroy", "remove"])
async def test_a_removed_container_loses_its_address_at_once(
    clock: MockClock, engine: FakeEngine, book: FakeNode, action: str
) -> None:
    async with watching(book, engine) as watcher:
        await started(engine, watcher)
        await started(engine, watcher, D)

        await engine.happen(C, action)
        await trio.sleep(AT_ONCE)

        assert held(book) == {D}


@pytest.mark.parametrize(("action", "state"), [("destroy", None), ("die", "exited")])
@pytest.mark.parametrize("is_direct", [True, False])
async def test_an_address_stays_while_another_container_runs_in_the_network_of_its_holder(
    clock: MockClock, engine: FakeEngine, book: FakeNode, action: str, state: str | None, is_direct: bool
) -> None:
    between, idle = "b" * 64, "e" * 64
    engine.states = {between: "exited", idle: "created"}
    engine.network_modes = dict.fromkeys((between, idle), f"container:{C}")
    engine.network_modes[D] = f"container:{C if is_direct else between}"
    async with watching(book, engine) as watcher:
        await started(engine, watcher)
        await engine.happen(D, "start", "running")

        await engine.happen(C, action, state)
        await trio.sleep(LONG)
        before = held(book)
        await engine.happen(D, "die", "exited")
        await trio.sleep(CHECK_INTERVAL_S + GRACE_S + 1)

    assert before == {C}
    assert held(book) == set()


@pytest.mark.parametrize(("action", "state"), [("", None), ("", "exited"), ("destroy", None)])
async def test_a_container_that_its_engine_has_lost_keeps_its_address_while_it_runs(
    clock: MockClock, engine: FakeEngine, book: FakeNode, processes: Path, action: str, state: str | None
) -> None:
    async with watching(book, engine) as watcher:
        await started(engine, watcher)
        (lease,) = book.leases.values()
        (shown := processes / "4514/net/fib_trie").parent.mkdir(parents=True)
        shown.write_text(f"     |-- {lease.address}\n        /32 host LOCAL\n")

        await engine.happen(C, action, state)
        await trio.sleep(LONG)
        before = held(book)
        shown.unlink()
        await trio.sleep(LONG)

    assert before == {C}
    assert held(book) == set()


@pytest.mark.parametrize("pause_s", [AT_ONCE, GRACE_S + 1, LONG])
async def test_a_stopped_container_is_refused_the_address_that_its_sidecar_has(
    clock: MockClock, engine: FakeEngine, book: FakeNode, processes: Path, pause_s: float
) -> None:
    async with watching(book, engine) as watcher:
        await started(engine, watcher)
        (lease,) = book.leases.values()
        (shown := processes / "4514/net/fib_trie").parent.mkdir(parents=True)
        shown.write_text(f"     |-- {lease.address}\n        /32 host LOCAL\n")
        await allocate(watcher, C)  # it is running

        await engine.happen(C, "die", "exited")
        await trio.sleep(pause_s)
        with pytest.raises(InUseError, match="stop its sidecars"):
            await allocate(watcher, C)

    async with open_watcher(book, [engine.path], engine.path.parent) as watcher:
        with pytest.raises(InUseError):
            await allocate(watcher, C)
        shown.unlink()
        await allocate(watcher, C)

    assert [*book.leases.values()] == [lease]


async def test_a_sidecar_that_was_created_first_knows_the_holder_by_its_name(
    clock: MockClock, engine: FakeEngine, book: FakeNode
) -> None:
    engine.network_modes[D] = f"container:name-{C[:4]}"
    async with watching(book, engine) as watcher:
        await started(engine, watcher)
        await engine.happen(D, "start", "running")

        await engine.happen(C, "die", "exited")
        await trio.sleep(LONG)

    assert held(book) == {C}


async def test_a_container_that_ran_again_unnoticed_has_the_whole_grace_since_it_stopped(
    clock: MockClock, engine: FakeEngine, book: FakeNode
) -> None:
    """If the events of a restart were lost, the grace period still begins when the container last stopped."""
    async with watching(book, engine) as watcher:
        await started(engine, watcher)
        await engine.happen(C, "die", "exited")
        ended = {"Status": "exited", "FinishedAt": datetime.now(UTC).isoformat()}
        engine.instead[f"/containers/{C}/json"] = 200, json.dumps({"Id": C, "State": ended}).encode()

        await trio.sleep(GRACE_S + 1)
        before = held(book)
        del engine.instead[f"/containers/{C}/json"]
        await trio.sleep(GRACE_S)

    assert before == {C}
    assert held(book) == set()


@pytest.mark.parametrize("state", ["restarting", "running", "paused", "created", "removing", "stopping", "unheard-of"])
async def test_a_container_that_is_not_stopped_keeps_its_address_whatever_events_say(
    clock: MockClock, engine: FakeEngine, book: FakeNode, state: str
) -> None:
    async with watching(book, engine) as watcher:
        await started(engine, watcher)

        await engine.happen(C, "die", state)
        await trio.sleep(LONG)

    assert held(book) == {C}


async def test_a_container_that_is_stopped_when_it_gets_an_address_loses_it_after_the_grace(
    clock: MockClock, engine: FakeEngine, book: FakeNode
) -> None:
    engine.states[C] = "exited"
    async with watching(book, engine) as watcher:
        await trio.sleep(LONG)

        await allocate(watcher, C)
        await trio.sleep(GRACE_S - 1)
        before = held(book)
        await trio.sleep(CHECK_INTERVAL_S + 2)

    assert before == {C}
    assert held(book) == set()


@pytest.mark.parametrize("families", [1, 2])
async def test_whoever_asks_again_for_a_stopped_container_has_the_whole_grace_to_start_it(
    clock: MockClock, engine: FakeEngine, book: FakeNode, families: int
) -> None:
    async with watching(book, engine) as watcher:
        await started(engine, watcher)
        await engine.happen(C, "die", "exited")
        await trio.sleep(GRACE_S - 1)

        if families == 1:
            await allocate(watcher, C)
        else:
            subnets = map(parse_cidr, ("10.32.0.0/12", "fd00:32::/64"))
            await watcher.ask(AllocateAll(tuple(Allocate(C, subnet, 1_000) for subnet in subnets), 1_000))
        await trio.sleep(GRACE_S - 1)
        before = held(book)
        await trio.sleep(2)

    assert before == {C}
    assert held(book) == set()


@pytest.mark.parametrize("meanwhile", ["started", "asked for"])
async def test_a_container_that_comes_back_while_the_engine_is_asked_about_it_keeps_its_address(
    clock: MockClock, engine: FakeEngine, book: FakeNode, meanwhile: str
) -> None:
    async with watching(book, engine) as watcher:
        await started(engine, watcher)
        await engine.happen(C, "die", "exited")
        engine.holding = trio.Event()
        await trio.sleep(GRACE_S + 1)
        assert f"/containers/{C}/json" in engine.asked

        if meanwhile == "started":
            await engine.say(event(C, "start"))
        else:
            await allocate(watcher, C)
        await trio.sleep(AT_ONCE)
        engine.holding.set()
        await trio.sleep(AT_ONCE)

        assert held(book) == {C}


async def test_whoever_asks_while_the_address_is_being_released_gets_a_lease_that_stays(
    clock: MockClock, engine: FakeEngine, book: FakeNode
) -> None:
    class Slow(FakeNode):
        """Takes a while to release a lease, like a slow disk."""

        async def ask(self, verb):  # type: ignore[no-untyped-def]
            if isinstance(verb, Release):
                await trio.sleep(5)
            return await super().ask(verb)

    slow = Slow()
    async with watching(slow, engine) as watcher:
        await started(engine, watcher)
        [before] = slow.leases
        await engine.happen(C, "die", "exited")
        await trio.sleep(GRACE_S + 1)

        answer = await watcher.ask(Allocate(C, None, 1_000))
        await engine.happen(C, "start", "running")
        await trio.sleep(LONG)

    assert isinstance(answer, Leased)
    assert answer.new
    assert [*slow.leases] == [answer.lease.lease] != [before]


async def test_a_stopped_container_with_a_claimed_address_causes_no_search_of_all_processes(
    clock: MockClock, engine: FakeEngine, book: FakeNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It can stay for months, and each such container is checked every minute."""
    monkeypatch.setattr("ringipam.runtimes.leases.addresses_in_containers", search := AsyncMock(return_value={}))
    engine.states[C] = "exited"
    await book.ask(Allocate(C, None, 1_000, "static"))
    async with watching(book, engine):
        await trio.sleep(LONG)

    assert search.await_count == 0
    assert held(book) == {C}


async def test_a_claimed_address_goes_with_the_container_and_not_before(
    clock: MockClock, engine: FakeEngine, book: FakeNode
) -> None:
    class Claims(FakeNode):
        """Gives a claimed lease the class that it has in a node."""

        def _claim(self, verb: ClaimAddress):  # type: ignore[no-untyped-def]
            return super()._allocate(Allocate(verb.id, None, 1_000, "static"))

    book = Claims()
    async with watching(book, engine) as watcher:
        await engine.happen(C, "create", "created")
        await watcher.ask(ClaimAddress(C, parse_address("10.32.0.9"), 12, 1_000))
        await engine.happen(C, "start", "running")
        await engine.happen(C, "die", "exited")
        await trio.sleep(LONG)
        stopped = held(book)
        await engine.happen(C, "destroy")
        await trio.sleep(AT_ONCE)

    assert stopped == {C}
    assert held(book) == set()


async def test_every_lease_of_a_container_is_released_each_by_its_number(
    clock: MockClock, engine: FakeEngine, book: FakeNode
) -> None:
    async with watching(book, engine) as watcher:
        await started(engine, watcher)
        subnet = parse_cidr("10.32.1.0/24")
        book.put(C, parse_address("10.32.1.1"), subnet)
        book.put(C[:12], parse_address("10.32.1.2"), subnet)
        await engine.happen(C, "destroy")
        await trio.sleep(AT_ONCE)

    released = [verb for verb in book.asked if isinstance(verb, Release)]
    assert held(book) == set()
    assert len(released) == 3
    assert all(verb.lease for verb in released)


async def test_hundreds_of_containers_that_end_together_are_all_seen(
    clock: MockClock, engine: FakeEngine, book: FakeNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def inline(function: Callable[..., object], *arguments: object, **_: object) -> object:
        """The clock would jump if one of a thousand threads is slow."""
        await trio.lowlevel.checkpoint()
        return function(*arguments)

    monkeypatch.setattr(trio.to_thread, "run_sync", inline)
    containers = [f"{number:064x}" for number in range(500)]
    async with watching(book, engine) as watcher:
        for container in containers:
            engine.states[container] = "running"
            await allocate(watcher, container)

        await engine.say(b"".join(event(container, "die") + event(container, "destroy") for container in containers))
        engine.states.clear()
        await trio.sleep(AT_ONCE)

        assert held(book) == set()


# ── leases that the watcher leaves alone ─────────────────────────────────────────────────────────


async def test_what_no_engine_has_ever_shown_is_never_released(
    clock: MockClock, engine: FakeEngine, book: FakeNode
) -> None:
    """A lease whose id no engine has ever reported is never released."""
    async with watching(book, engine) as watcher:
        for holder in (C, C[:12], "web", D):
            await allocate(watcher, holder, {"n": holder})
        await engine.happen(C.replace("c0ffee", "facade"), "destroy")
        await trio.sleep(LONG)

    assert held(book) == {C, C[:12], "web", D}


@pytest.mark.parametrize("actions", [("create", "start"), ("died",)], ids=["running", "stopped"])
async def test_events_of_a_container_that_the_engine_does_not_have_release_nothing(
    clock: MockClock, engine: FakeEngine, book: FakeNode, actions: tuple[str, ...]
) -> None:
    """Podman also sends the events of containers with another `--root`, as all have one log."""
    async with watching(book, engine) as watcher:
        for action in actions:
            await engine.say(event(C, action))
            await trio.sleep(AT_ONCE)
            await allocate(watcher, C)
        await trio.sleep(LONG)

    assert held(book) == {C}


async def test_a_container_is_known_by_its_full_and_its_short_id_not_by_its_name(
    clock: MockClock, engine: FakeEngine, book: FakeNode
) -> None:
    async with watching(book, engine) as watcher:
        await started(engine, watcher)
        await allocate(watcher, C[:12], {"n": "short"})
        await allocate(watcher, "n", {"n": "its name in every event and list"})
        await allocate(watcher, C[:13], {"n": "no form of it"})
        await engine.happen(C, "destroy")
        await trio.sleep(LONG)

    assert held(book) == {"n", C[:13]}


async def test_leases_of_another_integration_are_left_to_it(
    clock: MockClock, engine: FakeEngine, book: FakeNode
) -> None:
    async with watching(book, engine) as watcher:
        await engine.happen(C, "start", "running")
        await allocate(watcher, C, {"ringipam.via": "cni"})
        await engine.happen(C, "die", "exited")
        await trio.sleep(LONG)
        await engine.happen(C, "destroy")
        await trio.sleep(LONG)

    assert held(book) == {C}


async def test_another_engine_at_the_same_socket_says_nothing_of_the_containers_of_the_first(
    clock: MockClock, engine: FakeEngine, book: FakeNode
) -> None:
    async with watching(book, engine) as watcher:
        await started(engine, watcher)

        engine.root = "/var/lib/containers/storage"
        engine.states.clear()
        await engine.hang_up()
        await trio.sleep(LONG)

    assert held(book) == {C}


async def test_a_stopped_container_that_another_engine_does_not_know_keeps_its_address(
    clock: MockClock, engine: FakeEngine, book: FakeNode
) -> None:
    async with watching(book, engine) as watcher:
        await started(engine, watcher)
        await engine.happen(C, "die", "exited")
        await trio.sleep(GRACE_S - 1)

        engine.root = "/var/lib/containers/storage"  # while the event stream is still open
        engine.states.clear()
        engine.asked.clear()
        await trio.sleep(2)
        asked = list(engine.asked)
        await trio.sleep(LONG)

    assert f"/containers/{C}/json" in asked
    assert held(book) == {C}


# ── errors of the node ───────────────────────────────────────────────────────────────────────────


async def test_a_release_that_the_disk_refused_is_made_up_for(
    clock: MockClock, engine: FakeEngine, book: FakeNode
) -> None:
    """A release that fails is tried again."""
    async with watching(book, engine) as watcher:
        await started(engine, watcher)

        book.refusal = StoreError("the disk is full")
        await engine.happen(C, "destroy")
        await trio.sleep(LONG)
        refused = (held(book), watcher.notices())
        book.refusal = None
        await trio.sleep(RETRY_S + 1)

    assert refused[0] == {C}
    assert "the disk is full" in refused[1][0]
    assert held(book) == set()


async def test_a_lease_that_somebody_released_first_is_no_trouble(
    clock: MockClock, engine: FakeEngine, book: FakeNode
) -> None:
    class Faster(FakeNode):
        async def ask(self, verb):  # type: ignore[no-untyped-def]
            if isinstance(verb, Release):
                self.leases.pop(verb.lease, None)
                raise NotFoundError("no addresses")
            return await super().ask(verb)

    faster = Faster()
    async with watching(faster, engine) as watcher:
        await started(engine, watcher)
        await engine.happen(C, "destroy")
        await trio.sleep(AT_ONCE)

        assert (held(faster), watcher.notices()) == (set(), [])


async def test_questions_pass_through_unchanged(clock: MockClock, engine: FakeEngine, book: FakeNode) -> None:
    async with watching(book, engine) as watcher:
        book.asked.clear()
        verb = Allocate("c1", None, 1_000)

        assert await watcher.ask(verb) == await book.ask(verb) or book.asked == [verb, verb]
