"""While a member may still run a release that cannot talk to this one, nobody is removed (safety.md S31)."""

from dataclasses import replace

import msgpack
import pytest
from support.peers import B
from support.removal import A, X, asking
from support.solo import Solo

from ringipam.api.cluster import RemovePeers
from ringipam.api.views import ShowStatus
from ringipam.core import keys
from ringipam.core.durable import PutMember
from ringipam.core.events import LinkUp, Received
from ringipam.core.wire.codec import decode
from ringipam.core.wire.gossip import Members
from ringipam.core.wire.members import Health, Member
from ringipam.core.wire.rounds import AskRemoval, DenyRemoval, PromiseRemoval
from ringipam.errors import RequestError

OTHER_RING = "x.0000000000ff"


def upgraded(*silent: str, verify: bool = False) -> Solo:
    """A peer that was upgraded and is linked to B. It has not heard the `silent` peers since."""
    solo = Solo("10.0.0.0/28", init="observer")
    solo.link(B, cluster="thering")
    for peer in silent:
        solo.stored.apply(PutMember(peer, ""))
    solo.stored.meta[keys.NOT_UPGRADED.name] = " ".join(silent)
    solo.settings = replace(solo.settings, verify=verify)
    solo.restart()
    solo.link(B, cluster="thering")
    solo.receive(B, Members(tuple(Member(peer, "", 0, Health.DEAD, ()) for peer in silent if peer != A), ()))
    return solo


def removal(solo: Solo, *peers: str, force: bool = False) -> object:
    return solo.answers.get(solo.ask(RemovePeers(peers, off=True, force=force, timeout_ms=10_000)))


def test_a_host_is_removed_only_after_all_others_were_heard() -> None:
    solo = upgraded(A, X)

    refused = removal(solo, X, force=True)
    assert isinstance(refused, RequestError)
    assert "nobody can be removed before a is upgraded too" in refused.message

    solo.receive(B, Members((Member(A, "a:6783", 1, Health.ALIVE, ()),), ()))
    assert solo.stored.meta[keys.NOT_UPGRADED.name] == X
    refused = removal(solo, X)
    assert isinstance(refused, RequestError)
    assert "If that machine is gone for good, or is upgraded as a new peer, add --force" in refused.message
    removal(solo, X, force=True)
    assert isinstance(solo.latest[B, AskRemoval], AskRemoval)


def test_both_peers_of_a_host_that_had_two_rings_are_removed_together() -> None:
    solo = upgraded(X, OTHER_RING)

    removal(solo, "x", force=True)

    asked = solo.latest[B, AskRemoval]
    assert isinstance(asked, AskRemoval)
    assert set(asked.targets) == {X, OTHER_RING}


@pytest.mark.parametrize("named", [X, X[:-1]], ids=["id", "part of it"])
def test_the_id_of_a_peer_does_not_mean_another_one_with_its_name(named: str) -> None:
    """That may be a machine that has replaced it, and is running."""
    solo = upgraded(X, "x.ff0000000000")

    refused = removal(solo, named, force=True)

    assert isinstance(refused, RequestError)
    assert "If all machines called x are upgraded or gone for good, name no uid" in refused.message
    assert (B, AskRemoval) not in solo.latest


@pytest.mark.parametrize("heard", [False, True])
def test_a_member_agrees_to_no_removal_before_it_has_heard_all_others(heard: bool) -> None:
    solo = upgraded(A)
    if heard:
        solo.receive(B, Members((Member(A, "a:6783", 1, Health.ALIVE, ()),), ()))

    solo.receive(B, asking(5, X))

    assert ((B, PromiseRemoval) in solo.latest) is heard
    if not heard:
        denied = solo.latest[B, DenyRemoval]
        assert isinstance(denied, DenyRemoval)
        assert "before a is upgraded too" in denied.reason


def test_status_says_who_is_missing() -> None:
    solo = upgraded(A)

    status = solo.answer(ShowStatus())

    assert isinstance(status, dict)
    assert any(text.startswith("this host has not heard from a since its own upgrade") for text in status["warnings"])


def test_status_does_not_take_one_peer_of_a_host_with_two_rings_for_the_successor_of_the_other() -> None:
    """It would propose to remove a host that is running."""
    solo = upgraded(A, "a.0000000000ff")

    assert "came back" not in str(solo.answer(ShowStatus()))


def test_a_host_that_has_joined_halfway_takes_no_peer_for_the_successor_of_another() -> None:
    solo = upgraded()

    solo.receive(B, Members((Member(X, "", 0, Health.ALIVE, ()), Member(OTHER_RING, "", 0, Health.DEAD, ())), ()))

    assert "came back" not in str(solo.answer(ShowStatus()))


@pytest.mark.parametrize("verify", [False, True])
def test_force_on_such_a_host_does_not_pass_over_the_objection_of_an_upgraded_one(verify: bool) -> None:
    member, new = upgraded(A, verify=verify), upgraded()
    new.receive(B, Members((Member(X, "", 0, Health.DEAD, ()),), ()))
    request = new.ask(RemovePeers((X,), off=True, force=True, timeout_ms=10_000))
    member.receive(B, new.latest[B, AskRemoval])

    new.receive(B, member.latest[B, DenyRemoval])
    new.wait(11_000)

    assert "before a is upgraded too" in str(new.answers[request])


def test_status_does_not_ask_to_upgrade_a_host_that_came_back_as_a_new_peer() -> None:
    solo = upgraded(X)

    solo.receive(B, Members((Member(OTHER_RING, "", 1, Health.ALIVE, ()),), ()))

    status = str(solo.answer(ShowStatus()))
    assert "came back" in status
    assert "since its own upgrade" not in status


def greet_as_the_first_release(solo: Solo, peer: str) -> None:
    payload = msgpack.packb([1, 1, 1, peer, "10.0.0.0/28", "thering", ":6783", 0, False, 1, "nonce"])
    solo.step(LinkUp(9, "", "192.0.2.9"))
    solo.step(Received(9, decode(payload)))


def test_a_host_with_an_empty_disk_forms_no_ring_beside_one_of_the_first_release() -> None:
    solo = Solo("10.0.0.0/28", older_ring_ms=5_000)

    greet_as_the_first_release(solo, X)
    solo.wait(10_000)

    assert not solo.peer.cluster
    status = str(solo.answer(ShowStatus()))
    assert "upgrade ringipam on x" in status
    assert "put back" not in status


@pytest.mark.parametrize("caller", [X, "z.0123"], ids=["known", "unknown"])
def test_a_member_that_is_not_upgraded_yet_is_no_fault_of_this_host(caller: str) -> None:
    solo = upgraded(X)

    greet_as_the_first_release(solo, caller)

    status = solo.answer(ShowStatus())
    assert isinstance(status, dict)
    assert status["state"] != "refusing"
    assert solo.stored.meta[keys.NOT_UPGRADED.name] == X
