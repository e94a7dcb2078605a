"""Leased names in some runs of the strict profile: sets come and go while people lease, claim and release names.

All other runs draw nothing here. The patterns overlap on purpose, and operators do not wait for each other.
"""

import re
from functools import partial
from string import digits
from typing import Any, override

from msgspec import json
from msgspec.structs import replace

from ringipam.api.leases import LeaseList, Release
from ringipam.api.request import Verb
from ringipam.core.documents.kinds import NAME_SETS
from ringipam.core.durable import Change, PutDocument
from ringipam.core.rng import Rng
from ringipam.errors import InUseError, NotFoundError, RequestError
from ringipam.features.names.pattern import parse_pattern
from ringipam.features.names.requests import AddNames, ClaimName, LeaseName, RemoveNames
from ringipam.model.address import address_text
from ringipam.model.plan import Plan, Pool
from sim.assembly import World
from sim.checkers.base import Checker
from sim.checkers.holders.use import EachAddressHasOneUser
from sim.features.commands import send
from sim.features.feature import Feature
from sim.world.host import Host
from sim.world.names import BRIDGE

STREAM = "leased names"
CHANCE = 250
"""In how many of a thousand strict runs names are leased."""
POOLS = "named-0", "named-1"
"""They are the first two eighths of the range, in every plan."""
SETS = "a", "b", "c"
PATTERNS = "n[0-9]", "n[0-3]", "n[1-8]", "m[0-9]"
NAMES = [letter + digit for letter in "nm" for digit in digits]
TIMEOUT_MS = 4_000
TOGETHER = 500
"""The share of changes, in per mille, that a second operator makes at the same time."""
LULL_MS, LULLS = 6_000, 150
"""After so many of a thousand requests, the users ask for nothing for a while, so that sets can be removed."""


def has_names(world: World) -> bool:
    return world.strict and world.stream(STREAM).chance(CHANCE)


class NoNameIsHeldTwice(Checker):
    """A name is held from the answer that tells it, for as long as its holder uses the address.

    The checker also fails at the two causes: a set is deleted while one of its names is held, or the members' disks
    have two sets that were active and share a name.
    """

    def __init__(self, world: World, uses: EachAddressHasOneUser) -> None:
        super().__init__(world)
        self._uses = uses
        self._last_answers: dict[str, Any] = {}
        """Name → the answer that told it last."""

    def _is_held(self, answer: Any) -> bool:
        uses = self._uses.held(answer["lease"]["id"])
        numbers = (use.lease.lease for use in uses if use.lease and not self._uses.is_off(use.host))
        return answer["lease"]["lease"] in numbers

    def name_leased(self, new: Any) -> None:
        if not self._is_held(new):
            return
        old = self._last_answers.get(new["name"])
        if old is not None and old["lease"]["id"] != new["lease"]["id"] and self._is_held(old):
            self.fail(f"{new['name']} is held by {_holder(new)}, and by {_holder(old)}")
        self._last_answers[new["name"]] = new

    @override
    def committed(self, host: Host, changes: tuple[Change, ...]) -> None:
        documents = [
            change for change in changes if type(change) is PutDocument and change.name.startswith(NAME_SETS.prefix)
        ]
        for document in documents:
            if any(not first.content and first.writer == host.settings.peer for first in document.versions[:1]):
                for answer in self._last_answers.values():
                    if NAME_SETS.name(answer["set"]) == document.name and self._is_held(answer):
                        held = f"{_holder(answer)} has {answer['name']}"
                        self.fail(f"{host.name} deleted the set {answer['set']}, but {held}")
        if documents:
            self._check_sets()

    def _check_sets(self) -> None:
        stored = (document for host in self.world.members() for document in host.disk.durable.documents.items())
        contents = {(name, versions[0].content) for name, versions in stored if name.startswith(NAME_SETS.prefix)}
        sets = [(name, json.decode(content)) for name, content in sorted(contents) if content]
        used = {(name, name_set["pattern"], name_set["cidr"]) for name, name_set in sets if name_set["was_active"]}
        for name in NAMES:
            having = sorted(
                (set_name, pattern, cidr) for set_name, pattern, cidr in used if re.fullmatch(pattern, name)
            )
            if len(having) > 1:
                self.fail(f"{name} belongs to two sets: {having}")


def _holder(answer: Any) -> str:
    return f"{answer['lease']['id']} with {answer['lease']['address']}"


