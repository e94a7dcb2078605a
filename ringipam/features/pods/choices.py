"""Chooses what the ADD of a pod asks for: its kept addresses, and the pools of its namespace.

A host that has just started or joined may lack the document that matters. Then the request waits, so that a pod does
not get another address silently.
"""

from typing import override

from msgspec.structs import replace

from ringipam.api.host import FindNamespacePools, NamespacePools
from ringipam.api.leases import Allocate, ClaimAddress, Source
from ringipam.api.request import Answer
from ringipam.core.part import Part, Verbs
from ringipam.core.peer import Peer
from ringipam.core.waiting import Waiting
from ringipam.errors import NotReadyError
from ringipam.features.pods.requests import ChooseKept, Chosen
from ringipam.features.pods.stays import SERVICE, Service, Stays, asking_service
from ringipam.features.pods.tables import best_match, first_pools
from ringipam.model.address import Range
from ringipam.model.lease import CONTAINER

AGAIN_MS = 100

Question = ChooseKept | FindNamespacePools


class Choices(Part):
    def __init__(self, peer: Peer, stays: Stays) -> None:
        super().__init__(peer.state)
        self._peer = peer
        self._stays = stays
        self._requests: Waiting[Question] = Waiting(peer.state, self._too_late)
        self._retrying = self.timers.new(self._retry)

    @override
    def verbs(self) -> Verbs:
        return {ChooseKept: self._ask, FindNamespacePools: self._ask}

    def _ask(self, request: int, verb: Question) -> None:
        if (answer := self._answer(verb)) is not None:
            self.effects.reply(request, answer)
            return
        self._requests.add(request, verb, verb.timeout_ms)
        self._retrying.within(AGAIN_MS)
        if not self.possession.cluster:
            self._peer.election.need()

    def _retry(self) -> None:
        for request, verb in self._requests.items():
            if (answer := self._answer(verb)) is not None:
                self._requests.answer(request, answer)
            else:
                self._retrying.within(AGAIN_MS)

    def _answer(self, verb: Question) -> Chosen | NamespacePools | None:
        """None means wait."""
        return self._choose(verb) if isinstance(verb, ChooseKept) else self._pools(verb)

    def _too_late(self, verb: Question) -> Answer:
        if isinstance(verb, ChooseKept) and not any(map(self._keeping, verb.verb.requests)):
            return Chosen(verb.verb)  # the allocator says why this host issues nothing
        what = "which addresses are kept" if isinstance(verb, ChooseKept) else "the pools of namespaces"
        return NotReadyError(f"this host has not learned {what} from another host yet: see `ringipam status`")

    # ── pools ────────────────────────────────────────────────────────────────────────────────────

    def _pools(self, verb: FindNamespacePools) -> NamespacePools | None:
        names = best_match(verb.namespace, ((table.match, table.pools) for table in self._stays.namespaces))
        if not names:
            return NamespacePools(()) if self.knows_documents() else None
        first = first_pools(names, self.planned.plan)
        pod = f"{verb.namespace}/{verb.pod}"
        if len(first) < len(names) or len(set(first.values())) == len(names) or self._stays.rule(pod) is None:
            return NamespacePools(names)
        kept = [at for at, service in self.pools.kept.items() if service == pod]
        if not kept and not self.knows_documents():
            return None

        def rank(name: str) -> tuple[int, bool]:
            """The families keep their order, as the number of its set is part of a kept address."""
            return names.index(first[name]), not any(at in self.planned.plan.pool[name].subnet.range for at in kept)

        return NamespacePools(tuple(sorted(names, key=rank)))

    # ── kept addresses ───────────────────────────────────────────────────────────────────────────

    def _choose(self, verb: ChooseKept) -> Chosen | None:
        requests = list(verb.verb.requests)
        claimed = []
        name = ""
        for index, request in enumerate(requests):
            if (service := self._keeping(request)) is None:
                continue
            assert isinstance(request, Allocate)
            if (chosen := self._request(request, service)) is None:
                return None
            requests[index] = chosen
            name = service.name
            if isinstance(chosen, ClaimAddress):
                claimed.append(chosen.address)
        if not name and self._is_catching_up():
            return None
        held = next(filter(None, map(self._why_held_here, claimed)), "")
        return Chosen(replace(verb.verb, requests=tuple(requests)), tuple(claimed), name, held)

    def _why_held_here(self, address: int) -> str:
        """If a container of this host has the lease of a kept address: how it may have come here, and what ends it."""
        if (lease := self.leases.at(address)) is None or lease.via != "cni" or lease.class_ != CONTAINER:
            return ""
        step = f"If its container is gone, run `ringipam release {lease.id}` on this host"
        owner = self.possession.ring.at(address).owner
        if self.holders.is_former_peer(owner):
            return (
                f"This host has lost its data, and got that lease back from a copy. {step}. Then check `ringipam list`,"
                f" and run `ringipam remove-peer {owner} --off`"
            )
        if self.former.peers and lease.since.timestamp() < self.settings.started_ms // 1000:
            return f"This host has lost its data once, and may have got that lease back from a copy. {step}"
        return step

    def _is_catching_up(self) -> bool:
        """Whether the tables are about to arrive. A host that is cut off goes on with those that it has."""
        if self.knows_documents() or self.history.fenced:
            return False
        hears_others = self.holders.is_learning and any(map(self.members.reachable, self.members.others()))
        return not self.possession.cluster or bool(self.history.on_hold) or hears_others

    def _keeping(self, verb: Allocate | ClaimAddress) -> Service | None:
        """Return the service of a request, if a table keeps its address."""
        service = asking_service(verb.labels) if isinstance(verb, Allocate) and is_by_ring(verb) else None
        return service if service is not None and self._stays.rule(service.name) is not None else None

    def _request(self, verb: Allocate, service: Service) -> Allocate | ClaimAddress | None:
        """Return what to ask for instead; None to wait."""
        labelled = replace(verb, labels={**verb.labels, SERVICE: service.name})
        if any(asking_service(lease.labels) == service for lease in self.leases.of(verb.id)):
            return labelled  # the ADD is repeated
        for address in self._stays.of(service):
            for source in self.ranges.sources(verb):
                if self._could_get(address, source):
                    return _claim(labelled, address, source)
        if not self.knows_documents():
            return None
        return verb if self._stays.is_full else labelled

    def _could_get(self, address: int, source: Source) -> bool:
        """Whether an allocation could get an address if it were not kept. A claim alone would pass exclusions."""
        return (
            address in self.ranges.issuable(source)
            and self.pools.is_open(address, source.subnet.range)
            and not self.holders.is_excluded(Range(address, address + 1), ())
            and address not in self.planned.group_at
            and not any(address in span for span in self.leases.unavailable(source))
        )


def is_by_ring(verb: Allocate) -> bool:
    """Addresses that are unique by routes have no possessor, and are not kept. CNI names a pool only for them."""
    return not (verb.settle_ms or verb.pool)


def _claim(verb: Allocate, address: int, source: Source) -> ClaimAddress:
    return ClaimAddress(
        verb.id,
        address,
        source.subnet.prefix_len,
        verb.timeout_ms,
        labels=verb.labels,
        class_=verb.class_,
        same=verb.same,
        is_new=True,
        is_implied=verb.is_implied,
        checked=verb.checked,
        is_kept=True,
    )
