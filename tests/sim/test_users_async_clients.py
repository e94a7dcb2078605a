"""The `AsyncClient` of the hosts of a `Cluster`, under asyncio and trio."""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial

import anyio
import pytest

from ringipam import AsyncClient, DaemonUnreachableError, InUseError, NoSpaceError, RequestError, RingIpamError
from ringipam_sim import Cluster, Violation
from sim.mutants import applied

Run = Callable[[Callable[[], Awaitable[object]]], object]


@pytest.fixture(params=["asyncio", "trio"])
def run(request: pytest.FixtureRequest) -> Run:
    return partial(anyio.run, backend=request.param)


async def some_turns(count: int) -> None:
    for _ in range(count):
        await anyio.sleep(0)


def with_a_dry_host() -> Cluster:
    """host2 has no free address, and has not yet noticed that it is cut off. So an allocation there waits."""
    cluster = Cluster(2, "10.32.0.0/28")
    host = cluster["host2"]
    cluster.split(host)
    for number in range(host.status()["free"]):
        host.allocate(f"old{number}")
    return cluster


def test_calls_in_turn_give_the_same_run_as_blocking_calls(run: Run) -> None:
    blocking, cluster = Cluster(2, "10.32.0.0/27"), Cluster(2, "10.32.0.0/27")
    host, client = blocking["host1"], cluster["host1"].async_client
    expected = [host.connect_guest(host.allocate(f"web{number}"), tap=True) for number in range(20)]

    async def main() -> object:
        async with client as entered:
            return [await entered.connect_guest(await entered.allocate(f"web{n}"), tap=True) for n in range(20)]

    assert isinstance(client, AsyncClient)
    assert run(main) == expected
    assert cluster.now == blocking.now


async def start_many_guests() -> object:
    """They want the same ports, and host1 needs addresses of host2."""
    cluster = Cluster(2, "10.32.0.0/27")
    outcomes: list[object] = []

    async def start(client: AsyncClient, number: int) -> None:
        lease = await client.allocate(f"web{number}")
        try:
            outcomes.append((cluster.now, await client.connect_guest(lease, tap=True, ports={80 + number % 3: 80})))
        except InUseError as error:
            outcomes.append((cluster.now, error.message, await client.release(lease)))

    async with anyio.create_task_group() as tasks:
        for number in range(24):
            tasks.start_soon(start, cluster["host1" if number < 20 else "host2"].async_client, number)
    assert len(outcomes) == 24
    assert len(cluster["host1"].leases(cluster=True)) == 6
    return outcomes


def test_concurrent_calls_give_one_run_however_the_tasks_are_scheduled() -> None:
    expected = asyncio.run(start_many_guests())

    assert [anyio.run(start_many_guests, backend="trio") for _ in range(3)] == [expected] * 3


def test_equal_requests_go_in_the_order_in_which_their_tasks_were_started(run: Run) -> None:
    client = Cluster(1)["host1"].async_client
    answered = []

    async def ask(number: int) -> None:
        await client.status()
        answered.append(number)

    async def main() -> None:
        async with anyio.create_task_group() as tasks:
            for number in range(4):
                tasks.start_soon(ask, number)

    for _ in range(10):
        run(main)

    assert answered == [0, 1, 2, 3] * 10


def test_concurrent_calls_wait_side_by_side() -> None:
    cluster = with_a_dry_host()
    client = cluster["host2"].async_client
    began = cluster.now

    async def main() -> list[object]:
        return await asyncio.gather(*(client.allocate(f"new{n}", timeout=2) for n in range(5)), return_exceptions=True)

    assert [isinstance(outcome, RingIpamError) for outcome in asyncio.run(main())] == [True] * 5
    assert cluster.now - began == pytest.approx(2, abs=0.1)


