"""Three hosts are upgraded one by one from the latest release, and put back, while clients use them all the time."""

import json
import sys
import threading
import time
from collections import deque
from collections.abc import Iterator
from http.client import HTTPException
from pathlib import Path

import pytest
from release import LATEST, Release
from write_data import MANY_POOLS, has_floor, many_pools, schema

sys.path.insert(0, str(Path(__file__).parent.parent / "hosts"))

from clients import Clients
from daemons import until
from lab import RINGIPAM, Host, Lab, leases_of, run

from ringipam.core.wire.limits import PROTOCOL_MAX, PROTOCOL_MIN
from ringipam.node.store.schema import AFTER_PROMISE

pytestmark = [pytest.mark.long, pytest.mark.root]

WEB = "192.168.77.100"
PLAN = f"""
[pool.pods]
cidr = "10.32.0.0/25"

[group.web]
addresses = ["{WEB}/24"]
"""
HELD = 25
"""How many leases each client keeps. Most addresses are in use, so hosts also ask each other for space."""
RETRY_S = 30
SILENCE_MAX_S = 15
"""A group is down for 3 to 6 s if its host restarts slowly. The machine may be busy with other tests."""


class Upgradable(Host):
    """A host that can run several releases."""

    program: tuple[str, ...] = RINGIPAM

    def command(self, *options: str) -> list[str]:
        inside = len(self.inside)
        command = super().command(*options)
        return [*command[:inside], *self.program, *command[inside + len(RINGIPAM) :]]

    def spawn(self, *options: str) -> None:
        self.is_forked = False
        super().spawn(*options)

    def cli(self, *arguments: str, check: bool = True) -> str:
        return run(*self.program, *arguments, "--socket", str(self.socket), check=check).strip()

    def restart(self, program: tuple[str, ...]) -> None:
        assert self.stop() == 0, self.log
        self.program = program
        self.launch(*self.lab.peers_of(self))


class Load:
    """A client for each host that allocates and releases within the `with` block. It repeats what fails."""

    def __init__(self, hosts: list[Upgradable]) -> None:
        self.done = dict.fromkeys([host.name for host in hosts], 0)
        self.held: dict[str, str] = {}
        """Address → the id that surely has it."""
        self._lock = threading.Lock()
        self._is_over = False
        self._problems: list[str] = []
        self._threads = [threading.Thread(target=self._run, args=[host]) for host in hosts]

    def __enter__(self) -> Load:
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._is_over = True
        for thread in self._threads:
            thread.join()

    def check(self) -> None:
        assert not self._problems

    def _run(self, host: Upgradable) -> None:
        try:
            self._use(host)
        except Exception as error:
            self._problems.append(f"{host.name}: {error!r}")

    def _use(self, host: Upgradable) -> None:
        mine: deque[tuple[str, str]] = deque()
        while not self._is_over:
            holder = f"{host.name}-{self.done[host.name]}"
            lease = self._insist(host, "POST", "/v1/leases", {"id": holder, "pool": "pods", "timeout_s": 5})
            address = str(json.loads(lease)["address"])
            with self._lock:
                assert address not in self.held, f"{address} is held by {self.held[address]} and {holder}"
                self.held[address] = holder
            mine.append((holder, address))
            if len(mine) > HELD:
                holder, address = mine.popleft()
                with self._lock:
                    del self.held[address]
                self._insist(host, "DELETE", f"/v1/leases/{holder}", {})
            self.done[host.name] += 1
            time.sleep(0.05)

    def _insist(self, host: Upgradable, method: str, path: str, body: dict[str, object]) -> str:
        """Repeat a request until it succeeds. A lease that is gone was released by a request without an answer."""
        end, said = time.monotonic() + RETRY_S, ""
        while time.monotonic() < end:
            try:
                status, said = host.http(method, path, json.dumps(body))
            except (OSError, HTTPException) as error:
                status, said = 0, repr(error)
            if status in (200, 201) or (method, status) == ("DELETE", 404):
                return said
            time.sleep(0.05)
        raise AssertionError(f"{method} {path} failed for {RETRY_S} s: {said}")


