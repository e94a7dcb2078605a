"""A ring with hosts of the release before grows past the lower limits, and no host drops a document."""

import pytest
from support.verbs import answer, restart, until, warnings
from support.worlds import with_old_host

from ringipam.api.cluster import Apply, ShowPlan
from ringipam.api.leases import Allocate
from ringipam.api.views import ShowStatus
from ringipam.core import keys
from ringipam.core.documents.forgetting import POOLS_MIN
from ringipam.core.documents.shared import DOCUMENTS_MAX_BEFORE
from ringipam.errors import RequestError
from ringipam.model.address import Cidr, parse_address
from ringipam.model.plan import POOLS_MAX_BEFORE, Plan, Pool
from sim.assembly import World

RANGE = "10.32.0.0/16"
NOTES = {f"drained/{number}": "text" for number in range(DOCUMENTS_MAX_BEFORE + 1)}


def plan_of(count: int) -> Apply:
    start = parse_address("10.32.0.0")
    return Apply(Plan({f"p{number}": Pool(str(Cidr(start + 16 * number, 28))) for number in range(count)}))


def floors(world: World) -> list[int]:
    return [keys.FLOOR.read(host.disk.durable.meta) for host in world.hosts.values()]


def stored(world: World, kind: str) -> set[int]:
    """How many documents of a kind the hosts have on their disks."""
    return {sum(name.startswith(kind) for name in host.disk.durable.documents) for host in world.hosts.values()}


@pytest.mark.long
@pytest.mark.parametrize("writer", ["h1", "h3"], ids=["by today's code", "by the release before"])
def test_a_mixed_ring_without_a_floor_grows_past_both_limits(writer: str) -> None:
    world = with_old_host(RANGE)
    shared = world.hosts["h1"].peer.shared
    answer(world, writer, plan_of(POOLS_MIN - 1))
    world.run_for(20_000)
    assert floors(world) == [0, 0, 0]
    with pytest.raises(RequestError, match="limit of 5,000"):
        shared.change(NOTES)

    answer(world, writer, plan_of(POOLS_MAX_BEFORE + 1))
    until(world, lambda: stored(world, "pool/") == {POOLS_MAX_BEFORE + 1}, 10_000, 500)
    shared.change(NOTES)

    until(world, lambda: stored(world, "drained/") == {len(NOTES)}, 60_000, 500)
    assert all(floors(world))
    for host in world.hosts:
        assert len(answer(world, host, ShowPlan())["plan"]["pool"]) == POOLS_MAX_BEFORE + 1


@pytest.mark.long
def test_a_ring_with_a_floor_is_upgraded_host_by_host() -> None:
    world = with_old_host(RANGE)

    def install(host: str, *, is_today: bool) -> None:
        world.hosts[host].core = None if is_today else world.released
        restart(world, host, run_ms=10_000)

    install("h1", is_today=False)
    install("h2", is_today=False)
    answer(world, "h2", plan_of(POOLS_MIN))
    until(world, lambda: all(floors(world)), 20_000)

    for upgraded in world.hosts:
        install(upgraded, is_today=True)

        for host in world.hosts:
            assert answer(world, host, ShowStatus())["peers"]["alive"] == 2
            assert not warnings(world, host, "refus")
            answer(world, host, Allocate(f"{host}-after-{upgraded}", None, 5_000, pool="p0"))
