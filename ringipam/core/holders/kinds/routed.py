"""Says who has an address that is unique by routes, and when its routes may go, which frees the address.

No ring owns the address. The daemon reads routes and tickets from the kernel, and asks here at each step:

    unused ── may_choose ──▶ candidate ── has_won ──▶ held ── release, or leftovers ──▶ unused

Two hosts must never both win an address (`may_keep`). The winner's lease must also pass the rules for all holders
(holders/holders.py), and no member may have a lease of the address too (`competing`). A lease from the disk or from a
replica holds its address only as `resumption` says.
"""

from collections.abc import Callable, Collection, Iterable, Mapping
from enum import Enum, auto
from typing import NamedTuple

from ringipam.errors import InUseError, NotReadyError
from ringipam.model.address import TICKETS, address_text
from ringipam.model.lease import STATIC, Lease
from ringipam.model.tickets import Record, Ticket, encoded, read_ticket

LOST = (
    "this host has lost its lease, but keeps its route. What has the address here needs no claim until this host"
    " restarts; `ringipam status` says how to free it"
)
ALSO_ON_MAX = 3
"""A label has room for three host names."""


class Resumption(Enum):
    """What a stored lease is worth to a daemon that has not taken its address itself."""

    HELD = auto()
    DOUBTED = auto()
    """Its routes are gone, so others may have the address (`way_back`)."""
    SUPERSEDED = auto()
    """The lease is from an old copy. The routes belong to a later decision, and must outlive the lease."""


class WayBack(Enum):
    """How a doubted lease gets its routes back."""

    AT_ONCE = auto()
    """A range contains the address by now. The ring has kept it for this host, whatever routes lead there."""
    NEVER = auto()
    """The lease was outrun before a range with its address was added. The winner may have no routes any more."""
    WITH_OLD_TICKET = auto()
    """The holder may be running. So the lease goes on, unless a ticket, a host route or a member shows another user."""
    BY_WINNING = auto()
    """The lease needs a new ticket, like a new holder."""
    AFTER_ASKING = auto()
    """The lease was outrun. This host asks the members before it tries to win, or its route would cut off a holder
    without a route. Members that have contradicted a claim must answer, or a mere reboot would cost their holder its
    address."""


class Seen(NamedTuple):
    """What the kernel says of an address after the wait."""

    numbers: Collection[int]
    """The numbers of all tickets for the address."""
    is_elsewhere: bool
    """A route leads to just this address on another host."""
    is_foreign: bool
    """A route leads to its part of the subnet."""
    leads_to_holder: bool
    """The holder is running, and all these routes lead to it."""


def may_choose(address: int, held: Collection[int], published: Collection[int], virtual: Collection[int] = ()) -> bool:
    """Whether this host may ask for an address to which no route leads. `held` and `published` are encoded."""
    return not (address in virtual or encoded(address) in held or encoded(address) in published)


def may_take_back(
    address: int, held: Collection[int], published: Collection[int], only_here: Callable[[], bool]
) -> bool:
    """Like `may_choose`, for a holder that has the address. `only_here` says whether all routes lead to the holder."""
    return may_choose(address, held, published) and only_here()


def why_not_claim(address: int, *, group: str = "", is_lost: bool = False) -> InUseError:
    """The error for a claim of an address that this host may not choose."""
    if group:
        return InUseError(f"{address_text(address)} is an address of the group {group}")
    return InUseError(f"{address_text(address)} is in use: {LOST if is_lost else 'a route leads to it'}")


def is_taken_without_ticket(own: int, arrived: set[int | None]) -> bool:
    """Whether a route (None) has arrived during the wait, and no other ticket.

    The route counts even if it is gone again: its routing daemon may have withdrawn it in favour of ours.
    """
    return arrived - {own} == {None}


def has_won(own: int, seen: Seen) -> bool:
    """Whether a candidate gets its address. Not if its ticket was deleted: other hosts may have chosen the address."""
    if own not in seen.numbers or (seen.is_foreign and not seen.leads_to_holder):
        return False
    return may_keep(own, {*seen.numbers} - {own}, seen.is_elsewhere and not seen.leads_to_holder)


def may_keep(own: int, others: Collection[int], is_elsewhere: bool) -> bool:
    """Whether a host may keep an address after it has waited for the routes of others.

    The wait is at least twice the time that a route takes to the other hosts. So if two hosts chose the address without
    seeing each other's ticket, both see both tickets now, and the lower number wins. `is_elsewhere` says that a route
    leads to the address on another host. If that host has no ticket, it does not compete, and keeps the address.
    """
    return own < min(others) if others else not is_elsewhere


def competing(
    leases: Iterable[Lease], reported: Collection[str], own: str, *, was_off: bool, is_outrun: bool
) -> list[Lease]:
    """Return the leases that keep the lease with the number `own`, or a new lease, from using their address.

    A silent host whose routes are gone may be off. So a lease with a ticket counts only if its host has `reported` it:
    a replica can list leases that have ended. An outrun lease keeps new holders out, but not the lease that has outrun
    it. If both leases are marked as outrun, the later lease counts as the winner.
    """
    if was_off:
        leases = [lease for lease in leases if not lease.is_outrun or (is_outrun and lease.lease > own)]
    return [lease for lease in leases if lease.lease != own and (not lease.ticket or lease.lease in reported)]


