"""`open_node` under asyncio: the node runs in a thread, and cancellations and errors cross to it and back."""

import asyncio
import threading

import pytest
import trio

from ringipam import Config, Node, NotReadyError, RequestError, StoreError, open_node


@pytest.fixture
def config(tmp_path):
    yield Config("10.32.0.0/30", name="h1", data_dir=tmp_path, listen="127.0.0.1:0", quarantine_s=0)
    for thread in threading.enumerate():
        if thread.name == "ringipam":
            thread.join(30)
            assert not thread.is_alive()


async def until_pending(node):
    async with asyncio.timeout(30):
        while not (await node.status())["pending"]:
            await asyncio.sleep(0.01)


def test_calls_run_concurrently_and_their_leases_outlive_the_node(config):
    async def main():
        async with open_node(config) as node:
            assert isinstance(node, Node)
            assert (node.config, node.listening[:10]) == (config, "127.0.0.1:")
            leases = await asyncio.gather(node.allocate("a"), node.allocate("b"))
            with pytest.raises(RequestError, match="no free address"):
                await node.allocate("c")
        with pytest.raises(NotReadyError):
            await node.allocate("late")
        async with open_node(config) as node:
            assert {*await node.leases()} == {*leases}

    asyncio.run(main())


def test_a_cancellation_has_reached_the_node_when_the_call_ends(tmp_path):
    async def main():
        config = Config(name="h1", data_dir=tmp_path, listen="127.0.0.1:0", init="observer", iprange="10.32.0.0/24")
        async with open_node(config) as node:
            call = asyncio.create_task(node.allocate("a"))
            await until_pending(node)
            call.cancel()
            with pytest.raises(asyncio.CancelledError):
                await call
            assert (await node.status())["pending"] == []

            call = asyncio.create_task(node.allocate("b"))
            await until_pending(node)
        with pytest.raises(NotReadyError):
            await call

    asyncio.run(main())


@pytest.mark.parametrize("is_open", [False, True])
def test_a_cancelled_block_ends_only_when_the_data_directory_is_free(config, is_open):
    async def main():
        opened = asyncio.Event()

        async def hold():
            async with open_node(config):
                opened.set()
                await asyncio.Event().wait()

        task = asyncio.create_task(hold())
        await (opened.wait() if is_open else asyncio.sleep(0))
        for _ in range(3):  # also while it closes
            task.cancel()
            await asyncio.sleep(0)
        with pytest.raises(asyncio.CancelledError):
            await task
        async with open_node(config) as node:
            await node.allocate("a")

    asyncio.run(main())


def test_a_lease_that_was_decided_before_the_cancellation_is_returned_by_the_next_call(config):
    async def main():
        async with open_node(config) as node:
            await node.prime()
            call = asyncio.create_task(node.allocate("a"))
            for _ in range(2):
                await asyncio.sleep(0)
            call.cancel()
            await asyncio.gather(call, return_exceptions=True)
            left = await node.lookup("a")
            assert left in ([], [await node.allocate("a")])

    asyncio.run(main())


def test_a_node_that_fails_says_so_at_once(config, monkeypatch, caplog):
    broken = threading.Event()

    async def fail(*_):
        await trio.to_thread.run_sync(broken.wait, 30)
        raise ZeroDivisionError

    async def main():
        async with open_node(config) as node, asyncio.timeout(30):
            broken.set()
            while "the node has failed" not in caplog.text:
                await asyncio.sleep(0.01)
            with pytest.raises(NotReadyError, match=r"has failed.*ZeroDivisionError"):
                await node.status()

    monkeypatch.setattr("ringipam.node.node.Node._log_slowness", fail)
    with pytest.raises(ZeroDivisionError):
        asyncio.run(main())


def test_errors_of_the_start_and_of_the_block_are_raised_as_they_are(config):
    async def main():
        async with open_node(config):
            with pytest.raises(StoreError):
                async with open_node(config):
                    pass
            raise KeyError("of the program")

    with pytest.raises(KeyError, match="of the program"):
        asyncio.run(main())
