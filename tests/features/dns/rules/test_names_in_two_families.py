"""The addresses of one container do not hide each other, if only one of them is its tenant's."""

import pytest

from ringipam.features.dns.candidates import Candidate
from ringipam.features.dns.families import other_halves
from ringipam.features.dns.messages import Record
from ringipam.model.address import parse_address
from ringipam.model.zones import Kind, Named, Zone


def db(host: str, address: str, **labels: str) -> Candidate:
    return Named(Zone(Kind.INSIDE)._replace(**labels), (host, Record("db", parse_address(address))))


OF_ACME = db("h1", "10.0.1.2", tenant="acme")
PLAIN6 = db("h1", "fd00::2")


@pytest.mark.parametrize(("found", "hidden"), [(OF_ACME, PLAIN6), (PLAIN6, OF_ACME)])
def test_each_address_brings_the_other(found: Candidate, hidden: Candidate) -> None:
    assert other_halves([found], [found, hidden]) == [hidden]


@pytest.mark.parametrize(
    "others",
    [
        pytest.param([db("h2", "fd00::2")], id="on another host"),
        pytest.param([db("h1", "fd00::2", project="shop")], id="in a project"),
        pytest.param([db("h1", "fd00::2", tenant="globex")], id="of another tenant"),
        pytest.param([db("h1", "10.0.0.2"), PLAIN6], id="with both families"),
    ],
)
def test_another_container_stays_hidden(others: list[Candidate]) -> None:
    assert other_halves([OF_ACME], [OF_ACME, *others]) == []
