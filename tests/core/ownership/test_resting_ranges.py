"""A range in which other hosts have only resting addresses does not keep a request from the next range."""

from support.peers import B
from support.solo import Solo, granted

from ringipam.api.leases import Allocate
from ringipam.core.wire.space import Denial, Denied, SpaceRequest


def asked_of_a_donor(*reasons: Denial) -> tuple[Solo, int, list[int]]:
    """The donor owns both ranges, and has one answer for each. Also returns the numbers of the ranges asked for."""
    solo, asked = Solo("10.0.0.0/30 10.1.0.0/30"), []
    solo.link(B)
    ranges = [one.issuable for one in solo.settings.ranges]
    for number, wanted in enumerate(2 * ranges, 1):  # a donor gives half of what it has
        granted(solo.receive(B, SpaceRequest(number, *wanted, 1, False, True, 1_000)))

    def refuse(body):
        if isinstance(body, SpaceRequest):
            asked.append(ranges.index((body.start, body.end)))
            return Denied(body.number, reasons[asked[-1]], "", (), 2)
        return None

    solo.replies[B] = refuse
    waiting = solo.ask(Allocate("c1", None, 5_000))
    solo.wait(1_000)
    return solo, waiting, asked


def test_the_next_range_is_asked_for_at_once() -> None:
    _, _, asked = asked_of_a_donor(Denial.RESTING, Denial.NOT_YET)

    assert asked[:2] == [0, 1]


def test_if_the_next_range_is_full_the_request_waits_for_the_rest_to_end() -> None:
    solo, waiting, asked = asked_of_a_donor(Denial.RESTING, Denial.NO_SPACE)

    assert waiting not in solo.answers
    assert asked[:4] == [0, 1, 0, 0]
    assert len(asked) < 10
