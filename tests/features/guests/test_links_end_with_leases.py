"""No link outlives its lease, whatever happens to the caller, and a release lists no links."""

import asyncio
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack, contextmanager

import pytest
from daemons import stopped, until
from guest_hosts import RANGES, GuestHost, reaches
from lab import Lab

from ringipam import AsyncClient, Guest, InUseError, NotFoundError
from ringipam.features.guests.wirings import WAIT_S
from ringipam.kernel import guests
from ringipam.kernel.namespaces import inside
from ringipam.model.guests import name_for

pytestmark = [pytest.mark.long, pytest.mark.root, pytest.mark.needs("nft", "ip", "ping"), pytest.mark.feature("routes")]
KILLED_CALLER = """
import os, sys
from ringipam import Client
from ringipam.client import wiring

def connect_and_die(*arguments, connect=wiring.connect):
    print("admitted", flush=True)
    sys.stdin.readline()
    print(connect(*arguments)[0].host_interface, flush=True)
    os.kill(os.getpid(), 9)

wiring.connect = connect_and_die
client = Client(sys.argv[1])
client.connect_guest(client.lookup("vm"), tap=True)
"""


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    with Lab(tmp_path_factory.mktemp("ends"), 1, *RANGES, host_type=GuestHost) as lab:
        lab.hosts[0].launch("--docker-api", "none", "--init", "alone")
        yield lab


@pytest.fixture
def host(lab):
    (host,) = lab.hosts
    yield host
    host.client.reconcile([], older_than=0)
    assert host.links() == []


@contextmanager
def admitted_caller(host):
    """A program waits between its admission and its wiring. After the block it makes its link, and is killed."""
    command = [*host.inside, sys.executable, "-c", KILLED_CALLER, str(host.socket)]
    with subprocess.Popen(command, stdin=-1, stdout=-1, text=True) as caller:
        assert caller.stdout.readline() == "admitted\n"
        yield
        assert caller.communicate("\n", timeout=60)[0].startswith("vethr")
    assert caller.returncode == -9


def test_a_release_waits_for_the_link_of_a_caller_that_is_then_killed(host):
    lease = host.client.allocate("vm")

    with ThreadPoolExecutor(1) as pool, ExitStack() as stack, admitted_caller(host):
        asked_s = time.monotonic()
        releasing = pool.submit(host.client.release, lease)
        is_done = wait([releasing], timeout=0.3).done
        assert not is_done or time.monotonic() - asked_s >= WAIT_S
        stack.enter_context(stopped(host.daemon))  # or its wait can end before the caller has finished the link

    assert releasing.result() == [lease]
    until("the link is gone", lambda: not host.links())


def test_a_link_that_a_stopped_caller_makes_after_the_release_is_removed(host):
    leases = host.client.allocate_all("vm", RANGES)

    with ExitStack() as stack:
        with admitted_caller(host):
            assert host.client.release(leases[1]) == leases[1:]
            stack.enter_context(stopped(host.daemon))  # or it can remove the link before the caller has finished it
        assert host.links()

    until("the link is gone", lambda: not host.links())


def test_a_killed_caller_keeps_the_link_of_a_lease_that_is_held(host):
    lease = host.client.allocate("vm")
    with admitted_caller(host):
        host.client.release(host.client.allocate("other"))
    (name,) = host.links()

    assert host.client.connect_guest(lease, tap=True).host_interface == name


@pytest.mark.parametrize("is_cancelled", [False, True])
def test_calls_that_race_with_a_release_leave_no_link(host, is_cancelled):
    async def race(client, delay_s):
        lease = await client.allocate("vm")
        calls = [asyncio.create_task(client.connect_guest(lease, tap=True)) for _ in range(3)]
        await asyncio.sleep(delay_s)
        releasing = asyncio.create_task(client.release(lease))
        await asyncio.sleep(0.001)
        if is_cancelled:
            for call in calls:
                call.cancel()
        await releasing
        return await asyncio.gather(*calls, return_exceptions=True)

    async def main():
        async with AsyncClient(host.socket) as client:
            return [outcome for step in range(12) for outcome in await race(client, step / 1000)]

    found = inside(host.namespace, lambda: asyncio.run(main()))

    assert set(map(type, found)) <= {Guest, NotFoundError, asyncio.CancelledError}
    until("the links are gone", lambda: not host.links())


