"""Hosts that share addresses by routes alone never keep one twice (docs/edge.md)."""

from hypothesis import given
from hypothesis import strategies as st

from ringipam.core.holders.kinds.routed import Seen, has_won, may_keep
from ringipam.model.address import IPV4, parse_address
from ringipam.model.tickets import encoded, new_ticket, read_ticket

DELAY_MAX = 100
"""A route takes at most this long to another host, and each host waits for twice as long."""
times = st.integers(0, 3 * DELAY_MAX)


@given(st.lists(st.tuples(times, st.integers(0, 5)), min_size=2, max_size=6), st.data())
def test_of_hosts_that_want_the_same_address_one_at_most_keeps_it(
    wishes: list[tuple[int, int]], data: st.DataObject
) -> None:
    """The clocks of the hosts, which decide the numbers of their tickets, may differ as much as they like."""
    hosts = range(len(wishes))
    number = [clock * len(wishes) + host for host, (_, clock) in enumerate(wishes)]
    delay = {(one, other): data.draw(st.integers(1, DELAY_MAX)) for one in hosts for other in hosts}
    began: dict[int, int] = {}
    ended: dict[int, int] = {}
    keeping: set[int] = set()

    def seen(host: int, now: int) -> set[int]:
        """The numbers of the other tickets whose routes this host has."""
        return {
            number[other]
            for other, at in began.items()
            if other != host
            and at + delay[other, host] <= now
            and (other not in ended or ended[other] + delay[other, host] > now)
        }

    steps = [(wishes[host][0], 0, host) for host in hosts]
    for now, is_check, host in iter(lambda: steps.pop(steps.index(min(steps))) if steps else None, None):
        if not is_check and not seen(host, now):  # else it chooses another address
            began[host] = now
            steps.append((now + 2 * DELAY_MAX, 1, host))
        elif is_check and may_keep(number[host], seen(host, now), is_elsewhere=False):
            keeping.add(host)
        elif is_check:
            ended[host] = now

    assert keeping == {min(began, key=number.__getitem__)}


@given(st.integers(0, (1 << 128) - 1), st.integers(0, 1 << 40), st.integers(0, (1 << 32) - 1))
def test_a_ticket_is_read_from_its_route(address: int, now_s: int, chance: int) -> None:
    ticket = new_ticket(address, now_s, chance)

    assert read_ticket(ticket.route) == ticket
    assert ticket.address == encoded(address)


def test_the_ticket_of_an_ipv4_address_is_its_own() -> None:
    assert {encoded(IPV4 + number) for number in range(1000)} == set(range(1000))
    assert read_ticket(parse_address("fd00::1")) is None


def test_an_address_that_leads_to_a_host_without_tickets_is_given_up() -> None:
    assert may_keep(5, (), is_elsewhere=False)
    assert not may_keep(5, (), is_elsewhere=True)


def test_a_candidate_needs_its_ticket_and_no_route_that_leads_to_somebody_else() -> None:
    alone = Seen({5}, is_elsewhere=False, is_foreign=False, leads_to_holder=False)

    assert has_won(5, alone)
    assert not has_won(5, alone._replace(numbers=()))
    for routed in alone._replace(is_elsewhere=True), alone._replace(is_foreign=True):
        assert not has_won(5, routed)
        assert has_won(5, routed._replace(leads_to_holder=True))
