"""Hosts of releases before the latest are refused. `greeting.bin` is the first frame that such a host has sent."""

import pytest
from msgspec.structs import replace
from release import HERE, LATEST, RELEASES
from support.solo import Solo

from ringipam.api.leases import Allocate
from ringipam.api.views import ShowStatus
from ringipam.core.events import Close, LinkUp, Received
from ringipam.core.wire.codec import HEADER_BYTES, decode
from ringipam.core.wire.links import Hello
from ringipam.errors import RingIpamError

of_old_releases = pytest.mark.parametrize("commit", [commit for commit in RELEASES if commit != LATEST])
ADVICE = "upgrade ringipam on old"


def greeting_of(commit: str) -> Hello:
    """The host `old` has formed a ring for 10.0.0.0/24."""
    return decode((HERE / commit / "greeting.bin").read_bytes()[HEADER_BYTES:])


def dial(solo: Solo, hello: Hello, link: int) -> None:
    solo.step(LinkUp(link, "", "198.51.100.9"))
    assert any(isinstance(effect, Close) for effect in solo.step(Received(link, hello)))


@of_old_releases
def test_an_empty_host_forms_no_ring_while_an_old_host_dials_it(commit: str) -> None:
    solo = Solo(init="alone", older_ring_ms=5_000)
    request = solo.ask(Allocate("c1", None, 30_000))

    for link in range(1, 21):
        dial(solo, greeting_of(commit), link)
        solo.wait(3_000)

    assert not solo.peer.cluster
    assert isinstance(solo.answers[request], RingIpamError)
    assert ADVICE in solo.answer(ShowStatus())["reason"]


@of_old_releases
def test_a_member_goes_on_and_says_which_host_to_upgrade(commit: str) -> None:
    solo = Solo()
    solo.allocate("c1")

    dial(solo, replace(greeting_of(commit), cluster=solo.peer.cluster), link=1)

    status = solo.answer(ShowStatus())
    assert status["state"] == "ready"
    assert [warning for warning in status["warnings"] if warning.endswith(ADVICE)]
    assert not solo.peer.links.linked()


def test_the_latest_release_is_accepted() -> None:
    solo = Solo(init="alone", older_ring_ms=5_000)
    hello = greeting_of(LATEST)
    solo.step(LinkUp(1, "", "198.51.100.9"))

    solo.step(Received(1, hello))

    assert solo.peer.links.linked() == [hello.peer]