def contradicting(awaited: Iterable[str], others: Iterable[Lease]) -> list[str]:
    """Return the hosts that contradict a claim. A host that has contradicted is `awaited` until it answers again."""
    hosts = list(dict.fromkeys((*awaited, *(lease.host for lease in others))))
    return sorted(hosts[:ALSO_ON_MAX])


def has_stayed(record: Record, boot: str, withdrawn: Collection[Ticket]) -> bool:
    """Whether neither a restart of the host nor its daemon has removed the routes of a lease."""
    return record.boot == boot and record.ticket not in withdrawn


def resumption(ticket: Ticket, published: Collection[Ticket], won: Collection[int]) -> Resumption:
    """Judge a stored lease by its ticket.

    `published` are this host's tickets, in their held form. `won` are the encoded addresses of the decided tickets.
    """
    if ticket in published:
        return Resumption.HELD
    if ticket.address in won:
        return Resumption.SUPERSEDED
    return Resumption.DOUBTED


def way_back(*, is_in_range: bool, is_outrun: bool, stayed: bool) -> WayBack:
    if is_outrun:
        return WayBack.NEVER if is_in_range else WayBack.AFTER_ASKING
    if is_in_range:
        return WayBack.AT_ONCE
    return WayBack.WITH_OLD_TICKET if stayed else WayBack.BY_WINNING


def ends_if_outrun(lease: Lease, *, stayed: bool) -> bool:
    """Whether a lease ends if it cannot win again.

    The holder of a claim may use its address without asking. The holder of a lease that has `stayed` may be running.
    """
    return not (lease.class_ == STATIC or stayed or lease.is_outrun)


def must_ask_members(lease: Lease, unchecked: Collection[str]) -> bool:
    """Whether the members are asked before a holder gets its address again.

    A link may have come up only after the wait. For a claim, the disk does not say whether the members were asked
    since.
    """
    return lease.class_ == STATIC or lease.lease in unchecked


def check_may_end(lease: Lease, outrun: Collection[int], undecided: Collection[str]) -> None:
    """Raise an error if a lease without routes has a holder that may still use the address."""
    if lease.at in outrun:
        raise InUseError(was_outrun(lease.at, lease.id))
    if lease.lease in undecided:
        raise NotReadyError(f"this host could not take {lease.address} again: repeat the request, or see its log")


def check_first(lease: Lease, later: Collection[int]) -> None:
    """Raise an error for an address that this host may not keep (`may_keep`)."""
    if lease.at in later:
        raise InUseError(came_later(lease.at, lease.id))


def why_not_repeat(lease: Lease, own: Ticket, numbers: Collection[int]) -> NotReadyError | None:
    """Why a holder does not get its address again. Its lease may have been released, and come back from a replica."""
    if all(Ticket(own.address, number).held == own for number in numbers):
        return None
    return NotReadyError(
        f"{lease.id} has {lease.address}, which another host or container has taken too: release it here to get"
        " another address, or see `ringipam status` on the hosts"
    )


def check_not_lost(lease: Lease, *, is_in_range: bool) -> None:
    """Raise an error if another host has got the address of a lease. In a range, a refused claim is a conflict."""
    if lease.is_outrun:
        raise InUseError(was_outrun(lease.at, lease.id))
    if lease.also_on and not is_in_range:
        raise InUseError(was_refused(lease))


def leftovers(
    there: Collection[int],
    held: Mapping[int, Ticket],
    returning: Collection[int],
    ended: Collection[Ticket],
    *,
    may_learn: bool,
) -> tuple[list[int], list[int]]:
    """Return the routes that a crash or a failed withdrawal has left behind, and the unexplained addresses.

    `there` are the routes of this host. Each leftover address has a ticket, which is deleted last. `may_learn` says
    that this host may still learn of further leases.
    """
    addresses = {encoded(at): at for at in there if at not in TICKETS.range}
    own = {ticket.route for ticket in held.values()}
    replaced = held.keys() | set(map(encoded, returning))
    unused, unexplained = [], []
    for left in filter(None, (read_ticket(at) for at in there if at not in own)):
        has_won = left != left.held and left.held.route in there
        address = None if has_won or left.address in held else addresses.get(left.address)
        if left.held not in ended and left.address not in replaced:
            if may_learn:
                continue
            if address is not None and left == left.held:
                unexplained.append(address)
                continue
        if address is not None:
            unused.append(address)
        unused.append(left.route)
    return unused, unexplained


def was_outrun(address: int, holder: str) -> str:
    return (
        f"{address_text(address)} of {holder} was taken while this host was off or had no route to it. {holder} must"
        f" not use the address. See who has it: `ringipam why {address_text(address)}`. Free the address there, or"
        f" give {holder} another address and release {address_text(address)} here. Once a range contains the address,"
        " it stays refused until you release it here too"
    )


def was_refused(claim: Lease) -> str:
    hosts = ", ".join(claim.also_on.split())
    return f"a repeated claim of {claim.id} is refused, as {claim.address} is in use on {hosts} too"


def came_later(address: int, holder: str) -> str:
    return f"{address_text(address)} of {holder} is also used on another host, which had it first: restart {holder}"