def outcomes(*calls):
    with ThreadPoolExecutor(len(calls)) as pool:
        futures = [pool.submit(call) for call in calls]
    return [future.exception() or future.result() for future in futures]


@pytest.mark.parametrize("is_tap", [False, True])
def test_concurrent_calls_for_one_guest_all_get_its_link(host, is_tap):
    for number in range(5):
        leases = host.client.allocate_all(f"web{number}", RANGES)
        place = {"tap": True} if is_tap else {"netns": host.new_namespace()}

        def connect(leases=leases, place=place):
            return host.client.connect_guest(leases, **place).host_interface

        names = outcomes(connect, connect, connect, lambda leases=leases: connect(leases[::-1]))

        assert set(names) == {host.links()[-1]}
        assert len(host.links()) == number + 1


def test_of_concurrent_calls_for_two_guests_one_is_refused(host):
    lease = host.client.allocate("web")
    namespaces = host.new_namespace(), host.new_namespace()

    found = outcomes(*(lambda name=name: host.client.connect_guest(lease, netns=name) for name in namespaces))

    assert sorted(isinstance(outcome, InUseError) for outcome in found) == [False, True]
    assert reaches(host.namespace, lease.address)


@pytest.mark.parametrize("step", ["set_up_host_end", "set_up_guest_end", "add_gateway"])
def test_a_call_whose_link_is_removed_meanwhile_says_so(host, monkeypatch, step):
    lease = host.client.allocate("web")
    go_on = getattr(guests, step)

    def disconnect_first(*arguments, **named):
        host.client.disconnect_guest(lease)
        return go_on(*arguments, **named)

    monkeypatch.setattr(guests, step, disconnect_first)

    with pytest.raises(NotFoundError, match="has gone"):
        host.client.connect_guest(lease, netns=host.new_namespace())


def test_a_restarted_host_removes_links_that_are_unmarked_or_down(host):
    unmarked = host.client.allocate("unmarked")
    name = name_for(unmarked)
    host.sh(f"ip tuntap add {name} mode tap")  # its caller was killed right after this
    host.stop()
    host.launch("--docker-api", "none", "--init", "alone")
    host.client.release(unmarked)
    assert host.links() == []
    leases = host.client.allocate_all("vm", RANGES)
    host.sh(f"ip link set {host.client.connect_guest(leases, tap=True).host_interface} down")
    host.stop()
    host.launch("--docker-api", "none", "--init", "alone")

    host.client.release(leases[1])

    assert host.links() == []


def test_a_release_lists_no_links(tmp_path):
    source = """
        from ringipam.kernel import guests
        from ringipam.model.guests import name_for
        with open_host(replace(config, init="alone")) as host:
            first, second, third, unlinked, disconnected = (host.allocate(name) for name in "abcde")
            machine = host.allocate("machine:vm")
            for leases in first, [first, second], [second, third], disconnected, machine:
                host.connect_guest(leases, tap=True)
            host.disconnect_guest(disconnected)
            subprocess.run(["ip", "link", "set", name_for(first), "down"], check=True)
            listed = []
            guests.own_links = lambda netlink: listed.append(1) or []
            for lease in machine, unlinked, disconnected, third, second, first:
                host.release(lease)
                print(subprocess.check_output(["ip", "-oneline", "link"], text=True).count("vethr"))
            print(len(listed), "lists")
    """
    with Lab(tmp_path, 1, host_type=GuestHost) as lab:
        assert lab.hosts[0].output_of(source) == ["1", "1", "1", "0", "0", "0", "0 lists"]
