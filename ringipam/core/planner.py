"""Changes the address plan on behalf of an operator, and shows it."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from hashlib import blake2b
from typing import Literal

from msgspec import DecodeError, json
from msgspec.structs import replace

from ringipam.address import address_text, enclosing, parse_address
from ringipam.core.explaining import Explaining
from ringipam.core.groups import PINNED
from ringipam.core.part import Part, Verbs
from ringipam.core.settings import NEVER, name_of
from ringipam.core.state import State
from ringipam.core.strangers import GONE, SEARCHED
from ringipam.core.voters import Voters
from ringipam.errors import FencedError, InUseError, NotReadyError, OutOfRangeError, RequestError, RingIpamError
from ringipam.lease import MODE, Lease, group_id, lasting_class
from ringipam.messages import Standing
from ringipam.plan import AVAILABLE, GROUP_PREFIX, MAJORITY, POOL_PREFIX, Plan, check_groups_elsewhere, read_documents
from ringipam.verbs import Apply

SEARCH_MS, CHECK_MS = 3_000, 100
"""How long to search for strangers at most, and how often to look whether that is over."""
ASK_MS, ASKED_MAX = 1_000, 64
"""How long other hosts have to say who has an address, and about how many they are asked."""
GROWS = "grows/"
"""The documents about groups that got mode `available` only because there were fewer than three hosts."""
GROW_MS, STEADY_MS = 5_000, 10_000
"""How often to look whether there are three now, and how long all of them must have been reachable."""
PLANNED = POOL_PREFIX, GROUP_PREFIX
"""The names of documents that `apply` writes start with one of these."""


class Planner(Part):
    def __init__(self, state: State, explaining: Explaining, voters: Voters) -> None:
        super().__init__(state)
        self._explaining = explaining
        self._voters = voters
        self._shown: dict[str, object] = {}
        self._shown_for: object = None
        self._searching: dict[int, tuple[Apply, Plan, int]] = {}
        """Request → what it applies, and until when strangers are searched at most."""
        self._grow_ms = self.effects.now

    def verbs(self) -> Verbs:
        return {Apply: self.apply}

    def apply(self, request: int, verb: Apply) -> None:
        """Replace the plan: change what differs, and delete what the new plan lacks."""
        if self.history.fenced:
            raise FencedError(f"this host cannot change the address plan: {self.history.fenced}")
        if not self.possession.cluster and not verb.dry_run:
            raise NotReadyError("there is no ring yet whose hosts could share a plan: `ringipam prime` forms it")
        for name, pool in verb.plan.pool.items():
            if pool.unique_by == "routes":
                if any(one.range.intersect(pool.subnet.range) for one in self.ranges.all):
                    raise OutOfRangeError(f"pool {name}: {pool.cidr} overlaps {self.ranges}, which the ring manages")
            elif not self.ranges.contain(pool.subnet):
                raise OutOfRangeError(
                    f"pool {name}: {pool.cidr} does not lie inside {self.ranges}: `ringipam range add` adds a range"
                )
        check_groups_elsewhere(verb.plan)
        plan = self._with_modes(verb.plan)
        self._check_modes(plan)
        self._check_owners(plan)
        if verb.based_on not in ("", self._version()):
            raise RequestError("the address plan was changed meanwhile: apply yours again to see the difference")
        self._searching[request] = verb, plan, self.effects.now + SEARCH_MS
        self.tick()

    @property
    def deadline(self) -> int:
        if self._searching:
            return self.effects.now + CHECK_MS
        return max(self._grow_ms, self.effects.now) if self._growing else NEVER

    @property
    def _has_three_hosts(self) -> bool:
        """Whether there are so many, without the former selves of hosts that came back."""
        return sum(not self.shared.successor_of(peer) for peer in self.members.others()) >= 2

    @property
    def _growing(self) -> list[str]:
        """The groups that get mode `majority` by themselves once there are three hosts."""
        return [name for name in self.shared.plan.group if f"{GROWS}{name}" in self.shared.contents]

    def _grow(self) -> None:
        """Change groups to mode `majority` once that has a meaning, and all hosts hear of it."""
        others, growing = self.members.others(), self._growing
        self._grow_ms = self.effects.now + GROW_MS
        able = self.members.me.standing is Standing.MEMBER and not self.history.on_hold
        if not growing or not able or not self._has_three_hosts or self.me > min(others):
            return
        has_voters = len(self._voters.current.members) >= 3  # else the loss of one host takes the group down
        if has_voters and all(self.members.alive_ms(peer, self.effects.now) >= STEADY_MS for peer in others):
            groups = {name: replace(self.shared.plan.group[name], mode=MAJORITY) for name in growing}
            self.shared.change(Plan(group=groups).documents() | {f"{GROWS}{name}": "" for name in growing})
            self.effects.log(
                "info", f"there are three hosts now, so groups get the mode majority: {', '.join(growing)}"
            )

    def cancel(self, request: int) -> None:
        self._searching.pop(request, None)

    def tick(self) -> None:
        """Go on with the plans for whose addresses strangers were searched."""
        if self.effects.now >= self._grow_ms and self._growing:
            self._grow()
        for request, (verb, plan, due_ms) in list(self._searching.items()):
            new = [at for group in plan.group.values() for at, *_ in group.placed if at not in self.shared.group_at]
            unknown = [at for at in new if self.use.must_search(at, at + 1)]
            if unknown and self.effects.now < due_ms:
                continue
            del self._searching[request]
            try:
                self._check_strangers(plan)
            except InUseError as error:
                self.effects.reply(request, error)
            else:
                self._ask_holders(plan, partial(self._try_to_finish, request, verb, plan), request)

    def _try_to_finish(self, request: int, verb: Apply, plan: Plan) -> None:
        try:
            self._check_routed(verb)  # after the hosts were asked, as they can name the container
            self._finish(request, verb, plan)
        except RingIpamError as error:  # there are too many names, for example
            self.effects.reply(request, error)

    def _ask_holders(self, plan: Plan, done: Callable[[], None], request: int) -> None:
        """Ask all hosts who has the new gateways and the new virtual addresses outside the ranges, then call `done`."""
        known = {pool.gateway for pool in self.shared.plan.pool.values()}
        wanted = {
            parse_address(pool.gateway): f"the gateway of {name}"
            for name, pool in plan.pool.items()
            if pool.gateway and pool.gateway not in known
        }
        virtual = {
            address: f"an address of group {name}"
            for name, group in plan.group.items()
            for address, *_ in group.placed
            if address not in self.shared.group_at and self.ranges.of(address) is None
        }
        left = dict(list((wanted | virtual).items())[:ASKED_MAX])
        if not left:
            done()

        def found(address: int, leases: list[Lease], _: set[str]) -> None:
            if not left:
                return  # it was refused already
            use = left.pop(address)
            # A device that was claimed by hand can be the router.
            users = (
                lease
                for lease in leases
                if address in virtual or lease.class_ in ("container", "spare") or lasting_class(lease.id)
            )
            holder = next((lease for lease in users if lease.class_ != "group"), None)
            if holder is not None:
                left.clear()
                text = f"{holder.address} cannot be {use}: {holder.id} on {holder.host} has it"
                self.effects.reply(request, InUseError(text, holder={"id": holder.id, "host": holder.host}))
            elif not left:
                done()

        for address in list(left):
            self._explaining.find_leases(address, ASK_MS, partial(found, address))

    def _finish(self, request: int, verb: Apply, plan: Plan) -> None:
        if verb.based_on not in ("", self._version()):
            self.effects.reply(request, RequestError("the address plan was changed meanwhile: apply yours again"))
            return
        before = {name: text for name, text in self.shared.contents.items() if name.startswith(PLANNED)}
        after = plan.documents()
        contested = {name for name in before if self.shared.documents[name][1:]}
        changed = [
            name for name in sorted({*before, *after}) if before.get(name) != after.get(name) or name in contested
        ]
        if not verb.dry_run:
            deleted = self.shared.plan.group.keys() - plan.group.keys()
            ended = {f"{PINNED}{name}": "" for name in deleted if f"{PINNED}{name}" in self.shared.contents}
            noted = ended | self._gone(plan) | self._grows(verb.plan, plan)
            self.shared.change({name: after.get(name, "") for name in changed} | noted)
        shown = [
            {"name": name, "before": _decoded(before.get(name)), "after": _decoded(after.get(name))} for name in changed
        ]
        notes = self._notes(plan, changed)
        self.effects.reply(request, {"changes": shown, "notes": notes, "version": self._version()})

    def _gone(self, plan: Plan) -> dict[str, str]:
        """What to note of the groups that lose an address outside the ranges: others may get it."""
        found = {}
        for name in self.shared.plan.group:
            stays = {address_text(at) for at, *_ in plan.group[name].placed} if name in plan.group else set()
            mode, *had = self.strangers.searched(name) or [""]
            if lost := [address for address in had if address not in stays]:
                left = [address for address in had if address in stays]
                found[f"{SEARCHED}{name}"] = " ".join([mode, *left, GONE, *lost])
        return found

    def _grows(self, asked: Plan, plan: Plan) -> dict[str, str]:
        """What to note of the groups whose mode was chosen for the operator, or that have one by his word now."""
        known = self.shared.plan.group
        grows = {name for name in self._growing if name in plan.group and not asked.group[name].mode}
        grows |= {
            name
            for name, group in plan.group.items()
            if name not in known and not asked.group[name].mode and group.mode == AVAILABLE
        }
        return {f"{GROWS}{name}": "" for name in self._growing if name not in grows} | {
            f"{GROWS}{name}": "1" for name in grows
        }

    def _check_modes(self, plan: Plan) -> None:
        """Refuse to change a group to `majority` while a host that does not hear of it may go on without the voters.

        Inside the ranges, the leases of the addresses say what each host has confirmed (core/virtual.py).
        """
        silent = [name_of(peer) for peer in self.members.others() if not self.members.reachable(peer)]
        for name, group in plan.group.items():
            outside = {address_text(at) for at, *_ in group.placed if self.ranges.of(at) is None}
            known = self.shared.plan.group.get(name)
            was_available = (known is not None and known.mode == AVAILABLE and outside) or any(
                outside & {*content.split()}  # also of a group that was deleted since
                for document, content in self.shared.contents.items()
                if document.startswith(SEARCHED) and content.startswith(AVAILABLE)
            )
            if silent and was_available and group.mode == MAJORITY:
                raise NotReadyError(
                    f"group {name}: {', '.join(silent)} cannot be reached, and may have its addresses up in mode"
                    " available: start it again, or remove it if it is off for good"
                )

    def _check_owners(self, plan: Plan) -> None:
        """Refuse a change that takes an address down until its owner, who cannot be reached, has changed the lease."""
        for name, group in plan.group.items():
            for address, *_ in group.placed if group != self.shared.plan.group.get(name) else ():
                lease, owner = self.register.at(address), self.possession.ring.at(address).owner
                if lease is None or lease.class_ != "group" or owner == self.me or self.members.reachable(owner):
                    continue
                if lease.id != group_id(name) or (lease.labels.get(MODE), group.mode) == (MAJORITY, AVAILABLE):
                    raise NotReadyError(
                        f"group {name}: {name_of(owner)} owns {lease.address} and cannot be reached: start it again,"
                        " or remove it if it is off for good"
                    )

    def _check_strangers(self, plan: Plan) -> None:
        """Refuse new virtual addresses that somebody else is known to use."""
        for name, group in plan.group.items():
            for address, length, _ in (place for place in group.placed if place[0] not in self.shared.group_at):
                network = enclosing(address, length)
                is_end = network.family == 4 and network.size > 2 and address not in network.issuable
                if user := f"the network {network} itself" if is_end else self.use.stranger(address):
                    raise InUseError(f"group {name}: {address_text(address)} is used by {user}")

    def _check_routed(self, verb: Apply) -> None:
        """Refuse new virtual addresses that a container has by its routes, also if its host does not answer."""
        if new := [at for at in verb.routed if at not in self.shared.group_at and self.ranges.of(at) is None]:
            raise InUseError(
                f"{address_text(min(new))} cannot be an address of a group: a route leads to it. "
                "If no container has it, withdraw that route first"
            )

    def _notes(self, plan: Plan, changed: list[str]) -> list[str]:
        """Say what a mode means in a cluster without three hosts."""
        new = [(name, group.mode) for name, group in plan.group.items() if GROUP_PREFIX + name in changed]
        if self._has_three_hosts or not new:
            return []
        meaning = {
            "majority": "is up nowhere while the host that votes is down (see `ringipam groups`)",
            "available": "is up on two hosts if they cannot reach each other",
        }
        notes = [f"group {name} {meaning[mode]}" for name, mode in new if mode]
        return [*notes, 'a third host prevents that, with mode = "majority"; it can be one that only votes (--voter)']

    def _with_modes(self, plan: Plan) -> Plan:
        """Decide the mode of new groups: a majority needs three hosts."""
        known = self.shared.plan.group
        usual: Literal["majority", "available"] = "majority" if self._has_three_hosts else "available"
        groups = {
            name: group if group.mode else replace(group, mode=known[name].mode if name in known else usual)
            for name, group in plan.group.items()
        }
        return replace(plan, group=groups)

    def show(self) -> dict[str, object]:
        """The plan, as in the file of `ringipam apply`. It is the same object until something changes."""
        if self._shown_for is not self.shared.plan:
            plan = read_documents(self.shared.contents)
            growing = {name: replace(plan.group[name], mode="") for name in self._growing if name in plan.group}
            plan = json.decode(json.encode(replace(plan, group={**plan.group, **growing})))
            self._shown, self._shown_for = {"plan": plan, "version": self._version()}, self.shared.plan
        return self._shown

    def _version(self) -> str:
        """A hash that changes with the plan."""
        known = [one for one in sorted(self.shared.documents.items()) if one[0].startswith(PLANNED)]
        return blake2b(repr(known).encode(), digest_size=8).hexdigest()


def _decoded(content: str | None) -> object:
    """The content of a document. One that no correct member writes is shown as text."""
    if content is None:
        return None
    try:
        return json.decode(content, type=dict[str, object])
    except DecodeError:
        return {"invalid": content}
