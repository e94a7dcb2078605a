"""Which role and which range `setup` chooses."""

import pytest

from ringipam.core.wire.limits import PROTOCOL_MAX, PROTOCOL_MIN
from ringipam.core.wire.links import Hello
from ringipam.errors import RequestError
from ringipam.features.setup.greetings import Answer
from ringipam.features.setup.ranges import overlaps, propose
from ringipam.features.setup.roles import Role, choose
from ringipam.model.address import Cidr, parse_cidr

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


def test_a_chosen_range_that_is_in_use_gets_a_warning() -> None:
    (warning,) = overlaps(A + B, {parse_cidr("10.9.0.53/32"): "a name server"})

    assert "10.9.0.0/16 overlaps 10.9.0.53/32 (a name server)" in warning
