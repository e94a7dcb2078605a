"""Hosts in other spellings, and where that must not count."""

from dataclasses import replace
from typing import Any

import pytest
from support.solo import ME, Solo

from ringipam.api.cluster import Apply, Prime, ShowPlan
from ringipam.core.links.naming import spelled
from ringipam.core.wire.election import Prepare
from ringipam.errors import RequestError
from ringipam.model.plan import read_plan

B = "b.00000000bbbb"


def electing(seeds: str, full_name: str, *peers: str, observer: bool = False) -> list[tuple[str, ...]]:
    """The acceptors of the ballots that a host proposes."""
    solo = Solo(init=f"seed={seeds}")
    solo.settings = replace(solo.settings, full_name=full_name)
    solo.restart()
    for peer in peers:
        solo.link(peer, cluster="", observer=observer)
    solo.submit(Prime(5_000))
    solo.wait(1_000)
    assert not solo.peer.cluster
    return [body.terms.acceptors for _, body in solo.sent if isinstance(body, Prepare)]


def test_s5_a_seed_may_have_the_domain_that_the_host_knows_to_be_its_own() -> None:
    assert electing("b.x.org,me.X.org", "me.x.org", B)[0] == (B, ME)


@pytest.mark.parametrize(("seeds", "full_name"), [("me.x.org", "me.y.org"), ("me.x.org", ""), ("ME", "me.x.org")])
def test_s5_a_host_with_a_similar_name_is_no_seed(seeds: str, full_name: str) -> None:
    assert not electing(seeds, full_name)


def test_s5_a_seed_with_a_domain_is_one_host_that_takes_part() -> None:
    assert not electing("b.x.org,me", "", B, observer=True)
    assert not electing("b.x.org,me", "", B, "b.00000000cccc")
    assert not electing("b.x.org,b.y.org,me", "", B)


def test_the_name_of_a_peer_to_remove_never_comes_to_mean_another_one() -> None:
    peers = [B, "B.00000000cccc", "c.00000000dddd"]
    meant = {"b": "b", "C": "c", "c.x.org": "c", "c.0000dead": "c.0000dead", "C.lan": "C.lan", "c.000": "c.000"}
    assert {text: spelled(peers, text) for text in meant} == meant
    with pytest.raises(RequestError, match="may be B, b"):
        spelled(peers, "b.x.org")


def test_a_plan_has_exact_names_and_a_description_changes_no_pool() -> None:
    solo = Solo()
    solo.link(B)
    pool = {"cidr": "10.0.0.0/28", "hosts": ["B.x.org", "edge"]}
    solo.answer(Apply(read_plan({"pool": {"p": pool}})))
    before = solo.peer.state.shared.documents["pool/p"]

    answer: Any = solo.answer(Apply(read_plan({"pool": {"p": {**pool, "description": "Büro"}}})))
    shown: Any = solo.answer(ShowPlan())

    assert [change["name"] for change in answer["changes"]] == ["pool/p"]
    assert shown["plan"]["pool"]["p"] == {"cidr": "10.0.0.0/28", "hosts": ["b", "edge"], "description": "Büro"}
    assert solo.peer.state.shared.documents["pool/p"] == before
    solo.answer(Apply(read_plan({})))
    assert "about/pool/p" not in solo.peer.state.shared.contents
