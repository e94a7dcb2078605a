"""Runs a script of requests, cuts and restarts in the simulator and in the real runtime, to compare the results.

Not only the answers are compared but also all durable state after each step. The results do not depend on chance:
messages have no delay, every step waits until the system is quiet, and there are only two hosts. They keep no copies of
each other's leases, as these are sent when a timer fires.
"""

import re
from dataclasses import dataclass, replace
from pathlib import Path
from unittest.mock import patch

import trio
from world import PORT, World, simulated

from ringipam import features
from ringipam.api.cluster import Prime
from ringipam.api.leases import Allocate, ClaimAddress, Leased, LeaseList, Leases, Release
from ringipam.api.request import Answer, Verb
from ringipam.core.durable import Stored
from ringipam.core.rng import Rng
from ringipam.errors import RingIpamError
from ringipam.model.address import Cidr, address_text, parse_cidr
from ringipam.model.hostport import format_endpoint
from ringipam.node.identity import OLDER_RING_MS
from sim.assembly import World as SimulatedWorld

QUARANTINE_S = 5
STEP_MS = 4_137
"""Not a multiple of the protocol's periods, so that no state is compared just as it changes."""
NOTICED_MS = (1, 1)
"""When a cut or crash is noticed. That must not be random, as the host then waits for 2 s (S12)."""
TIMEOUT_MS = 2_500
NOT_COMPARED = ("boot id", "peer", "commit", "doubted at", "issued after")
"""Metadata that is not compared. The runtime stores `peer`, and the simulator passes it to its peers. The number of
commits differs because unlinked hosts retry at random times. `doubted at` is such a number. Numbers of leases are
random. All hosts of the runtime have this machine's boot id."""


@dataclass(frozen=True)
class Ask:
    host: str
    verb: Verb


@dataclass(frozen=True)
class Crash:
    """The host is killed, and restarted a second later."""

    host: str


@dataclass(frozen=True)
class Cut:
    """The link between the two hosts is cut until the next `Mend`."""


@dataclass(frozen=True)
class Mend:
    pass


Step = Ask | Crash | Cut | Mend


@dataclass(frozen=True)
class Script:
    address_range: str
    init: str
    hosts: tuple[str, ...]
    steps: tuple[Step, ...]


@dataclass(frozen=True)
class Outcome:
    """The results of a script, without random values: peer and cluster ids, lease numbers, and the number of
    retries."""

    answers: list[object]
    disks: list[dict[str, dict[str, str]]]
    """The state of every host after each step."""


def draw(seed: int) -> Script:
    """Draw a script for two hosts, so that there is only one donor and one path."""
    rng = Rng(seed)
    address_range = parse_cidr(rng.pick(("10.0.0.0/28", "10.0.0.0/27", "10.0.0.0/24", "fd00::/120")))
    hosts = ("h1", "h2")
    steps: list[Step] = []
    apart = False
    for number in range(rng.between(8, 16)):
        drawn = rng.below(1000)
        host = rng.pick(hosts)
        if drawn < 60:
            steps.append(Crash(host))
        elif drawn < 140:
            apart = not apart
            steps.append(Cut() if apart else Mend())
        else:
            steps.append(Ask(host, _verb(rng, number, address_range)))
    init = rng.pick(("consensus=2", f"seed={','.join(hosts)}"))
    if init.startswith("seed"):
        steps.insert(0, Ask("h1", Prime(TIMEOUT_MS)))  # so that these scripts begin with a ring
    return Script(str(address_range), init, hosts, (*steps, *((Mend(),) if apart else ())))


def _verb(rng: Rng, number: int, address_range: Cidr) -> Verb:
    drawn = rng.below(1000)
    known = f"c{rng.below(number + 1)}"
    if drawn < 550:
        start = address_range.start + 8 * rng.below(2)
        subnet = None if rng.chance(500) else parse_cidr(f"{address_text(start)}/{address_range.bits - 3}")
        return Allocate(f"c{number}", subnet, TIMEOUT_MS)
    if drawn < 750:
        return Release(known)
    if drawn < 900:
        address = address_range.start + rng.below(16)
        return ClaimAddress(f"c{number}", address, address_range.prefix_len, TIMEOUT_MS)
    return Leases(known)


# ── simulator ─────────────────────────────────────────────────────────────────────────────────────


