"""Builds an established system: every host starts with the same ring and member list on its disk."""

from collections.abc import Callable, Sequence

from ringipam.core.durable import Membered, Stored
from ringipam.core.ring.shares import split
from ringipam.core.settings import Settings
from ringipam.core.wire.claims import NOBODY
from ringipam.core.wire.members import Standing
from ringipam.model.address import ALL_ADDRESSES
from sim.assembly import World
from sim.checkers import Checker
from sim.checkers.standard import all_checkers
from sim.world.trace import Trace

CLUSTER = "0123456789abcdef"
SEEDS = 3
"""The number of peers on each host's command line. It learns of the others."""


def standing(
    seed: int,
    hosts: int,
    address_range: str,
    *,
    checkers: Callable[[World], Sequence[Checker]] = all_checkers,
    trace: Trace | None = None,
    codec: bool = False,
    tuned: Callable[[Settings], Settings] = lambda settings: settings,
) -> World:
    """A started world whose hosts own equal shares.

    `tuned` changes the settings of a host before it starts.
    """
    names = [f"h{number}" for number in range(1, hosts + 1)]
    seeds = names[:SEEDS]
    world = World(
        seed,
        names,
        address_range,
        "observer",
        dial=lambda name: [peer for peer in seeds if peer != name],
        checked=False,
        trace=trace,
        codec=codec,
        start=False,
    )
    for checker in checkers(world):
        world.watch(checker)
    owners = [host.settings.peer for host in world.hosts.values()]
    extent = world.address_range.range
    tokens = {ALL_ADDRESSES.start: NOBODY, extent.end: NOBODY}
    tokens |= {share.start: share.claim for share in split(extent, owners)}
    members = {host.settings.peer: Membered(host.settings.address, Standing.MEMBER) for host in world.hosts.values()}
    for host in world.hosts.values():
        host.settings = tuned(host.settings)
        host.disk.durable = Stored(
            meta={"cluster": CLUSTER},
            ranges={extent.start: world.address_range.prefix_len},
            tokens=dict(tokens),
            members=dict(members),
        )
        host.start()
    return world
