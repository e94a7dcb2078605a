"""Peers of different releases: the protocol of a link, ignored messages, and refusals (docs/design/members.md,
"Gossip")."""

from collections.abc import Sequence
from dataclasses import replace

import pytest
from support.solo import Solo
from support.verbs import answer, restart, submit, warnings
from support.worlds import with_old_host

from ringipam.api.cluster import Apply, Prime
from ringipam.api.views import ShowPeers, ShowStatus
from ringipam.core.events import Close, Effect, LinkUp, Log, NotUnderstood, Received, Send
from ringipam.core.wire.gossip import DocumentVersion
from ringipam.core.wire.limits import PROTOCOL_MAX, PROTOCOL_MIN
from ringipam.core.wire.links import Hello, Refused
from ringipam.errors import PeerError
from ringipam.model.plan import Plan, Pool
from sim.assembly import World
from sim.world.releases import ARCHIVE, released

PEER = "h2.00000000bbbb"
NEW = PROTOCOL_MAX + 1
KIND = 4_711


def greet(solo: Solo, lowest: int, highest: int, link: int = 1) -> list[Effect]:
    """Let `PEER` greet over a new link, with these protocols."""
    solo.step(LinkUp(link, "", "192.0.2.9"))
    hello = Hello(lowest, highest, PEER, solo.settings.ranges, solo.peer.cluster, "h2:6783", 1, False, link)
    return solo.step(Received(link, hello))


def ring_of_one() -> Solo:
    solo = Solo()
    solo.allocate("c1")
    return solo


def shown(solo: Solo) -> dict[str, object]:
    """The entry of the only other host in the output of `peers`."""
    peers = solo.answer(ShowPeers())
    assert isinstance(peers, dict)
    assert isinstance(peers["peers"], list)
    [peer] = peers["peers"]
    assert isinstance(peer, dict)
    return peer


def logged(effects: Sequence[Effect]) -> list[str]:
    return [effect.text for effect in effects if isinstance(effect, Log)]


@pytest.mark.parametrize("highest", [PROTOCOL_MAX, NEW, NEW + 7])
def test_a_link_speaks_the_newest_protocol_that_both_ends_know(highest: int) -> None:
    solo = ring_of_one()

    greet(solo, PROTOCOL_MIN, highest)

    assert shown(solo)["protocol"] == PROTOCOL_MAX


def test_what_only_a_newer_peer_knows_is_ignored_counted_and_told_once() -> None:
    solo = ring_of_one()
    greet(solo, PROTOCOL_MIN, NEW)

    lines = [text for _ in range(100) for text in logged(solo.step(NotUnderstood(1, KIND)))]

    assert len(lines) == 1
    assert f"speaks protocol {NEW}" in lines[0]
    assert shown(solo)["ignored"] == 100
    assert shown(solo)["linked"] is True
    greet(solo, PROTOCOL_MIN, NEW, link=2)
    assert not logged(solo.step(NotUnderstood(2, KIND))), "a new connection with the same peer tells nothing new"


def test_a_peer_of_our_own_protocol_has_no_unknown_kinds() -> None:
    solo = ring_of_one()
    greet(solo, PROTOCOL_MIN, PROTOCOL_MAX)

    with pytest.raises(PeerError, match=str(KIND)):
        solo.step(NotUnderstood(1, KIND))


def test_nothing_unknown_is_taken_before_the_greeting() -> None:
    solo = ring_of_one()
    solo.step(LinkUp(1, "", "192.0.2.9"))

    with pytest.raises(PeerError):
        solo.step(NotUnderstood(1, KIND))


def test_what_comes_over_a_link_that_is_gone_is_nobodys_fault() -> None:
    assert ring_of_one().step(NotUnderstood(9, KIND)) == []


