"""All hosts agree on the address plan, whoever changes it (V5)."""

from dataclasses import replace
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.solo import ME, Solo
from support.verbs import answer, refusal, restart, warnings
from support.worlds import world_of

from ringipam.api.cluster import Apply, ShowPlan
from ringipam.core.documents.shared import DOCUMENTS_MAX_BEFORE, SharedDocuments
from ringipam.core.durable import Stored
from ringipam.core.effects import Effects
from ringipam.core.gossip.roster import POSITIONS
from ringipam.core.holders.book import LeaseBook
from ringipam.core.identity.history import History
from ringipam.core.members.members import Members
from ringipam.core.wire.codec import decode, encode
from ringipam.core.wire.gossip import DocumentVersion, Rumour
from ringipam.core.wire.gossip import Members as MemberPage
from ringipam.core.wire.limits import COUNTER_MAX
from ringipam.core.wire.links import Envelope
from ringipam.errors import OutOfRangeError, RequestError
from ringipam.model.address import parse_address
from ringipam.model.plan import DOCUMENT_LENGTH_MAX, Plan, Pool, read_plan
from sim.assembly import World

B = "b.00000000000b"
PODS, OTHER = Pool("10.0.0.0/26"), Pool("10.0.0.64/26")
AGREED_MS = 10_000


def plans(world: World) -> set[str]:
    return {str(answer(world, name, ShowPlan())) for name, host in world.hosts.items() if host.up}


def changed(world: World, host: str, **pools: Pool) -> dict[str, object]:
    done = answer(world, host, Apply(Plan(pools)))
    assert isinstance(done, dict), done
    return done


def test_a_plan_is_the_same_everywhere_a_moment_later_and_after_a_restart() -> None:
    world = world_of()

    changed(world, "h1", pods=PODS)
    world.run_for(1_000)
    restart(world, "h3", run_ms=2_000)

    assert len(plans(world)) == 1
    assert "pods" in plans(world).pop()


def test_two_operators_on_two_sides_of_a_partition_are_both_told_what_became_of_their_change() -> None:
    world = world_of()
    changed(world, "h1", pods=PODS)
    world.run_for(1_000)
    for one, other in (("h1", "h3"), ("h1", "h4"), ("h2", "h3"), ("h2", "h4")):
        world.cut(one, other)
    changed(world, "h1", pods=Pool("10.0.0.0/27"))
    changed(world, "h4", pods=Pool("10.0.0.0/28"))

    for one, other in (("h1", "h3"), ("h1", "h4"), ("h2", "h3"), ("h2", "h4")):
        world.mend(one, other)
    world.run_for(AGREED_MS)

    [plan] = plans(world)
    winner = "h1" if "/27" in plan else "h4"
    for host in world.hosts:
        assert "the pool pods was changed on" in warnings(world, host)
        assert f"the change of {winner} is in effect" in warnings(world, host)

    changed(world, "h2", pods=PODS)  # somebody has looked
    world.run_for(1_000)
    assert [warnings(world, host) for host in world.hosts] == [""] * 4


def test_pools_that_two_operators_made_at_once_may_overlap_and_that_is_shown() -> None:
    world = world_of(hosts=2)
    world.cut("h1", "h2")
    changed(world, "h1", one=PODS)
    changed(world, "h2", other=Pool("10.0.0.32/27"))

    world.mend("h1", "h2")
    world.run_for(AGREED_MS)

    assert "the pools one and other overlap" in warnings(world, "h1")


def test_a_pool_outside_of_the_ranges_is_refused() -> None:
    world = world_of(hosts=1, copies=0)

    refusal(
        world,
        "h1",
        Apply(Plan({"pods": Pool("10.9.0.0/24")})),
        OutOfRangeError,
        "pool pods: 10.9.0.0/24 does not lie inside 10.0.0.0/24",
    )


def test_a_plan_is_not_replaced_by_one_that_is_based_on_an_older_one() -> None:
    world = world_of(hosts=1, copies=0)
    seen = str(changed(world, "h1", pods=PODS)["version"])
    changed(world, "h1", pods=PODS, other=OTHER)

    refusal(world, "h1", Apply(Plan({}), based_on=seen), RequestError)

    assert "other" in plans(world).pop()


def test_a_dry_run_changes_nothing() -> None:
    world = world_of(hosts=1, copies=0)

    planned = answer(world, "h1", Apply(Plan({"pods": PODS}), dry_run=True))

    assert isinstance(planned, dict)
    assert planned["changes"] == [{"name": "pool/pods", "before": None, "after": {"cidr": "10.0.0.0/26"}}]
    assert "pods" not in plans(world).pop()


# ── laws ──────────────────────────────────────────────────────────────────────────────────────────