@patch("sim.world.network.CUT_NOTICED_MS", NOTICED_MS)
def in_the_simulator(script: Script) -> Outcome:
    world = SimulatedWorld(
        hosts=script.hosts,
        address_range=script.address_range,
        init=script.init,
        quarantine_ms=1000 * QUARANTINE_S,
        older_ring_ms=OLDER_RING_MS,
        copies=0,
        checked=False,  # the checkers would not expect a script's cuts
        start=False,
    )
    for host in world.hosts.values():
        host.settings = replace(host.settings, always_waits=True)  # as real nodes
        host.start()
    world.network.weather.delay_ms = (0, 0)
    for host in world.hosts.values():
        host.disk.delay_ms = (0, 0)
    names = {f"{name}:{PORT}": name for name in script.hosts}
    names |= {host.settings.peer: name for name, host in world.hosts.items()}
    world.run_for(OLDER_RING_MS + STEP_MS)
    requests, disks = [], []
    for step in script.steps:
        match step:
            case Ask(name, verb):
                requests.append(world.ask(name, verb))
            case Crash(name):
                world.crash(name)
                world.run_for(1_000)
                world.restart(name)
                world.run_for(OLDER_RING_MS)
            case Cut():
                world.cut(*script.hosts)
            case Mend():
                world.mend(*script.hosts)
        world.run_for(STEP_MS)
        disks.append({name: state(host.disk.durable, names) for name, host in world.hosts.items()})
    return Outcome([comparable(request.answer) for request in requests], disks)


# ── real runtime ──────────────────────────────────────────────────────────────────────────────────


@patch("memory_sockets.CUT_NOTICED_MS", NOTICED_MS)
def in_the_shell(script: Script, seed: int) -> Outcome:
    async def main(nursery: trio.Nursery, directory: Path) -> Outcome:
        world = World(Rng(seed), len(script.hosts), script.address_range, directory, nursery)
        world.features = features.rules()  # as in the simulator
        world.network.delay_us = (0, 0)
        endpoints = {name: format_endpoint(host.address, PORT) for name, host in world.hosts.items()}
        for name, host in world.hosts.items():
            others = tuple(endpoint for other, endpoint in endpoints.items() if other != name)
            host.config = replace(host.config, init=script.init, peers=others, quarantine_s=QUARANTINE_S, copies=0)
            world.start(name)
        return await _play(script, world)

    return simulated(seed, main)


async def _play(script: Script, world: World) -> Outcome:
    one, other = (world.hosts[name].address for name in script.hosts)
    await trio.sleep((OLDER_RING_MS + STEP_MS) / 1000)
    names = {format_endpoint(host.address, PORT): name for name, host in world.hosts.items()}
    names |= {host.disk.durable.meta["peer"]: name for name, host in world.hosts.items()}
    requests, disks = [], []
    for step in script.steps:
        match step:
            case Ask(name, verb):
                requests.append(world.ask(name, verb))
            case Crash(name):
                world.kill(name)
                await trio.sleep(1)
                world.start(name)
                await trio.sleep(OLDER_RING_MS / 1000)
            case Cut():
                world.network.cut(one, other, world.nursery)
                world.network.cut(other, one, world.nursery)
            case Mend():
                world.network.mend(one, other)
                world.network.mend(other, one)
        await trio.sleep(STEP_MS / 1000)
        disks.append({name: state(host.disk.durable, names) for name, host in world.hosts.items()})
    course = Outcome([comparable(request.answer) for request in requests], disks)
    for name in script.hosts:
        await world.end(name)
    await trio.sleep(STEP_MS / 1000)
    return course


# ── comparison ────────────────────────────────────────────────────────────────────────────────────


def comparable(answer: Answer) -> object:
    match answer:
        case Leased(lease, new):
            return "leased", lease.id, str(lease.interface), new
        case LeaseList(leases):
            return "leases", sorted((lease.id, str(lease.interface)) for lease in leases)
        case RingIpamError():
            return type(answer).__name__
        case _:
            return answer


def state(stored: Stored, names: dict[str, str]) -> dict[str, str]:
    """Every table as text, with the names of hosts instead of their ids."""
    tables = {
        "meta": sorted((key, value) for key, value in stored.meta.items() if key not in NOT_COMPARED),
        "ranges": sorted(stored.ranges.items()),
        "tokens": sorted(stored.tokens.items()),
        "leases": sorted((lease.id, lease.interface, str(lease.since)) for lease in stored.leases.values()),
        "quarantine": sorted(stored.quarantine.items()),
        "members": sorted(stored.members.items()),
        "acceptor": stored.acceptor,
        "answered": sorted(stored.answered.items()),
        "conflicts": sorted(stored.conflicts),
        "pledges": sorted(stored.pledges.items()),
        "rounds": sorted(stored.rounds.items()),
        "suspended": sorted(stored.suspended.items()),
    }
    known = {**names, stored.meta.get("cluster", "no cluster"): "CLUSTER"}
    return {table: _renamed(repr(rows), known) for table, rows in tables.items()}


def _renamed(text: str, names: dict[str, str]) -> str:
    for known, name in names.items():
        text = text.replace(known, name)
    return re.sub(r"round=\d+", "round=ANY", text)  # unlinked hosts retry at random times
