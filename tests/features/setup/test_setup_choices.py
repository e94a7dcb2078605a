"""Which role and which range `setup` chooses."""

from typing import Any

import pytest

from ringipam.core.wire.limits import PROTOCOL_MAX, PROTOCOL_MIN
from ringipam.core.wire.links import Hello
from ringipam.errors import RequestError
from ringipam.features.setup.greetings import Answer
from ringipam.features.setup.ranges import Surroundings, notes, overlaps, propose
from ringipam.features.setup.roles import Role, choose
from ringipam.model.address import Cidr, parse_address, parse_cidr
from ringipam.model.config import Config
from ringipam.model.prefixes import OtherPath

A, B = (parse_cidr("10.32.0.0/12"),), (parse_cidr("10.9.0.0/16"),)
DOWN = Answer("h8:6783", problem="no answer")
FOREIGN = Answer("h9:6783", problem="wrong password", is_foreign=True)


def host(name: str, cluster: str = "", ranges: tuple[Cidr, ...] = A, observer: bool = False) -> Answer:
    return Answer(f"{name}:6783", Hello(PROTOCOL_MIN, PROTOCOL_MAX, f"{name}.0a", ranges, cluster, "", 0, observer, 1))


@pytest.mark.parametrize(
    ("wanted", "answers", "role"),
    [
        ((), [DOWN, host("h2"), host("h3", "ring")], Role("join", A, "ring")),
        (A, [host("h2", "ring", observer=True)], Role("join", A, "ring")),
        ((), [host("h2"), DOWN], Role("together", A)),
        (A, [DOWN], Role("together", A)),
        ((), [DOWN], None),
        (A, [host("h2", ranges=(), observer=True)], None),
    ],
)
def test_a_host_that_names_others_never_begins_alone(
    wanted: tuple[Cidr, ...], answers: list[Answer], role: Role | None
) -> None:
    assert choose("h1", wanted, answers) == role


@pytest.mark.parametrize(
    ("wanted", "answers", "reason"),
    [
        (A, [host("h2", "ring"), FOREIGN], "wrong password"),
        ((), [host("h2", "ring"), host("h3", "other")], "different rings"),
        (B, [host("h2", "ring")], "leave out --iprange"),
        (B, [host("h2")], "the same --iprange"),
        ((), [host("h2"), host("h3", ranges=B)], "the same --iprange"),
        ((), [host("h1", "ring")], "--name"),
    ],
)
def test_hosts_that_do_not_fit_are_refused(wanted: tuple[Cidr, ...], answers: list[Answer], reason: str) -> None:
    with pytest.raises(RequestError, match=reason):
        choose("h1", wanted, answers)


@pytest.mark.parametrize(
    ("used", "proposed"),
    [
        ("192.168.1.0/24 fd00::/64", "10.32.0.0/12"),
        ("10.47.0.53/32", "10.48.0.0/12"),
        ("10.0.0.0/10 10.64.0.0/12", "10.112.0.0/12"),
        ("10.0.0.0/8", "100.64.0.0/12"),
        ("10.0.0.0/8 100.64.0.0/10", "172.16.0.0/16"),
        ("10.0.0.0/8 100.64.0.0/10 172.16.0.0/12", "None"),
    ],
)
def test_the_proposed_range_is_free(used: str, proposed: str) -> None:
    assert str(propose(map(parse_cidr, used.split()))) == proposed


def card(prefix: str) -> OtherPath:
    return OtherPath(parse_cidr(prefix), "eth0")


def said(paths: list[OtherPath], *, is_founder: bool, server: str = "", **options: Any) -> tuple[list[str], list[str]]:
    """Return the notes and the warnings about the range 10.9.0.0/16."""
    (whole,) = B
    near = Surroundings(paths, {parse_cidr(f"{server}/32"): "a name server"} if server else {})
    given = Config(iprange=str(whole), name="h1", **options)
    warnings = overlaps(whole, near, given, is_founder=is_founder)
    return list(notes(whole, near, is_founder=is_founder)), list(warnings)


@pytest.mark.parametrize("is_founder", [True, False])
def test_an_address_that_no_path_reveals_is_to_be_excluded_on_one_host(is_founder: bool) -> None:
    _, (warning,) = said([card("192.168.1.0/24")], is_founder=is_founder, server="10.9.0.53")

    assert warning.startswith("10.9.0.0/16 overlaps 10.9.0.53/32 (a name server)")
    assert warning.endswith("--exclude on one host")
    assert said([], is_founder=is_founder, server="10.9.0.53", exclude="10.9.0.0/24") == ([], [])


@pytest.mark.parametrize("is_founder", [True, False])
@pytest.mark.parametrize(("network", "words"), [("10.9.0.0/24", "leaves that alone"), ("10.9.0.0/16", "no routes")])
def test_a_network_inside_the_range_or_equal_to_it_gets_only_a_note(is_founder: bool, network: str, words: str) -> None:
    (note,), warnings = said([card(network)], is_founder=is_founder, server="10.9.0.53")

    assert f"{network} (eth0)" in note
    assert words in note
    assert warnings == []


def test_a_founder_is_told_that_a_range_inside_its_own_network_gets_no_routes() -> None:
    told, (warning,) = said([card("10.0.0.0/8")], is_founder=True)

    assert told == []
    assert "gets no routes, as it is inside this host's network 10.0.0.0/8 (eth0)" in warning
    assert "`ringipam range use 10.9.0.0/16`" in warning


def test_a_range_that_is_a_part_of_the_default_subnet_gets_no_warning() -> None:
    assert said([card("10.8.0.0/15")], is_founder=True, subnet="10.8.0.0/15") == ([], [])


def test_a_founder_is_warned_of_a_larger_network_behind_a_router() -> None:
    route = OtherPath(parse_cidr("10.0.0.0/8"), "eth0", parse_address("192.168.1.1"))

    _, (warning,) = said([route], is_founder=True)

    assert warning.startswith("10.9.0.0/16 overlaps 10.0.0.0/8 (a route on eth0)")


def test_a_host_that_joins_from_a_larger_network_is_told_that_it_blocks_nothing() -> None:
    (note,), warnings = said([card("10.0.0.0/8")], is_founder=False)

    assert note.startswith("10.9.0.0/16 lies inside 10.0.0.0/8 (eth0), which blocks nothing")
    assert warnings == []
