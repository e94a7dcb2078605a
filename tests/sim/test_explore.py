"""Exploration finds no violation in the sound core."""

from collections.abc import Callable

import pytest
from support.exploring import bounded

from ringipam.core.settings import Settings
from ringipam.core.wire.election import Promise, Rejected
from ringipam.core.wire.fields import Body
from ringipam.core.wire.gossip import Ranges
from ringipam.core.wire.links import Envelope
from ringipam.core.wire.members import Introduced
from ringipam.core.wire.rounds import DenyRemoval, LeaveConfirmed, LeaveNotice, RoundOver
from ringipam.core.wire.space import Denial, Denied, Grant
from sim.__main__ import main
from sim.explore.node import Hosts, Node, Wait
from sim.explore.search import Result, Search, explore
from sim.explore.worlds import BY_NAME, WORLDS, World

pytestmark = pytest.mark.long


DANGER_STATES = 300, 3_000, 15_000
"""A search is repeated with the next limit, until it has been in all situations."""


# ── the core as it is ────────────────────────────────────────────────────────────────────────────


def counts(result: Result) -> tuple[int, int, int, int]:
    return result.states, result.transitions, result.host_states, result.depth


@pytest.mark.beyond_ci
@pytest.mark.slow
@pytest.mark.parametrize("world", WORLDS, ids=lambda world: world.name)
def test_nothing_is_broken_a_few_steps_into_any_world(world: World) -> None:
    """`make explore` goes much further."""
    result = explore(world, depth=5)

    assert result.violation is None, "\n".join((result.violation or "", *result.trace))
    assert result.depth == 5
    assert result.states > 20


def test_a_small_world_is_explored_to_its_end() -> None:
    result = explore(bounded("grant", crashes=0, copies=0))

    assert result.violation is None
    assert result.exhausted


@pytest.mark.beyond_ci
def test_exploring_again_gives_the_same_counts() -> None:
    first, second = (explore(BY_NAME["claim"], depth=5) for _ in range(2))

    assert counts(first) == counts(second)


@pytest.mark.beyond_ci
def test_what_may_happen_more_often_leads_to_more_states() -> None:
    sizes = [explore(bounded("grant", crashes=crashes, copies=0), depth=4).states for crashes in (0, 1)]
    sizes += [explore(bounded("grant", crashes=1, copies=1), depth=4).states]

    assert sizes == sorted(set(sizes))


def danger(name: str, *situations: Callable[[Body], bool], **limits: object) -> object:
    return pytest.param(bounded(name, **limits), situations, id=name)


def granted(body: Body) -> bool:
    return isinstance(body, Grant)


def refused_as_it_is_in_use(body: Body) -> bool:
    return isinstance(body, Denied) and body.reason is Denial.IN_USE


def a_rest_travels(body: Body) -> bool:
    return isinstance(body, Grant) and bool(body.rests)


def old_news_is_sent(body: Body) -> bool:
    return isinstance(body, Ranges) and body.answer


def an_acceptor_tells_what_it_accepted(body: Body) -> bool:
    return isinstance(body, Promise) and body.accepted is not None


def a_lower_ballot_comes_too_late(body: Body) -> bool:
    return isinstance(body, Rejected) and body.promised is not None


def a_witness_vouches(body: Body) -> bool:
    return isinstance(body, Introduced)


def somebody_is_bound_to_another_round(body: Body) -> bool:
    return isinstance(body, DenyRemoval) and body.coordinator != ""


def an_epoch_was_seen_already(body: Body) -> bool:
    return isinstance(body, DenyRemoval) and body.seen > 0


def a_round_is_aborted(body: Body) -> bool:
    return isinstance(body, RoundOver) and not body.done


def a_takeover_is_above_another(body: Body) -> bool:
    return isinstance(body, RoundOver) and any(segment.claim.epoch > 1 for segment in body.segments)


def an_heir_confirms(body: Body) -> bool:
    return isinstance(body, LeaveNotice) and body.gifts != ()


