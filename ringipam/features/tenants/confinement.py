"""What a tenant may ask, and what it is told.

Everything is refused that is not listed here: routes in `ROUTES`, and requests in `TenantAsker.ask`. Both checks are
needed, as some routes never ask the node, and others send several requests.

A request is checked by the plan alone before the node sees it. So a refusal says nothing about other tenants' leases.
Each id gets the tenant's prefix. Answers lose what lies outside the pools, and errors lose their text, which can name
any holder or host. The audit log keeps that text for the operator.
"""

from collections.abc import Mapping
from contextlib import suppress
from fnmatch import fnmatchcase
from typing import cast

from msgspec.structs import replace

from ringipam.api.guest import DescribeGuest
from ringipam.api.leases import (
    AllLeased,
    Allocate,
    AllocateAll,
    AllocateBlock,
    ClaimAddress,
    Copied,
    FindFamilies,
    Leased,
    LeaseList,
    Leases,
    Release,
)
from ringipam.api.request import Answer, Request, Verb
from ringipam.api.views import ShowUsage, UsageReport
from ringipam.core.holders.book import no_such_lease
from ringipam.errors import ForbiddenError, NotFoundError, OutOfRangeError, RequestError, RingIpamError
from ringipam.model.address import Cidr, Range, address_text, enclosing
from ringipam.model.lease import ANONYMOUS, ID_LENGTH_MAX, STATIC, Lease, LeaseFilter, lasting_class
from ringipam.model.plan import Pool
from ringipam.server.routes import Asker, Route

ROUTES = frozenset(
    {
        ("POST", "/v1/leases"),
        ("POST", "/v1/leases/all"),
        ("PUT", "/v1/leases/{id}/{address}/{len}"),
        ("DELETE", "/v1/leases/{id}"),
        ("DELETE", "/v1/leases/{id}/{address}"),
        ("GET", "/v1/leases"),
        ("GET", "/v1/guest"),
        ("GET", "/v1/usage"),
    }
)
NOT_LISTED = "a tenant's token can only allocate, claim, release, look up, list and see the usage of its pools"
USER = "user:"
SOME_HOST = "another host"
"""Stands for the names of hosts whose leases are missing from a list, or old."""
ERROR_TEXTS = {
    "in_use": "the address is in use: choose another one",
    "no_space": "the pool is full or draining, or its free addresses are out of reach: see `ringipam usage`",
    "not_found": "there is no such lease, or no single host of that name",
    "out_of_range": "this host does not issue that address or subnet: try another pool, or ask the operator",
    "timeout": "there was no answer in time, and no lease was made: try again",
    "not_ready": "this host cannot answer now: try again",
    "fenced": "this host issues nothing: ask another host",
    "disk": "this host cannot store anything now: ask another host",
}
"""What a tenant is told of an error of the node, by its code."""
REFUSED = "this host has refused the request: ask the operator, whose audit log has the reason for a refused change"


