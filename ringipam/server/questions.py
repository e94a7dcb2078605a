"""Requests to a node that Weave's API and the integrations share. Nothing is cached, as ranges can be added."""

from collections.abc import Mapping
from typing import Any

import trio

from ringipam.api.cluster import Prime, ShowPlan
from ringipam.api.defaults import Preferred, ShowPreferred
from ringipam.api.host import CurrentPools, FindPool, UnverifiedError
from ringipam.api.leases import LeaseList, Leases, Release
from ringipam.api.request import Json, as_json
from ringipam.api.views import ShowStatus
from ringipam.errors import NotFoundError, NotReadyError
from ringipam.model.address import Cidr, parse_cidr
from ringipam.model.lease import Lease
from ringipam.model.networks import Networks
from ringipam.model.plan import Plan, Pool
from ringipam.server.routes import Asker

AGAIN_S = 0.2


async def leases_of(asker: Asker, holder: str | None = None) -> tuple[Lease, ...]:
    """Return the leases of `holder` on this host, or all of them."""
    answer = await asker.ask(Leases(holder, own=True))
    assert isinstance(answer, LeaseList)
    return answer.leases


async def recovered_leases(asker: Asker, timeout_ms: int) -> tuple[Lease, ...]:
    """Return all leases of this host, once it has asked for those that it may have lost. Raises NotReadyError."""
    with trio.move_on_after(timeout_ms / 1000):
        while True:
            answer = await asker.ask(Leases(own=True))
            assert isinstance(answer, LeaseList)
            if not answer.recovering:
                return answer.leases
            await trio.sleep(AGAIN_S)
    raise NotReadyError("this host may have had leases that it does not know yet: see `ringipam status`")


async def release(asker: Asker, holder: str, number: str) -> bool:
    """Release exactly the lease with this number (safety.md S22). Returns False if it was released already."""
    try:
        await asker.ask(Release(holder, lease=number))
    except NotFoundError:
        return False
    return True


async def planned_pools(asker: Asker, timeout_ms: int) -> Mapping[str, Pool]:
    """Return the pools by name, once this host has caught up with the plan after its start. Raises NotReadyError."""
    due_s = trio.current_time() + timeout_ms / 1000
    while True:
        try:
            answer = await asker.ask(CurrentPools())
        except UnverifiedError:
            if trio.current_time() >= due_s:
                raise
            await trio.sleep(AGAIN_S)
        else:
            assert isinstance(answer, Plan)
            return answer.pool


async def planned_pool(asker: Asker, name: str, timeout_ms: int = 0) -> Pool:
    """Return a pool of the address plan. Raises NotFoundError, or NotReadyError while the plan is not known.

    With a timeout, it waits like `planned_pools`.
    """
    if timeout_ms and (pool := (await planned_pools(asker, timeout_ms)).get(name)):
        return pool
    answer = await asker.ask(FindPool(name))
    assert isinstance(answer, Pool)
    return answer


async def planned_networks(asker: Asker) -> Networks:
    return Networks.in_plan(as_json(await asker.ask(ShowPlan()))["plan"])


async def status_of(asker: Asker) -> Json:
    """Return the status of a node, as in `ringipam status --json`."""
    status: Json = as_json(await asker.ask(ShowStatus()))
    return status


async def ranges(asker: Asker) -> tuple[Cidr, ...]:
    """Return the cluster's ranges; () on a host that does not know them yet."""
    return (await preferred_now(asker)).all_ranges


def subnets_in(status: Mapping[str, Any]) -> tuple[Cidr, ...]:
    """Return the default subnets from the status of a node."""
    return tuple(map(parse_cidr, status["subnet"].split()))


async def default_subnets(asker: Asker) -> tuple[Cidr, ...]:
    """Return the default subnets of a node. Raises NotReadyError if it does not know them yet."""
    return known_subnets(await preferred_now(asker))


def known_subnets(found: Preferred) -> tuple[Cidr, ...]:
    """Return the default subnets. Raises NotReadyError if there are none."""
    if not found.subnets:
        raise NotReadyError("this host has not joined a ring yet, and knows no ranges")
    return found.subnets


async def preferred_now(asker: Asker) -> Preferred:
    """Return the default subnets and ranges as the host knows them now. That costs far less than the status."""
    answer = await asker.ask(ShowPreferred())
    assert isinstance(answer, Preferred)
    return answer


async def preferred(asker: Asker, timeout_ms: int) -> Preferred:
    """Return the default subnets and ranges, once this host has had time to learn the plan. Raises NotReadyError."""
    pause_s = 0.0
    while True:
        answer = await preferred_now(asker)
        if answer.is_settled:
            return answer
        await asker.ask(Prime(timeout_ms))
        await trio.sleep(pause_s)
        pause_s = AGAIN_S