@pytest.mark.parametrize("is_cancelled", [False, True])
def test_a_call_that_waits_gets_its_lease_after_the_healing_unless_it_is_cancelled(
    run: Run, is_cancelled: bool
) -> None:
    cluster = with_a_dry_host()
    host = cluster["host2"]

    async def main() -> None:
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(host.async_client.allocate, "new")
            await host.async_client.status()  # the allocation is sent with it
            if is_cancelled:
                tasks.cancel_scope.cancel()
            else:
                cluster.heal()
        cluster.heal()
        cluster.advance("10s")

    run(main)

    assert len(host.lookup("new")) == (0 if is_cancelled else 1)


def test_the_other_calls_go_on_when_the_oldest_one_is_cancelled(run: Run) -> None:
    cluster = with_a_dry_host()
    client = cluster["host2"].async_client

    async def allocate_until(scope: anyio.CancelScope) -> None:
        with scope:
            await client.allocate("first")

    async def cancel(scope: anyio.CancelScope) -> None:
        await client.status()
        scope.cancel()

    async def main() -> None:
        scope = anyio.CancelScope()
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(allocate_until, scope)
            await some_turns(3)
            tasks.start_soon(cancel, scope)
            with pytest.raises(NoSpaceError):
                await client.allocate("second")
        assert scope.cancelled_caught

    run(main)


def test_a_crash_ends_the_calls_that_wait(run: Run) -> None:
    host = with_a_dry_host()["host2"]

    async def crash() -> None:
        await host.async_client.status()
        host.crash()

    async def main() -> None:
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(crash)
            with pytest.raises(DaemonUnreachableError):
                await host.async_client.allocate("new")

    run(main)


def test_no_link_outlasts_its_lease_wherever_connect_guest_is_cancelled() -> None:
    host = Cluster(1, "10.32.0.0/23")["host1"]

    async def main() -> None:
        for turns in range(0, 80, 2):
            lease = host.allocate("web")
            call = asyncio.create_task(host.async_client.connect_guest(lease, netns="web", ports={8080: 80}))
            await some_turns(turns)
            host.release(lease)
            await some_turns(turns % 30)
            call.cancel()
            await asyncio.gather(call, return_exceptions=True)
            host.connect_guest(host.allocate("next"), netns="web", ports={8080: 80})
            host.release("next")

    asyncio.run(main())


def test_a_task_follows_the_events_while_the_test_goes_on(run: Run) -> None:
    cluster = Cluster(2)
    client = cluster["host1"].async_client

    async def follow() -> None:
        async for event in client.events(None):
            if event["kind"] == "unreachable":
                return

    async def main() -> None:
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(follow)
            await client.allocate("web")
            cluster.advance("11m")
            cluster["host2"].crash()
            cluster.advance("1m")

    run(main)

    assert cluster["host1"].status()["peers"]["alive"] == 0


def test_a_task_that_follows_the_events_lets_no_time_pass(run: Run) -> None:
    cluster = Cluster(1)
    client = cluster["host1"].async_client

    async def follow() -> None:
        async for _ in client.events():
            pass

    async def main() -> None:
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(follow)
            await client.allocate("first")
            before = cluster.now
            await some_turns(200)
            assert cluster.now == before
            await client.allocate("second")
            tasks.cancel_scope.cancel()

    run(main)


def test_waiting_for_an_event_that_never_comes_ends_with_an_error(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sim.clients.turns.IDLE_S_MAX", 0.01)

    async def main() -> object:
        return [event async for event in Cluster(1)["host1"].async_client.events(interval=60)]

    with pytest.raises(RequestError, match="for simulated time to pass"):
        asyncio.run(main())


def test_a_broken_core_raises_a_violation(run: Run) -> None:
    async def main() -> object:
        client = Cluster(2, "10.32.0.0/27")["host1"].async_client
        return [await client.allocate(f"c{number}") for number in range(25)]

    with applied("donor-keeps-what-it-grants"), pytest.raises(Violation, match="both possess"):
        run(main)


def test_what_needs_a_real_host_is_refused(run: Run) -> None:
    with pytest.raises(RequestError, match="a simulated host has no `metrics`"):
        run(Cluster(1)["host1"].async_client.metrics)