class Confinement:
    """A tenant with the pools that it has now. Each method raises an error for what lies outside."""

    def __init__(self, name: str, pools: Mapping[str, Pool]) -> None:
        self.name = name
        self.pools = pools
        self._prefix = f"{name}/"
        self._spans = [pool.subnet.range for pool in pools.values()]

    def confine(self, route: Route, asker: Asker) -> Asker:
        if (route.method, route.path) not in ROUTES:
            raise ForbiddenError(NOT_LISTED)
        if not self.pools:
            raise ForbiddenError(f"the tenant {self.name} has no pools: ask the operator")
        return TenantAsker(self, asker)

    def holder(self, given: str) -> str:
        """Return an id with the prefix. An id from an answer has it already."""
        kind = lasting_class(given)
        if kind not in ("", "user"):
            raise ForbiddenError(f"a tenant has no {kind}s: use a plain id, or user:NAME")
        if given == ANONYMOUS:  # with the prefix, all its holders would get the same address
            raise ForbiddenError(f"a tenant cannot use the id {ANONYMOUS}: give each holder its own id")
        start = USER if kind else ""
        holder = start + self._prefix + given.removeprefix(start).removeprefix(self._prefix)
        if len(holder) > ID_LENGTH_MAX:
            raise RequestError(f"an id has at most {ID_LENGTH_MAX} characters, including the prefix {self._prefix}")
        return holder

    def matches(self, lease: Lease, pattern: str) -> bool:
        """Whether an id matches a pattern, with its prefix or without."""
        start = USER if lease.id.startswith(USER) else ""
        short = start + lease.id.removeprefix(start).removeprefix(self._prefix)
        return fnmatchcase(lease.id, pattern) or fnmatchcase(short, pattern)

    def has(self, span: Range) -> bool:
        return any(pool.covers(span) for pool in self._spans)

    def hull(self) -> Range:
        """The addresses from the lowest pool to the highest."""
        return Range(min(span.start for span in self._spans), max(span.end for span in self._spans))

    def check_address(self, address: int) -> None:
        if not self.has(Range(address, address + 1)):
            raise ForbiddenError(f"{address_text(address)} lies outside your pools: see `ringipam usage`")

    def check_subnet(self, subnet: Cidr) -> None:
        if not self.has(subnet.range):
            raise ForbiddenError(f"{subnet} does not lie inside one of your pools: see `ringipam usage`")

    def check_pool(self, name: str) -> None:
        if name not in self.pools:
            raise ForbiddenError(f"{name[:80]!r} is not one of your pools: they are {', '.join(self.pools)}")

    def pools_for(self, subnet: Cidr | None, name: str) -> list[str]:
        """Return the pools for an allocation to name, in order; [""] if it names a subnet.

        A request that names nothing may use all managed pools of the first pool's family.
        """
        if subnet is not None:
            self.check_subnet(subnet)
            return [""]
        first = name or next(iter(self.pools))
        self.check_pool(first)
        family = self.pools[first].subnet.family
        if name:
            wanted = [name]
        else:
            wanted = [pool_name for pool_name, pool in self.pools.items() if pool.subnet.family == family]
        if managed := [pool_name for pool_name in wanted if self.pools[pool_name].managed]:
            return managed
        raise OutOfRangeError(f"the pool {first} is not managed: claim an address of it by hand (`ringipam claim`)")


