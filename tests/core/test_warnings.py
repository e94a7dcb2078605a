"""The warnings in `status` and the log are correct, appear once, and end with their cause."""

from support.solo import Solo

from ringipam.api.cluster import Prime
from ringipam.api.views import ShowStatus
from ringipam.core.events import DeadlinePassed, DialFailed, LinkDown, LinkUp, Log
from ringipam.core.wire.gossip import Rumour
from ringipam.core.wire.members import Health, Member

B = "b.00000000bbbb"
C = "c.00000000cccc"
AT = "host-b:6783"


def status(solo: Solo) -> dict[str, object]:
    found = solo.answer(ShowStatus())
    assert isinstance(found, dict)
    return found


def logged(solo: Solo) -> list[str]:
    return [effect.text for effect in solo.effects if isinstance(effect, Log)]


def test_a_host_that_dials_in_after_a_restart_is_not_called_unreachable_under_the_name_it_was_launched_with() -> None:
    solo = Solo(dial=(AT,))
    solo.link(B, dialled=AT)
    solo.unlink(B)
    solo.step(DialFailed(AT, "connection refused"))
    assert AT in solo.warnings()

    solo.link(B)

    assert AT not in solo.warnings()


def test_reasons_that_alternate_while_a_host_is_away_are_logged_once_each() -> None:
    solo = Solo(dial=(AT,))
    lines = []
    for reason in ("no answer within 1.5 s", "no route to host") * 3:
        solo.step(DialFailed(AT, reason))
        lines += logged(solo)

    assert lines == [f"cannot reach {AT}: no answer within 1.5 s", f"cannot reach {AT}: no route to host"]
    assert "no route to host" in solo.warnings()


def test_a_daemon_that_stops_while_it_is_dialled_is_not_suspected_of_other_credentials() -> None:
    solo = Solo(dial=(AT,))

    for link, suspected in ((1, False), (2, True)):
        solo.step(LinkUp(link, AT, "192.0.2.9"))
        solo.step(LinkDown(link, "the other side closed the connection"))

        assert ("same credentials" in solo.warnings()) is suspected


def test_a_host_that_founds_a_ring_by_itself_says_so_until_another_one_joins() -> None:
    solo = Solo(older_ring_ms=5_000)
    solo.wait(4_999)
    assert "new ring" not in solo.warnings()

    solo.now += 1
    solo.step(DeadlinePassed())

    assert any("new ring" in line for line in logged(solo))
    assert "`ringipam connect HOST`" in solo.warnings()
    solo.restart()
    assert "new ring" in solo.warnings()
    solo.link(B)
    assert "new ring" not in solo.warnings()


def test_a_host_that_meets_nobody_after_a_start_is_warned_of_old_data_until_it_does() -> None:
    solo = Solo()
    solo.link(B)
    solo.restart()
    solo.wait(4_000)
    assert "--on-restart verify" not in solo.warnings()

    solo.wait(2_000)

    assert "--on-restart verify" in solo.warnings()
    solo.link(B)
    solo.wait(1_000)
    assert "--on-restart verify" not in solo.warnings()


def test_many_hosts_of_another_ring_are_one_reason() -> None:
    solo = Solo()
    solo.allocate("web")

    solo.link(B, cluster="other")
    solo.link(C, cluster="other")

    assert str(status(solo)["reason"]).count("another ring") == 1


def test_a_host_that_is_not_among_its_seeds_says_so() -> None:
    solo = Solo(init="seed=b,c")

    solo.submit(Prime(1_000))

    assert "does not name this host" in str(status(solo)["reason"])


def test_a_seed_that_was_launched_with_another_list_is_named() -> None:
    solo = Solo(init="seed=b,me")
    solo.submit(Prime(1_000))

    solo.link(B, cluster="", observer=True)

    assert str(status(solo)["reason"]).endswith("launched with another --init: b")


def test_former_selves_are_removed_in_one_command_as_a_removal_waits_for_those_that_it_does_not_name() -> None:
    solo = Solo()
    solo.link(B)
    dead = [Member(f"{name}.{0:012x}", "", 1, Health.DEAD, 0) for name in ("b", "me")]

    solo.receive(B, Rumour(1, (), tuple(dead)))

    assert f"`ringipam remove-peer {dead[0].peer} {dead[1].peer} --off`" in solo.warnings()


def test_a_host_that_has_not_learned_the_ring_does_not_say_that_it_is_almost_full() -> None:
    solo = Solo(init=None, dial=(AT,))
    solo.link(B, "their-ring", dialled=AT)

    solo.wait(20_000)

    assert status(solo)["reason"] == "learning the ring from its members"
    assert "is free" not in solo.warnings()
