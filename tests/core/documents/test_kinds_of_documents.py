"""Each kind of shared document is declared once, and parts read and write it through a view."""

import pytest
from msgspec import Struct
from support.solo import Solo
from support.verbs import restart, until
from support.worlds import world_of

from ringipam.core.documents import kinds
from ringipam.core.documents.kinds import ADDED, CLOSED, KINDS, STAYS, Kind, as_json, prefix_of
from ringipam.core.documents.shared import SharedDocuments
from ringipam.core.plan.current import by_range
from ringipam.core.wire.gossip import DocumentVersion
from ringipam.features import rules
from ringipam.model.address import parse_cidr
from ringipam.model.plan import table_prefixes
from ringipam.model.preference import Added

LISTS_OF_0_7 = {
    "BY_OPERATORS": "pool/ group/ machine/",
    "PLAN": "pool/ group/ searched/",
    "WITH_PLAN": "pool/ group/ searched/ network/ unaware/ tenant/",
    "MANY": "machine/ needs/ brought/ former/ twice/ stays/ token/ told/",
    "FORGOTTEN": (
        "pool/ group/ about/ whole/ network/ unaware/ tenant/ keep/ namespaces/ token/ names/ stays/ pinned/ grows/"
    ),
    "OF_PEERS": "needs/ twice/ dhcp/ told/ adding/",
    "OUTLAST_PEERS": "needs/ dhcp/",
    "UNRELATED_DOCUMENTS": "pool/ machine/ dhcp/ needs/ twice/ stays/",
    "WITH_RECEIPTS": "pool/ unaware/ network/ names/ token/ range/ tunnels/",
    "CHECKS": "voters/current",
}


class Pod(Struct):
    name: str


@pytest.fixture
def shared() -> SharedDocuments:
    return Solo().peer.shared


@pytest.mark.parametrize("name", LISTS_OF_0_7)
def test_the_lists_are_those_of_release_0_7(name: str) -> None:
    """Hosts with other lists would forget, count or hash other documents, and never agree."""
    assert sorted(getattr(kinds, name)) == sorted(LISTS_OF_0_7[name].split())


def test_each_kind_has_its_own_prefix_of_one_word() -> None:
    prefixes = [kind.prefix for kind in vars(kinds).values() if isinstance(kind, Kind)]

    assert prefixes == list(KINDS) == list(map(prefix_of, prefixes))


def test_each_table_of_the_plan_has_a_kind() -> None:
    rules()  # the features add their tables

    assert {*map(prefix_of, table_prefixes())} <= KINDS.keys()


@pytest.mark.parametrize("name", ["later/x", "pools/x", "pool", "/x"])
def test_a_change_with_an_undeclared_kind_fails_and_writes_nothing(shared: SharedDocuments, name: str) -> None:
    with pytest.raises(LookupError, match=f"{name} is not declared"):
        shared.change({"pinned/web": "h1", name: "1"})

    assert not {"pinned/web", name} & shared.documents.keys()


def test_a_kind_of_a_newer_release_is_stored_and_passed_on() -> None:
    world = world_of(3, checked=False)
    version = DocumentVersion("later/x", 1, world.hosts["h2"].settings.peer, "text")

    world.hosts["h1"].peer.shared.learn([version], "")

    until(world, lambda: all("later/x" in host.disk.durable.documents for host in world.hosts.values()), 20_000)
    restart(world, "h3")
    assert world.hosts["h3"].peer.shared.documents["later/x"] == (version,)


def test_a_view_follows_its_kind_and_leaves_out_what_it_cannot_read(shared: SharedDocuments) -> None:
    pods = shared.of(STAYS.read_by(as_json(Pod)))
    heard: list[str] = []
    pods.set("a", '{"name":"web"}')
    pods.follow(heard.append)

    shared.change({"stays/b/c": "[]", "stays/d": "", "pinned/a": "h1"})

    assert heard == ["a", "b/c", "d"]
    assert list(pods) == ["a", "b/c"]
    assert list(pods.items()) == [("a", Pod("web"))]
    assert (pods.get("b/c"), pods.text("b/c")) == (None, "[]")
    assert "d" not in pods
    assert pods.rivals("d") == [""]


def test_an_update_writes_only_what_differs(shared: SharedDocuments) -> None:
    stays = shared.of(STAYS)
    stays.update({"a": "1", "b": "1"})

    stays.update({"a": "1", "b": "2", "c": ""})

    assert [[version.number for version in stays.versions(subject)] for subject in "abc"] == [[1], [2], []]


def test_documents_about_ranges_that_no_correct_member_writes_are_left_out(shared: SharedDocuments) -> None:
    old, new = parse_cidr("10.0.0.0/26"), parse_cidr("9.0.0.0/24")
    shared.of(ADDED).update({"x": f"1 {old}", str(old): "1", "8.0.0.0/24": f"x {old}", str(new): f"1 {old}"})
    shared.of(CLOSED).update({"x": "retired", str(old): "melting", str(new): "draining"})

    assert by_range(shared.of(ADDED).items()) == {new: Added(1, old)}
    assert by_range(shared.of(CLOSED).items()) == {new: "draining"}