class TenantAsker:
    """Stands in front of the node for one request of a tenant."""

    def __init__(self, tenant: Confinement, asker: Asker) -> None:
        self._tenant = tenant
        self._asker = asker

    async def ask(self, verb: Verb) -> Answer:
        match verb:
            case Allocate():
                return _without_hosts(await self._ask(self._allocation(verb)))
            case AllocateBlock():
                return _without_hosts(await self._ask(self._block(verb)))
            case ClaimAddress():
                return _without_hosts(await self._ask(self._claim(verb)))
            case AllocateAll():
                return await self._allocate_all(verb)
            case FindFamilies():
                self._tenant.check_pool(verb.pool)
                return await self._ask(verb)
            case Release():
                return await self._release(verb)
            case Leases():
                return await self._list(verb)
            case DescribeGuest():
                self._tenant.check_address(verb.lease.at)
                return await self._ask(verb)
            case ShowUsage():
                areas = (await self._ask(ShowUsage())).usage
                return UsageReport([replace(area, hosts=[]) for area in areas if area.pool in self._tenant.pools])
            case _:
                raise ForbiddenError(NOT_LISTED)

    async def _ask[A](self, verb: Request[A]) -> A:
        try:
            return cast("A", await self._asker.ask(verb))
        except RingIpamError as error:
            raise type(error)(ERROR_TEXTS.get(error.code, REFUSED)) from error

    def _allocation(self, verb: Verb) -> Allocate:
        # A field that requests get later is refused until it is listed here.
        if not isinstance(verb, Allocate) or verb != Allocate(
            verb.id, verb.subnet, verb.timeout_ms, verb.class_, verb.labels, pool=verb.pool
        ):
            raise ForbiddenError(NOT_LISTED)
        holder = self._tenant.holder(verb.id)
        pools = self._tenant.pools_for(verb.subnet, verb.pool)
        labels = _checked(verb.labels)
        return Allocate(
            holder, verb.subnet, verb.timeout_ms, STATIC, labels, pool=pools[0], next_pools=tuple(pools[1:])
        )

    def _block(self, verb: AllocateBlock) -> AllocateBlock:
        holder = self._tenant.holder(verb.id)
        pools = self._tenant.pools_for(verb.subnet, verb.pool)
        subnets = {name: verb.subnet or self._tenant.pools[name].subnet for name in pools}
        pools = [name for name, subnet in subnets.items() if subnet.prefix_len <= verb.prefix_len <= subnet.bits - 2]
        if not pools:
            where = " or ".join(map(str, subnets.values()))
            raise OutOfRangeError(f"there are no blocks of /{verb.prefix_len} in {where}")
        labels = _checked(verb.labels)
        return AllocateBlock(
            holder, verb.prefix_len, verb.subnet, verb.timeout_ms, labels, pools[0], next_pools=tuple(pools[1:])
        )

    def _claim(self, verb: ClaimAddress) -> ClaimAddress:
        if verb != ClaimAddress(verb.id, verb.address, verb.prefix_len, verb.timeout_ms, labels=verb.labels):
            raise ForbiddenError(NOT_LISTED)
        self._tenant.check_address(verb.address)
        self._tenant.check_subnet(enclosing(verb.address, verb.prefix_len))
        return replace(verb, id=self._tenant.holder(verb.id), labels=_checked(verb.labels))

    async def _allocate_all(self, verb: AllocateAll) -> AllLeased:
        requests = tuple(map(self._allocation, verb.requests))
        if any(lasting_class(request.id) for request in requests):
            raise RequestError("a user gets one address per request: send one request per subnet")
        return await self._ask(AllocateAll(requests, verb.timeout_ms))

    async def _release(self, verb: Release) -> LeaseList:
        """Release leases by their numbers, as the id alone would also end its leases outside the pools."""
        verb = Release(self._tenant.holder(verb.id), verb.address, verb.lease)
        if verb.address is not None:
            self._tenant.check_address(verb.address)
            wanted = [verb]
        else:
            held = (await self._ask(Leases(verb.id, own=verb.lease is None))).leases
            inside = (lease for lease in held if verb.lease in (None, lease.lease) and self._tenant.has(lease.span))
            wanted = [Release(verb.id, lease.at, lease.lease) for lease in inside]
        released: list[Lease] = []
        for release in wanted:
            with suppress(NotFoundError):
                released += (await self._ask(release)).leases
        if not released:
            await self._check_not_adopted(verb)
            own = await self._ask(Leases(own=True, where=LeaseFilter(id=verb.id)))  # only this form says `recovering`
            raise no_such_lease(verb, may_come_back=own.recovering)
        return LeaseList(tuple(released))

    async def _check_not_adopted(self, verb: Release) -> None:
        """Raise an error if the id has a lease of a removed host, which an id alone does not release."""
        if verb.address is None and verb.lease is None:
            for lease in (await self._ask(Leases(verb.id))).leases:
                if lease.adopted_from and self._tenant.has(lease.span):
                    raise NotFoundError(f"the host of {lease.id} was removed: name its address, {lease.address}")

    async def _list(self, verb: Leases) -> LeaseList:
        tenant, pattern = self._tenant, verb.where.id
        if verb.pool:
            tenant.check_pool(verb.pool)
        start, end = tenant.hull()
        holder = None if verb.id is None else tenant.holder(verb.id)
        listed = await self._ask(replace(verb, id=holder, where=verb.where._replace(id="", start=start, end=end)))
        inside = (lease for lease in listed.leases if tenant.has(lease.span))
        leases = (lease for lease in inside if not pattern or tenant.matches(lease, pattern))
        return LeaseList(
            tuple(leases),
            unreachable=(SOME_HOST,) if listed.unreachable else (),
            copied=(Copied(SOME_HOST, max(copy.age_s for copy in listed.copied)),) if listed.copied else (),
            incomplete=(SOME_HOST,) if listed.incomplete else (),
        )


def _checked(labels: Mapping[str, str]) -> Mapping[str, str]:
    for key in labels:
        if key.startswith("ringipam."):
            raise ForbiddenError(f"a tenant cannot set labels that begin with ringipam., such as {key[:80]!r}")
    return labels


def _without_hosts(leased: Leased) -> Leased:
    return Leased(leased.lease, leased.new)
