"""Turns what the finder has found into a stored lease.

    `Vacancy` ── issue ──▶ a new lease, in this host's table or, if it is lasting, in the register of all hosts
    `Leased`  ── save_labels ──▶ the same lease, with the labels of the repeated request

The issuer does not check that an address is free. So call it only in the step that has found the address. The lease is
part of that step's record (safety.md S19), and the answer waits until the record is on disk.
"""

from ringipam.api.leases import AllocateBlock, ClaimAddress, Leased
from ringipam.core.documents.kinds import ROUTED
from ringipam.core.lasting.lasting import Lasting
from ringipam.core.leases.finding.common import class_of
from ringipam.core.leases.finding.item import Found, Vacancy
from ringipam.core.leases.finding.sources import SingleRequest
from ringipam.core.ownership.demand import Demand
from ringipam.core.part import Part
from ringipam.core.state import State
from ringipam.core.unleased.prefix_reports import PrefixReports
from ringipam.model.address import to_address
from ringipam.model.lease import (
    AMONG_DEVICES,
    ANONYMOUS,
    DEVICE,
    ENDING,
    FIRST_MAC,
    FOREIGN,
    LAST_USE,
    LASTING,
    MAC_LABEL,
    MACHINE,
    STATIC,
    USED_BY,
    USER,
    VIA,
    WITHHELD,
    Lease,
    fitted,
    network,
)
from ringipam.model.public import NO_LABELS

OURS_ONLY = (MAC_LABEL, WITHHELD, FIRST_MAC, LAST_USE, ENDING)
"""Labels of lasting leases that users cannot set."""


class Issuer(Part):
    def __init__(self, state: State, demand: Demand, lasting: Lasting, prefixes: PrefixReports) -> None:
        super().__init__(state)
        self._demand = demand
        self._lasting = lasting
        self._prefixes = prefixes

    def store(self, verb: SingleRequest, found: Found, *, alone: bool = True) -> Leased:
        """Return the answer for an item. `alone` is False for the items of `AllocateAll`."""
        leased = self.save_labels(found) if isinstance(found, Leased) else self.issue(verb, found, alone=alone)
        if alone and not leased.new and isinstance(verb, ClaimAddress):
            leased = Leased(self._lasting.share_claimed(leased.lease), new=False)
        return self.note_answer(leased)

    def issue(self, verb: SingleRequest, found: Vacancy, *, alone: bool = True) -> Leased:
        address = found.address
        subnet = found.subnet
        issuable = found.issuable
        shown = to_address(address)
        labels, class_ = verb.labels or NO_LABELS, found.class_ or class_of(verb, self._lasting)
        if class_ == DEVICE and not alone:  # all leases or none are stored here, and other hosts learn of them soon
            class_ = STATIC
        if class_ in LASTING:  # these labels are ours
            labels = {
                key: value for key, value in labels.items() if key not in OURS_ONLY and not key.startswith(USED_BY)
            }
            if mac := self.holders.machines.mac_of(verb.id):
                labels = {**labels, MAC_LABEL: mac}
        # An allocation never picks an address that something already uses, but a claim can name that address.
        if issuable is None and (answer := self.holders.stranger(address)):
            labels = {**labels, FOREIGN: answer}
        if isinstance(verb, ClaimAddress) and class_ in (STATIC, USER, MACHINE) and self._is_among_devices(address):
            labels = {**labels, AMONG_DEVICES: "1"}
        lease = Lease(
            lease=self.rng.number(self.effects.now),
            id=str(shown) if verb.id == ANONYMOUS else verb.id,
            address=shown,
            prefix_len=subnet.prefix_len,
            subnet=network(subnet),
            class_=class_,
            host=self.settings.name,
            since=self.effects.date(),
            labels=fitted(labels),
        )
        if lease.class_ in LASTING:
            self._lasting.issue(lease)
        else:
            self.table.begin(lease)
        if issuable is not None:
            self._demand.note_use(issuable)
        if labels.get(VIA) == "cni" and not (isinstance(verb, AllocateBlock) or verb.is_implied):
            self._prefixes.note_subnet(subnet)
        return Leased(lease, new=True)

    def _is_among_devices(self, address: int) -> bool:
        """Whether a route to this address could cut the hosts off from a device (features/routes/strays.py)."""
        unrouted = (whole for whole in self.ranges.later if whole not in self.shared.of(ROUTED))
        return any(address in prefix.range for prefix in (*self.pools.foreign.of_devices, *unrouted))

    def save_labels(self, leased: Leased) -> Leased:
        """Store an existing lease if the finder has changed its labels."""
        if leased.lease.class_ not in LASTING and leased.lease is not self.leases.by_number[leased.lease.lease]:
            self.table.relabel(leased.lease)
        return leased

    def note_answer(self, leased: Leased) -> Leased:
        """Note that a holder is told its lease, which lost data may have ended (S27)."""
        if leased.lease.lease <= self.history.issued_after and self.settings.copies:
            self.history.note_answer(leased.lease)
        return leased
