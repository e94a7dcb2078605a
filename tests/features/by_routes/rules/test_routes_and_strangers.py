"""An address that something else on the network uses is not chosen by routes (S37)."""

from support.solo import Solo, ip
from support.strangers import PRINTER, Network

from ringipam.errors import InUseError
from ringipam.features.by_routes.requests import LeaseChecked, RecordLease
from ringipam.model.address import parse_cidr


def test_an_address_that_is_unique_by_routes_is_searched_first() -> None:
    network = Network(Solo(), "10.60.0.9", near=(parse_cidr("10.60.0.0/24"),))
    taken, free = (
        RecordLease("", "c1", ip(one), 24, "container", {}, dry_run=True) for one in ("10.60.0.9", "10.60.0.8")
    )
    assert network.answer(taken) == network.answer(free) == LeaseChecked(is_searching=True)

    network.look(dict.fromkeys([taken.address], PRINTER) | {free.address: ""})

    network.refusal(taken, InUseError)
    assert network.answer(free) == LeaseChecked(is_searching=False)