def nobody_wants_to_inherit(body: Body) -> bool:
    return isinstance(body, LeaveConfirmed) and not body.willing


@pytest.mark.beyond_ci
@pytest.mark.parametrize(
    ("world", "situations"),
    [
        danger("grant", granted, crashes=0),
        danger("claim", refused_as_it_is_in_use, waits=0, copies=0),
        danger("release-and-move", a_rest_travels, copies=0, requests=4),
        danger("three-grants", old_news_is_sent, requests=1),
        danger("election-in-a-line", an_acceptor_tells_what_it_accepted, a_lower_ballot_comes_too_late, crashes=0),
        danger("newcomer", a_witness_vouches, granted, waits=0),
        danger(
            "removal",
            somebody_is_bound_to_another_round,
            an_epoch_was_seen_already,
            a_round_is_aborted,
            ends_well=False,
        ),
        danger("removal-upon-removal", a_takeover_is_above_another, ends_well=False),
        danger("leave", an_heir_confirms),
        danger("two-leave", nobody_wants_to_inherit, ends_well=False, waits=0),
    ],
)
def test_worlds_get_to_where_it_is_dangerous(world: World, situations: tuple[Callable[[Body], bool], ...]) -> None:
    def missed(states_max: int) -> list[str]:
        search = Search(world, lambda _: None)
        assert search.run(20, states_max).violation is None
        messages = (packet.message for packet in search.hosts.packets)
        bodies = [message.body for message in messages if isinstance(message, Envelope)]
        return [situation.__name__ for situation in situations if not any(map(situation, bodies))]

    assert [] in map(missed, DANGER_STATES), missed(DANGER_STATES[-1])


class Doubting(Hosts):
    """Keeps two more images of each state, which were reached by other paths."""

    def __init__(self, settings: list[Settings], *, quick_disks: bool) -> None:
        super().__init__(settings, quick_disks=quick_disks)
        self.others: dict[int, list[bytes]] = {}

    def _number(self, place: int, node: Node) -> int:
        number = super()._number(place, node)
        others = self.others.setdefault(number, [])
        if len(others) < 3:
            others.append(self._shared.dump(node))
        return number


@pytest.mark.beyond_ci
@pytest.mark.parametrize(("world", "depth"), [("lost-grant", 7), ("restart-and-move", 5), ("newcomer", 8)])
def test_states_that_count_as_one_behave_as_one(monkeypatch: pytest.MonkeyPatch, world: str, depth: int) -> None:
    monkeypatch.setattr("sim.explore.search.Hosts", Doubting)
    search = Search(BY_NAME[world], lambda _: None)
    hosts = search.hosts
    assert isinstance(hosts, Doubting)
    assert search.run(depth, None).violation is None

    compared = 0
    for (local, happening), outcomes in list(hosts.outcomes.items()):
        for image in hosts.others[local][1:]:
            assert hosts.work_out(local, image, happening) == outcomes
            compared += 1

    assert compared > 100


def test_a_host_that_is_gone_answers_nothing_and_is_answered_nothing() -> None:
    search = Search(BY_NAME["three-coordinators"], lambda _: None)
    search.run(6, 1_000)

    dead = [number for number, local in enumerate(search.hosts.locals) if not local.image]
    assert len(dead) == 3
    assert all(search.hosts.after(local, Wait(1_000)) == () for local in dead)


# ── the command ──────────────────────────────────────────────────────────────────────────────────


def test_the_command_says_how_much_it_saw(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["explore", "--world", "grant", "--depth", "4", "--crashes", "0"]) == 0

    row = next(line.split() for line in capsys.readouterr().out.splitlines() if line.startswith("grant"))
    assert row[1:4] == ["2", "3", "0"]
    assert row[9:12] == ["4", "to", "there"]


@pytest.mark.parametrize("arguments", [["--world", "atlantis"], ["--depth", "-1"], ["--states", "many"]])
def test_wrong_usage_exits_2(arguments: list[str]) -> None:
    with pytest.raises(SystemExit) as exit_:
        main(["explore", *arguments])

    assert exit_.value.code == 2