class _People:
    """Operators who add and remove sets, and users who hold a name for some seconds."""

    def __init__(self, world: World, checker: NoNameIsHeldTwice, begin_ms: int, until_ms: int) -> None:
        self._world = world
        self._checker = checker
        self._until_ms = until_ms
        self._rng = world.stream(f"users of {STREAM}")
        self._count = 0
        world.loop.at(begin_ms, self._operate)
        world.loop.at(begin_ms, self._use)

    def _host(self) -> str:
        return self._rng.pick(sorted(self._world.hosts))

    def _known_set(self, host: str) -> str:
        """Mostly a set that `names list` shows there."""
        documents = self._world.hosts[host].disk.durable.documents
        known = [name for name in SETS if (versions := documents.get(NAME_SETS.name(name))) and versions[0].content]
        return self._rng.pick(known if known and self._rng.chance(900) else SETS)

    def _operate(self) -> None:
        rng = self._rng
        if self._world.loop.now < self._until_ms:
            for _ in range(1 + rng.chance(TOGETHER)):
                host = self._host()
                verb: Verb = RemoveNames(self._known_set(host), TIMEOUT_MS)
                if rng.chance(600):
                    verb = AddNames(rng.pick(SETS), parse_pattern(rng.pick(PATTERNS)), rng.pick(POOLS), TIMEOUT_MS)
                send(self._world, host, verb, partial(self._changed, verb))
            self._world.act_after(rng.between(200, 1_800), self._operate)

    def _changed(self, verb: Verb, answer: object) -> None:
        if isinstance(answer, dict):
            self._world.mark(f"a set of names is {'added' if isinstance(verb, AddNames) else 'removed'}")
        elif isinstance(answer, InUseError):
            self._world.mark("a set of names stays, as a name is held")
        elif isinstance(answer, RequestError) and "stays proposed" in answer.message:
            self._world.mark("two proposals of names overlap")

    def _use(self) -> None:
        rng = self._rng
        if self._world.loop.now < self._until_ms:
            self._count += 1
            host = self._host()
            holder = f"{rng.pick(('user:', f'{BRIDGE}-'))}named-{self._count}"
            verb: Verb = LeaseName(set_=self._known_set(host), holder=holder, labels={}, timeout_ms=TIMEOUT_MS)
            if rng.chance(400):
                verb = ClaimName(rng.pick("nnm") + rng.pick("1234"), holder, {}, TIMEOUT_MS)
            send(self._world, host, verb, partial(self._leased, host, holder))
            self._world.act_after(LULL_MS if rng.chance(LULLS) else rng.between(200, 1_200), self._use)

    def _leased(self, host: str, holder: str, answer: object) -> None:
        if isinstance(answer, dict):
            self._world.mark("a name is leased")
            self._checker.name_leased(answer)
        if not isinstance(answer, NotFoundError):  # after other errors, there may be a lease
            self._world.loop.after(self._rng.between(200, 3_000), self._release, host, holder)

    def _release(self, host: str, holder: str) -> None:
        def released(answer: object) -> None:
            if not isinstance(answer, LeaseList | NotFoundError) and self._world.loop.now < self._until_ms:
                self._world.loop.after(3_000, self._release, host, holder)

        if self._world.loop.now < self._until_ms:
            send(self._world, host, Release(holder), released)


def _start(world: World, seed: int, begin_ms: int, until_ms: int) -> None:
    for checker in world.checkers:
        if isinstance(checker, NoNameIsHeldTwice):
            _People(world, checker, begin_ms, until_ms)
            return


def _watch(world: World, uses: EachAddressHasOneUser) -> None:
    if has_names(world):
        world.watch(NoNameIsHeldTwice(world, uses))


def _with_pools(rng: Rng, world: World, plan: Plan) -> Plan:
    """Add `POOLS`. A pool that lies there moves to an eighth that is free."""
    if not has_names(world):
        return plan
    whole = world.address_range
    eighths = [f"{address_text(whole.start + n * whole.size // 8)}/{whole.prefix_len + 3}" for n in range(7)]
    free = [cidr for cidr in eighths[2:] if all(pool.cidr != cidr for pool in plan.pool.values())]
    pools = {
        name: replace(pool, cidr=free.pop()) if pool.cidr in eighths[:2] else pool for name, pool in plan.pool.items()
    }
    return replace(plan, pool=pools | {name: Pool(cidr) for name, cidr in zip(POOLS, eighths, strict=False)})


FEATURE = Feature(_watch, extend_plan=_with_pools, users=_start)
