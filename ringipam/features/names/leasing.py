"""Leases a name by leasing its address. No other host is asked about the name."""

from shlex import quote
from typing import override

from ringipam.api.leases import Allocate, ClaimAddress, LeaseReport
from ringipam.core.part import Part, Verbs
from ringipam.core.state import State
from ringipam.errors import NotFoundError, NotReadyError, OutOfRangeError, RequestError
from ringipam.features.names.catalogue import Catalogue
from ringipam.features.names.requests import Choice, ChooseAddress, KnownSets, LeasedNameReport, NameLease, ReadSets
from ringipam.features.names.sets import NameSet
from ringipam.model.address import address_text
from ringipam.model.lease import STATIC, Lease


class Leasing(Part):
    def __init__(self, state: State, catalogue: Catalogue) -> None:
        super().__init__(state)
        self._catalogue = catalogue

    @override
    def verbs(self) -> Verbs:
        return {ChooseAddress: self._choose, NameLease: self._name, ReadSets: self._read}

    def _read(self, request: int, verb: ReadSets) -> None:
        sets = [self._set_named(verb.set)] if verb.set else self._catalogue.sets.values()
        self.effects.reply(request, KnownSets(tuple((name_set, self._catalogue.report(name_set)) for name_set in sets)))

    def _set_named(self, name: str) -> NameSet:
        if name not in self._catalogue.sets:
            raise self._catalogue.missing(f"there is no set {name}")
        return self._catalogue.sets[name]

    def _set_with(self, name: str) -> NameSet:
        matching = [name_set for name_set in self._catalogue.sets.values() if name_set.pattern.offset(name) is not None]
        if not matching:
            raise self._catalogue.missing(f"no set has the name {name}")
        return max(matching, key=lambda name_set: name_set.was_active)

    def _choose(self, request: int, verb: ChooseAddress) -> None:
        name_set = self._set_named(verb.set) if verb.set else self._set_with(verb.name)
        if name_set.state != "active":
            raise RequestError(f"the set {name_set.name} is {name_set.state}: {self._catalogue.next_steps(name_set)}")
        if not (pool := name_set.pool_in(self.pools.all)):
            step = f"add one with `ringipam apply`, or run `ringipam names remove {name_set.name}`"
            raise OutOfRangeError(f"no pool has {name_set.cidr} of the set {name_set.name}: {step}")
        address = (
            self._address_of(name_set, verb.name) if verb.name else self._claimed_beside_nameless(name_set, verb.id)
        )
        asked: Allocate | ClaimAddress
        if address is None:
            asked = Allocate(verb.id, None, verb.timeout_ms, STATIC, verb.labels, name_set.issuable, pool=pool)
        else:
            prefix_len = self.pools.all[pool].subnet.prefix_len
            asked = ClaimAddress(verb.id, address, prefix_len, verb.timeout_ms, labels=verb.labels)
        self.effects.reply(request, Choice(name_set, asked))

    def _address_of(self, name_set: NameSet, name: str) -> int:
        if (offset := name_set.pattern.offset(name)) is None:
            raise NotFoundError(
                f"{name} is no name of the set {name_set.name}, whose pattern is {name_set.pattern.text}"
            )
        if (address := name_set.cidr.start + offset) not in name_set.span:
            last = name_set.name_at(name_set.span.end - 1)
            raise OutOfRangeError(f"{name} has no address: the names of {name_set.cidr} end with {last}")
        if not any(address in span for span in self._catalogue.leasable(name_set)):
            raise OutOfRangeError(f"{name} is never leased, as its pool does not issue {address_text(address)}")
        return address

    def _claimed_beside_nameless(self, name_set: NameSet, holder: str) -> int | None:
        """Return the address of a holder's name, if an allocation might answer with its address without a name."""
        leases = [*self.leases.of(holder), *filter(self.holders.is_meant, self.register.of(holder))]
        named = [lease.at for lease in leases if name_set.name_of(lease)]
        pool = name_set.pool_in(self.pools.all)
        has_nameless = any(self.pools.of(lease.at) == pool and not name_set.name_of(lease) for lease in leases)
        return named[0] if named and has_nameless else None

    def _name(self, request: int, verb: NameLease) -> None:
        """Tell a name only while its set is active here, and after the lease is stored.

        A removal asks this host for its leases after the set is closed here. So the removal sees every lease whose
        name was told. A request that has waited for its address may end after that question.
        """
        name_set = self._catalogue.sets.get(verb.set.name)
        lease = verb.lease
        if name_set is None or name_set.state != "active" or not name_set.binds_like(verb.set):
            raise NotReadyError(f"the set {verb.set.name} has just been closed, {_without_name(lease)}")
        if not (name := name_set.name_of(lease)):
            raise RequestError(f"an id gets one address of a pool, {_without_name(lease)}")
        self.effects.reply(request, LeasedNameReport(name, name_set.name, LeaseReport.of(lease)))


def _without_name(lease: Lease) -> str:
    """The lease stays, as another request of its holder may have been told the address."""
    release = f"ringipam release {quote(lease.id)} {lease.address}"
    return f"and {lease.id} has {lease.address} without a name: `{release}` releases it"
