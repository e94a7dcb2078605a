"""Which hosts are dialled and probed, and what `forget` changes."""

import pytest
from support.peers import C
from support.solo import Solo

from ringipam.api.cluster import Connect, Forget, Prime
from ringipam.core.events import DialFailed, Received
from ringipam.core.wire.gossip import Rumour
from ringipam.core.wire.links import Envelope
from ringipam.core.wire.members import Ack, Health, Introduce, Member, Ping

B = "b.00000000bbbb"


def test_s5_forgetting_the_listed_peers_does_not_make_a_ring_of_one() -> None:
    solo = Solo(init=None, dial=("b:1", "c:1"))
    solo.submit(Forget("b:1"))
    solo.submit(Forget("c:1"))
    solo.submit(Prime(20_000))

    solo.wait(10_000)

    assert not solo.peer.cluster


def test_probes_go_on_however_many_members_are_dead() -> None:
    solo = Solo()
    solo.link(B)
    dead = tuple(Member(f"d{n}.{n:012x}", f"d{n}:1", 3, Health.DEAD, ()) for n in range(100))
    solo.receive(B, Rumour(1, (), dead))
    solo.sent.clear()

    for _ in range(10):
        solo.wait(1_000)
        for ping in [body for body in solo.sent_to(B) if isinstance(body, Ping)][-1:]:
            solo.step(Received(1, Envelope(solo.ring_id(), Ack(ping.sequence))))

    assert sum(isinstance(body, Ping) for body in solo.sent_to(B)) >= 8


def test_a_host_that_came_by_itself_is_not_warned_of_as_unreachable() -> None:
    solo = Solo(dial=(f"{B}:6783",))
    solo.step(DialFailed(f"{B}:6783", "no route to host"))
    assert solo.warnings() == f"cannot reach {B}:6783: no route to host"

    solo.link(B)

    assert solo.warnings() == ""


@pytest.mark.parametrize("has_connected", [False, True])
def test_a_silent_member_keeps_its_own_warning_only_if_its_machine_answers(has_connected: bool) -> None:
    solo = Solo(dial=("c:6783",))
    solo.link(B)
    solo.receive(B, Rumour(1, (), (Member(C, "c:6783", 1, Health.DEAD, ()),)))
    solo.wait(70_000)

    solo.step(DialFailed("c:6783", "the reason", has_connected=has_connected))

    assert "for more than a minute" in solo.warnings()
    assert ("cannot reach c:6783: the reason" in solo.warnings().splitlines()) == has_connected


def test_many_dead_members_do_not_keep_a_live_one_from_being_dialled() -> None:
    solo = Solo()
    solo.link(B)
    dead = tuple(Member(f"d{n}.{n:012x}", f"d{n}:1", 3, Health.DEAD, ()) for n in range(60))
    solo.receive(B, Rumour(1, (), dead))
    solo.receive(B, Rumour(2, (), (Member(C, "c:6783", 1, Health.ALIVE, ()),)))

    seen: set[str] = set()
    for _ in range(300):
        solo.wait(200)
        dialled, solo.dialled = solo.dialled, []
        seen.update(dialled)
        for address in dialled:
            solo.step(DialFailed(address, "refused"))

    assert "c:6783" in seen


def test_an_address_that_is_none_does_not_keep_another_from_being_forgotten() -> None:
    solo = Solo(init="consensus=3")
    solo.link(B)
    solo.receive(B, Introduce(Member(C, "no [address", 0, Health.ALIVE, ())))
    solo.answer(Connect("192.0.2.9:6783"))

    assert solo.answer(Forget("192.0.2.9")) is None


def fail_dials(solo: Solo, address: str, seconds: int) -> int:
    """Let each dial of an address fail for some time. Returns how many there were."""
    failed = 0
    for _ in range(seconds):
        if address in solo.dialled:
            solo.dialled.clear()
            solo.step(DialFailed(address, "no route to host"))
            failed += 1
        solo.wait(1_000)
    return failed


def test_a_host_behind_nat_is_neither_dialled_nor_warned_of_while_it_is_linked() -> None:
    solo = Solo()
    solo.link(B)
    solo.restart()
    assert fail_dials(solo, f"{B}:6783", 5) > 1
    assert "cannot reach" in solo.warnings()

    solo.link(B)
    solo.hear(B)

    assert fail_dials(solo, f"{B}:6783", 20) == 1
    assert "cannot reach" not in solo.warnings()

    solo.replies.clear()
    solo.unlink(B)

    assert fail_dials(solo, f"{B}:6783", 5) > 1


def test_a_linked_host_is_not_warned_of_under_its_name() -> None:
    solo = Solo(dial=("b.example.org:6783",))
    solo.link(B)

    assert fail_dials(solo, "b.example.org:6783", 3)
    assert "cannot reach" not in solo.warnings()


def test_the_warning_of_an_address_ends_when_a_linked_host_moves_there() -> None:
    solo = Solo(dial=("10.9.9.9:6783",))
    solo.link(B)
    assert fail_dials(solo, "10.9.9.9:6783", 3)
    assert "cannot reach" in solo.warnings()

    solo.unlink(B)
    solo.link(B, listens_at="10.9.9.9:6783", incarnation=2)
    fail_dials(solo, "10.9.9.9:6783", 5)

    assert "cannot reach" not in solo.warnings()


def test_connect_dials_the_address_of_a_linked_host_again() -> None:
    solo = Solo()
    solo.link(B)
    solo.restart()
    solo.wait(3_000)
    solo.link(B)
    solo.hear(B)
    assert fail_dials(solo, f"{B}:6783", 5) == 1

    solo.answer(Connect(f"{B}:6783"))

    assert solo.dialled == [f"{B}:6783"]


def test_a_third_hosts_view_of_an_address_counts_only_without_a_direct_link() -> None:
    solo = Solo()
    solo.link(B)
    solo.link(C)
    seen_by_c = Member(B, "192.168.1.10:6783", 5, Health.ALIVE, ())

    solo.receive(C, Rumour(1, (), (seen_by_c,)))
    assert solo.peer.state.members.get(B) == seen_by_c._replace(address=f"{B}:6783")

    solo.unlink(B)
    solo.receive(C, Rumour(2, (), (seen_by_c._replace(incarnation=6),)))
    assert solo.peer.state.members.get(B).address == seen_by_c.address
