"""Decides where an address that is unique by routes may come from, and how long to wait. No I/O."""

from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from ringipam.api.leases import Allocate, ClaimAddress
from ringipam.core.holders.exclusions import exclusions
from ringipam.core.ring.intervals import difference
from ringipam.model.address import TICKETS, Cidr, Range, enclosing
from ringipam.model.plan import Pool
from ringipam.model.tickets import Ticket, encoded, read_ticket

Single = Allocate | ClaimAddress


class Scope(NamedTuple):
    """Where an address may come from."""

    subnet: Cidr
    parts: list[Range]
    settle_s: float
    accepted: list[Range]
    """Where the address of a repeated request may lie. A holder keeps one that a pool has excluded since."""


def source_of(verb: Single, pools: Mapping[str, Pool], excluded_here: Sequence[Range] = ()) -> Scope | None:
    """Return where the address comes from, or None if the ring decides. `pools` are those that are unique by routes."""
    if isinstance(verb, ClaimAddress):
        only = [Range(verb.address, verb.address + 1)]
        if verb.settle_ms:
            settle_s = longest_wait_s(verb.settle_ms / 1000, only[0], pools)
            return Scope(enclosing(verb.address, verb.prefix_len), only, settle_s, only)
        pool = next((pool for pool in pools.values() if verb.address in pool.subnet.range), None)
        return None if pool is None else Scope(pool.subnet, only, pool.settle, only)
    avoid = [(address, address + 1) for address in verb.avoid]
    if verb.settle_ms:
        assert verb.subnet is not None
        subnet = verb.subnet
        settle_s = longest_wait_s(verb.settle_ms / 1000, verb.subnet.range, pools)
    elif verb.pool and (pool := pools.get(verb.pool)):
        subnet, settle_s = pool.subnet, pool.settle
        if not pool.gateway:  # then the first address is the gateway
            avoid.append((subnet.start + 1, subnet.start + 2))
    else:
        return None
    accepted = difference([verb.span or subnet.issuable], avoid)
    return Scope(subnet, difference(accepted, exclusions(pools.values(), excluded_here)), settle_s, accepted)


def longest_wait_s(settle_s: float, span: Range, pools: Mapping[str, Pool]) -> float:
    """Return this wait, or a longer one that a pool there names. All hosts must wait for the slowest route."""
    there = (pool for pool in pools.values() if pool.unique_by == "routes" and pool.subnet.range.intersect(span))
    return max([settle_s, *(pool.settle for pool in there)])


def nth(parts: Sequence[Range], number: int) -> int:
    """Return an address by its place in the order of all these."""
    for part in parts:
        if number < part.size:
            return part.start + number
        number -= part.size
    raise IndexError(number)


def replaced_tickets(there: Collection[int]) -> dict[int, Ticket]:
    """Return the tickets with which addresses were won, if the routes `there` have both these and their successors."""
    tickets = filter(None, map(read_ticket, there))
    won = {ticket.address: ticket for ticket in tickets if ticket != ticket.held and ticket.held.route in there}
    return {at: won[encoded(at)] for at in there if at not in TICKETS.range and encoded(at) in won}