@pytest.mark.parametrize(
    ("lowest", "highest", "older", "way_back"),
    [(NEW, NEW + 1, "me", ", or put back on h2 the release that it ran before"), (0, PROTOCOL_MIN - 1, "h2", "")],
)
def test_hosts_with_no_protocol_in_common_are_told_which_of_them_to_upgrade(
    lowest: int, highest: int, older: str, way_back: str
) -> None:
    solo = ring_of_one()

    effects = greet(solo, lowest, highest)

    [said] = [effect.message for effect in effects if isinstance(effect, Send) and isinstance(effect.message, Refused)]
    assert said.reason.endswith(f"upgrade ringipam on {older}{way_back}")
    assert any(isinstance(effect, Close) for effect in effects)
    status = solo.answer(ShowStatus())
    assert isinstance(status, dict)
    assert status["state"] == ("refusing" if older == "me" else "ready"), "only the older one has to change"
    assert said.reason in str(status["reason"] if older == "me" else status["warnings"])
    assert status["serving"] is True, "its own containers are served all the same"


def test_the_other_side_of_a_refusal_shows_the_same_reason() -> None:
    solo = ring_of_one()
    greet(solo, PROTOCOL_MIN, PROTOCOL_MAX)

    solo.step(Received(1, Refused("upgrade ringipam on me")))

    status = solo.answer(ShowStatus())
    assert isinstance(status, dict)
    assert "h2" in str(status["reason"])
    assert "upgrade ringipam on me" in str(status["reason"])


def test_hosts_that_are_linked_and_have_no_ring_yet_are_shown() -> None:
    solo = Solo(init="consensus=3")
    solo.link(PEER, cluster="")

    shown = solo.answer(ShowPeers())

    assert isinstance(shown, dict)
    assert [(peer["name"], peer["state"]) for peer in shown["peers"]] == [("h2", "alive")]


def releases_seen_by_h1(*, older: str = "", unlinked: str = "") -> dict[str, tuple[str, bool]]:
    core = released(ARCHIVE) if older else None
    world = World(released=core, start=False)
    for name, host in world.hosts.items():
        host.core = core if name == older else None
        host.settings = replace(host.settings, release="0.7.3")
        host.start()
    submit(world, "h1", Prime(10_000))
    world.run_for(10_000)
    if unlinked:
        world.network.cut_between(["h1"], [unlinked])
        world.run_for(60_000)
    request = world.ask("h1", ShowPeers())
    world.run_for(100)
    return {peer["name"]: (peer["release"], peer["linked"]) for peer in request.answer["peers"]}


def test_peers_names_the_release_before() -> None:
    assert releases_seen_by_h1(older="h3") == {"h2": ("0.7.3", True), "h3": (released(ARCHIVE).version, True)}


def test_peers_names_the_release_of_a_host_without_a_link() -> None:
    assert releases_seen_by_h1(unlinked="h3") == {"h2": ("0.7.3", True), "h3": ("0.7.3", False)}


def test_a_stored_note_about_a_host_of_release_0_3_is_harmless() -> None:
    solo = ring_of_one()
    solo.peer.shared.learn([DocumentVersion(f"older/{PEER}", 1, PEER, "1")], PEER)
    solo.answer(Apply(Plan({"pods": Pool("10.0.0.128/25")})))

    solo.restart()

    assert solo.peer.shared.contents[f"older/{PEER}"] == "1"
    assert list(solo.peer.planned.plan.pool) == ["pods"]
    assert solo.answer(ShowStatus())["warnings"] == []


def test_a_member_that_is_refused_for_its_release_is_not_shown_as_alive(monkeypatch: pytest.MonkeyPatch) -> None:
    world = with_old_host()
    world.crash("h1")
    monkeypatch.setattr(released(ARCHIVE).module("core.members.links"), "PROTOCOL_MAX", PROTOCOL_MIN - 1)
    world.crash("h3")
    restart(world, "h2", run_ms=0)
    world.restart("h3")

    world.run_for(30_000)

    assert {peer["name"]: peer["state"] for peer in answer(world, "h2", ShowPeers())["peers"]}["h3"] == "dead"
    assert warnings(world, "h2", "upgrade ringipam on h3")
