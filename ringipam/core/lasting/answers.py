"""Holds back the answer to a request for a lasting lease until other hosts have confirmed the lease (safety.md S29).

    stored here ── confirmed ──▶ the caller gets the lease
                └─ not confirmed ──▶ the caller gets an error

After an error the lease usually stays, and a repeated request gets it. But a new lease that DHCP would offer is ended
again, unless another request has been told of it meanwhile.
"""

from collections.abc import Mapping
from functools import partial

from ringipam.api.leases import AllLeased, Leased
from ringipam.core.lasting.dhcp_servers import Servers
from ringipam.core.lasting.lasting import Lasting, after_all
from ringipam.core.part import Part
from ringipam.core.state import State
from ringipam.core.waiting import Waiting
from ringipam.errors import NotReadyError, RingIpamError
from ringipam.model.lease import LASTING, MACHINE, NAMED, Lease, as_claimed


class LastingAnswers(Part):
    def __init__(self, state: State, lasting: Lasting) -> None:
        super().__init__(state)
        self._lasting = lasting
        self._servers = Servers(state)
        self._unconfirmed: Waiting[Leased | AllLeased] = Waiting(state)

    def answer(self, request: int, answer: Leased, due_ms: int, notes: Mapping[str, str], *, is_claim: bool) -> None:
        """Answer once the lease is confirmed with the further labels `notes`."""
        self._unconfirmed.add(request, answer)
        lease = answer.lease
        if is_claim and (lease.is_renamed or self.holders.is_pool_gateway(lease.at)):
            notes = {**notes, NAMED: "1"}  # for `may_be_router` and `former_machine`
        self._lasting.confirm(lease, due_ms, partial(self._confirmed, request, answer), notes)

    def answer_all(self, request: int, answer: AllLeased, due_ms: int) -> None:
        """Answer once the leases of devices in an answer are confirmed. Their owners may have released them."""
        devices = [leased.lease for leased in answer.leased if leased.lease.class_ in LASTING]
        self._unconfirmed.add(request, answer)
        after = after_all(len(devices), lambda error: self._unconfirmed.answer(request, error or answer))
        for lease in devices:
            self._lasting.confirm(lease, due_ms, after)

    def _confirmed(self, request: int, answer: Leased, error: RingIpamError | None) -> None:
        if request not in self._unconfirmed.open:
            return
        lease = self.register.at(answer.lease.at) or answer.lease
        if error is None and lease.class_ == MACHINE and self._servers.is_contested(lease, answer.lease):
            text = f"{lease.hardware} has got {lease.address} of {lease.id} meanwhile: see `ringipam machine list`"
            self._unconfirmed.answer(request, NotReadyError(text))
        elif error is None:
            unreached = tuple(map(self.members.title, self._servers.unreached(lease)))
            self._unconfirmed.answer(request, Leased(as_claimed(lease), answer.new, unreached))
        elif answer.new and self._servers.is_served(lease) and not self._lasting.was_returned(lease):
            # The machine cannot get the address.
            undone = partial(self._undone, request, lease, error)
            self._lasting.end([lease], undone, is_wanted=lambda: not self._lasting.was_returned(lease))
        else:
            self._unconfirmed.answer(request, error)

    def _undone(self, request: int, lease: Lease, why: RingIpamError, failed: RingIpamError | None) -> None:
        """Refuse a request for a machine's address, after the attempt to release the address again."""
        left = f"; {lease.address} stays reserved for it: repeat the request to get it, or release it" if failed else ""
        self._unconfirmed.answer(request, NotReadyError(f"{why.message}{left}"))