def shared(peer: str) -> SharedDocuments:
    effects, stored, settings = Effects(0), Stored(), replace(Solo().settings, peer=peer)
    members = Members(settings, stored, History(stored, "nonce", LeaseBook(()), effects), effects, list)
    return SharedDocuments(peer, stored, members, members.rumours, effects)


@pytest.mark.long
@given(st.lists(st.tuples(st.integers(0, 2), st.integers(0, 2), st.sampled_from("abc")), max_size=8), st.randoms())
def test_in_whatever_order_changes_arrive_all_hosts_end_with_the_same_ones(
    steps: list[tuple[int, int, str]], rng: Random
) -> None:
    """Each step is a change by one host, which another host then learns of."""
    hosts = [shared(f"h{number}.0000000000a{number}") for number in range(3)]
    made: list[DocumentVersion] = []
    for writer, reader, content in steps:
        hosts[writer].change({"pool/x": content})
        made.append(next(one for one in hosts[writer].documents["pool/x"] if one.writer == hosts[writer]._me))
        hosts[reader].learn(hosts[writer].documents["pool/x"], "")

    for host in hosts:
        host.learn(rng.sample(made, len(made)), "")

    assert len({repr(host.documents) for host in hosts}) == 1


def test_a_deleted_document_stays_deleted_when_an_old_version_arrives_late() -> None:
    host = shared(ME)
    host.change({"pool/x": "{}"})
    [old] = host.documents["pool/x"]
    host.change({"pool/x": ""})

    host.learn([old], B)

    assert host.contents == {}


def test_what_no_correct_peer_sends_is_ignored() -> None:
    solo = Solo()
    solo.allocate("first")
    solo.link(B)
    before = [*solo.peer.shared.documents]
    too_many = tuple(DocumentVersion(f"pool/{number}", 1, B, "{}") for number in range(DOCUMENTS_MAX_BEFORE + 10))

    solo.receive(
        B,
        Rumour(
            1, (), (), (DocumentVersion("no-slash", 1, B, "{}"), DocumentVersion("pool/x", COUNTER_MAX + 1, B, "{}"))
        ),
    )
    assert [*solo.peer.shared.documents] == before

    solo.receive(B, Rumour(2, (), (), too_many))
    assert len(solo.peer.shared.documents) == DOCUMENTS_MAX_BEFORE


def test_a_document_of_a_newer_release_is_kept_and_passed_on() -> None:
    solo = Solo()
    solo.allocate("first")
    solo.link(B)
    before = [*solo.peer.shared.documents]
    newer = (
        DocumentVersion("tenant/acme", 1, B, '{"addresses":[]}'),
        DocumentVersion("pool/x", 1, B, '{"cidr":"10.0.0.0/28","new":1}'),
    )

    solo.receive(B, Rumour(1, (), (), newer))
    solo.restart()

    assert {*solo.peer.shared.documents} == {*before, "tenant/acme", "pool/x"}
    assert solo.answer(ShowPlan()) != {}
    assert solo.allocate("next").at >= parse_address("10.0.0.1")


@pytest.mark.feature("virtual")
def test_however_long_documents_are_they_fit_into_messages() -> None:
    solo = Solo()
    solo.allocate("first")
    solo.link(B)
    long = "x" * DOCUMENT_LENGTH_MAX
    for number in range(4):
        versions = tuple(DocumentVersion(f"pool/{name}", 1, f"w{number}.0a", long) for name in range(300))
        solo.receive(B, Rumour(number, (), (), versions))

    solo.sent.clear()
    solo.receive(B, MemberPage((), (POSITIONS,), (), (POSITIONS,)))

    sent = [body for body in solo.sent_to(B) if isinstance(body, MemberPage)]
    assert sum(len(body.documents) for body in sent) == 1_201, "and the voters"
    for body in sent:
        assert decode(encode(Envelope(solo.ring_id(), body)))


def test_a_malformed_document_is_shown_and_can_be_replaced() -> None:
    solo = Solo()
    solo.allocate("first")
    solo.link(B)
    solo.receive(B, Rumour(1, (), (), (DocumentVersion("pool/x", 1, B, "{not json"),)))

    done = solo.answer(Apply(Plan({"x": PODS})))

    assert isinstance(done, dict)
    assert done["changes"] == [{"name": "pool/x", "before": {"invalid": "{not json"}, "after": {"cidr": "10.0.0.0/26"}}]


def test_the_longest_pool_by_routes_fits_into_a_document_together_with_its_settle() -> None:
    def pool(excluded: int) -> dict[str, object]:
        exclude = [f"10.60.{100 + number // 100}.{100 + number % 100}" for number in range(excluded)]
        return {"pool": {"edge": {"cidr": "10.60.0.0/16", "unique_by": "routes", "exclude": exclude}}}

    (document,) = read_plan(pool(120)).documents().values()
    assert len(document) <= DOCUMENT_LENGTH_MAX
    with pytest.raises(RequestError, match="split it"):
        read_plan(pool(121))  # it would fit without `settle`