def holder_of_group(host: Host) -> str:
    (group,) = host.view("groups")["groups"]
    return str(group["host"])


def protocols(host: Host) -> set[int]:
    return {peer["protocol"] for peer in host.view("peers")["peers"]}


def interface(lease: dict[str, object]) -> str:
    return f"{lease['address']}/{lease['prefix_len']}"


@pytest.fixture
def lab(tmp_path: Path) -> Iterator[Lab]:
    with Lab(tmp_path, 3, "10.32.0.0/24", host_type=Upgradable) as lab:
        yield lab


def raise_the_floor(hosts: list[Upgradable], plan: Path) -> None:
    plan.write_text(many_pools(MANY_POOLS))
    hosts[0].cli("range", "add", "10.64.0.0/16", "--yes")
    hosts[0].cli("apply", str(plan), "--merge", "--yes")
    until("all hosts have the floor", lambda: all(has_floor(host.data) for host in hosts), 60)


@pytest.mark.feature("virtual")
@pytest.mark.parametrize("has_promised", [False, True], ids=["without a floor", "with a floor"])
def test_hosts_are_upgraded_and_put_back_under_load(lab: Lab, tmp_path: Path, has_promised: bool) -> None:
    old = Release(LATEST, tmp_path).program
    hosts: list[Upgradable] = lab.hosts  # type: ignore[assignment]
    for host in hosts:
        host.program = old
    lab.launch_all()
    first = hosts[0]
    first.cli("prime")
    (tmp_path / "plan").write_text(PLAN)
    first.cli("apply", str(tmp_path / "plan"), "--yes")
    if has_promised:
        raise_the_floor(hosts, tmp_path / "pools")
    lasting = {
        "user:bob": first.cli("allocate", "--user", "bob"),
        "machine:m1": first.cli("allocate", "--machine", "m1"),
    }
    plan = first.json("export")

    with Clients(lab, WEB) as clients, Load(hosts) as load:

        def serves(stage: str) -> None:
            until(f"{stage}: all are linked", lambda: all(host.alive() == 2 for host in hosts))
            until(f"{stage}: the group is up", lambda: clients.host_of(WEB) == holder_of_group(first) != "")
            before = dict(load.done)
            until(f"{stage}: all hosts allocate", lambda: all(load.done[name] > before[name] for name in before))
            load.check()
            assert clients.twice_s(WEB) == 0, stage
            assert clients.silence_s(WEB) < SILENCE_MAX_S, stage

        def step(host: Upgradable, program: tuple[str, ...], stage: str) -> None:
            host.restart(program)
            serves(stage)
            lasting[f"user:{stage}"] = host.cli("allocate", "--user", stage)
            found = host.view("leases?cluster=true")["leases"]
            assert {lease["id"]: interface(lease) for lease in found}.items() >= lasting.items(), stage

        serves("before")
        assert protocols(first) == {PROTOCOL_MIN}
        before = schema(first.data)
        assert (before == AFTER_PROMISE) is has_promised
        for host in hosts:
            step(host, RINGIPAM, f"{host.name}-upgraded")
        assert protocols(first) == {PROTOCOL_MAX}
        if schema(first.data) == before:
            for host in hosts:
                step(host, old, f"{host.name}-back")

    load.check()
    assert [host.json("export") for host in hosts] == [plan] * len(hosts)
    assert [has_floor(host.data) for host in hosts] == [has_promised] * len(hosts)
    found = {lease["address"]: lease["id"] for host in hosts for lease in leases_of(host)}
    assert found.items() >= load.held.items()
    assert len(found) == len(load.held) + len(lasting)
    assert [line for host in hosts for line in host.log.splitlines() if "malformed" in line or "ERROR" in line] == []
