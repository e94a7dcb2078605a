"""The rules that the finders of addresses, blocks and claims share: repeated requests, and when this host may issue."""

from ringipam.api.leases import Allocate, AllocateBlock, ClaimAddress, Leased
from ringipam.core.holders.admission import Admission
from ringipam.core.lasting.dhcp_servers import Servers
from ringipam.core.lasting.lasting import Lasting
from ringipam.core.leases.finding.item import Wait
from ringipam.core.leases.finding.sources import SingleRequest, SourceChooser
from ringipam.core.leases.repeated import asked_again
from ringipam.core.ownership.search import Searches
from ringipam.core.part import Part
from ringipam.core.state import State
from ringipam.model.lease import BLOCK, DEVICE, LASTING, Lease, lasting_class, machine_of


class BaseFinder(Part):
    def __init__(self, state: State, chooser: SourceChooser, searches: Searches, lasting: Lasting) -> None:
        super().__init__(state)
        self._rules = Admission(state)
        self._servers = Servers(state)
        self._chooser = chooser
        self._searches = searches
        self._lasting = lasting

    def _existing(self, lease: Lease, verb: SingleRequest) -> Leased | Wait:
        """Answer with an existing lease, with updated labels if the request names labels to match."""
        if lease.lease not in self.leases.by_number:  # all hosts know it, and the owner of the address decides
            if lease.id == machine_of(lease.id):
                self._servers.check_unique(lease.id.removeprefix("machine:"))
            return Leased(lease, new=False)
        if not self._rules.may_repeat(lease):
            if self.history.fenced:
                raise self._rules.fenced()
            return Wait.ADMISSION
        if lease.class_ in LASTING:
            return Wait.SHARING
        self.leases.asked[lease.lease] = self.effects.now  # the request may be for a new container with the same id
        return Leased(asked_again(lease, verb), new=False)

    def _must_wait(self, class_: str = "") -> bool:
        """Whether this host cannot issue a new lease of a class yet. Raise an error if it never will.

        A newcomer first reads which prefixes are foreign (S37).
        """
        if not self._rules.may_issue() or self.shared.is_unread:
            return True
        return class_ in LASTING and bool(self._lasting.obstacle())


def class_of(verb: SingleRequest, lasting: Lasting) -> str:
    """The class of a new lease."""
    if isinstance(verb, AllocateBlock):
        return BLOCK
    if class_ := lasting_class(verb.id):
        return class_
    is_for_device = isinstance(verb, ClaimAddress) and lasting.is_for_device(verb, verb.address)
    return DEVICE if is_for_device else verb.class_


def same_labels(lease: Lease, verb: Allocate | ClaimAddress) -> bool:
    return all(lease.labels.get(key) == verb.labels.get(key) for key in verb.same)
