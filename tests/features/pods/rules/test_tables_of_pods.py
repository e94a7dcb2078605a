"""The tables `keep` and `namespaces`: what `apply` accepts, and which entry counts for a name."""

import json
from typing import Any

import pytest
from pod_worlds import KEEP, apply, keeping, start
from support.verbs import answer, refusal, restart, warnings

from ringipam.api.cluster import Apply, ShowPlan
from ringipam.api.host import FindNamespacePools, NamespacePools
from ringipam.errors import NotReadyError, RequestError
from ringipam.features.pods.tables import best_match
from ringipam.model.plan import read_plan, shown_tables

POOLS = {
    "pool": {
        "a": {"cidr": "10.0.0.0/28"},
        "b": {"cidr": "10.0.0.16/28"},
        "printers": {"cidr": "10.0.0.32/28", "managed": False},
    }
}
TEAMS = {
    "namespaces": {"a": {"match": ["team-a", "web-*"], "pools": ["a"]}, "b": {"match": ["web-b*"], "pools": ["b"]}}
}


@pytest.mark.parametrize(
    ("kind", "entry", "error"),
    [
        ("keep", {"pods": ["db/*"]}, "missing required field `for`"),
        ("keep", {"pods": [], "for": "1h"}, "pods is empty"),
        ("keep", {"pods": "db/*", "for": "1h"}, "pods: Expected `array`"),
        ("keep", {"pods": ["a/b/c"], "for": "1h"}, "not 'a/b/c'"),
        ("keep", {"pods": ["db/ü\n1"], "for": "1h"}, "pods has patterns"),
        ("keep", {"pods": ["x" * 2_000], "for": "1h"}, "at most 2000 are allowed"),
        ("keep", {"pods": ["DB/*"], "for": "1h"}, "no capital letters: write 'db/*'"),
        ("keep", {"pods": ["x"], "for": "24"}, "for is a time"),
        ("keep", {"pods": ["x"], "for": "0s"}, "for is a time"),
        ("keep", {"pods": ["x"], "for": "366d"}, "for is a time"),
        ("keep", {"pods": ["x"], "fro": "1h"}, "did you mean `for`?"),
        ("namespaces", {"match": ["a/b"], "pools": ["a"]}, "match has patterns"),
        ("namespaces", {"match": ["x"], "pools": ["printer"]}, "there is no pool 'printer': did you mean `printers`?"),
        ("namespaces", {"match": ["x"], "pools": ["printers"]}, "is not managed"),
        ("namespaces", {"match": ["x"], "pools": ["a", "b", "a"]}, "pools names a twice"),
        ("namespaces", {"match": ["x"], "pools": []}, "pools names 1 to 16 pools, not 0"),
    ],
)
def test_a_wrong_entry_is_refused_in_one_line_that_names_it(kind: str, entry: dict[str, Any], error: str) -> None:
    with pytest.raises(RequestError) as refused:
        read_plan(POOLS | {kind: {"one": entry}})

    assert refused.value.message.startswith(f"{kind} one: ")
    assert error in refused.value.message
    assert refused.value.message.isprintable()


def test_a_table_has_at_most_100_entries() -> None:
    with pytest.raises(RequestError, match=r"101 \[keep\] tables, at most 100"):
        read_plan({"keep": {f"k{n}": {"pods": ["x"], "for": "1h"} for n in range(101)}})


@pytest.mark.parametrize(
    ("name", "expected"),
    [("db/pg-0", "exact"), ("db/pg-01", "longer"), ("db/pg-1", "short"), ("pg-0", "podman"), ("web/pg-0", None)],
)
def test_the_longest_pattern_wins_and_a_star_matches_no_slash(name: str, expected: str | None) -> None:
    entries = [(("*",), "podman"), (("db/*",), "short"), (("db/pg-0*",), "longer"), (("db/pg-0",), "exact")]

    assert best_match(name, entries) == expected


def test_the_tables_are_shown_as_they_were_applied_and_belong_to_the_version() -> None:
    world = keeping(POOLS)
    before: Any = answer(world, "h2", ShowPlan())

    changes = apply(world, POOLS | KEEP | TEAMS)["changes"]
    shown: Any = answer(world, "h2", ShowPlan())

    assert [one["name"] for one in changes] == ["keep/databases", "namespaces/a", "namespaces/b"]
    assert shown["plan"] == POOLS | KEEP | TEAMS
    assert apply(world, shown["plan"], "h2")["changes"] == []
    refusal(world, "h2", Apply(read_plan(POOLS), based_on=before["version"]), RequestError)
    assert [one["after"] for one in apply(world, POOLS)["changes"]] == [None] * 3


def test_status_warns_of_a_table_that_was_changed_on_two_hosts_at_the_same_time() -> None:
    world = keeping(hosts=2)
    world.cut("h1", "h2")
    for host, duration in (("h1", "1h"), ("h2", "2h")):
        apply(world, {"keep": {"databases": {"pods": ["db/*"], "for": duration}}}, host)

    world.network.mend_all()
    world.run_for(20_000)

    assert "the keep databases was changed on" in warnings(world, "h1")


def test_a_namespace_gets_no_default_from_a_host_that_may_lack_its_table() -> None:
    world = keeping(POOLS | TEAMS, hosts=2)
    for namespace, pools in (("team-a", ("a",)), ("web-a", ("a",)), ("web-b1", ("b",)), ("other", ())):
        assert answer(world, "h2", FindNamespacePools(namespace, 1_000)) == NamespacePools(pools)

    world.cut("h1", "h2")
    restart(world, "h2")

    assert answer(world, "h2", FindNamespacePools("team-a", 1_000)) == NamespacePools(("a",))
    refusal(world, "h2", FindNamespacePools("other", 1_000), NotReadyError)


def of_db(*pools: str) -> dict[str, Any]:
    return POOLS | {"namespaces": {"db": {"match": ["db"], "pools": list(pools)}}}


def test_further_pools_are_shown_and_changed_as_part_of_their_table() -> None:
    world = keeping(of_db("a"))

    (change,) = apply(world, of_db("a", "b"))["changes"]
    shown: Any = answer(world, "h2", ShowPlan())

    assert (change["name"], change["before"]["pools"], change["after"]["pools"]) == ("namespaces/db", ["a"], ["a", "b"])
    assert shown["plan"] == of_db("a", "b")
    assert answer(world, "h2", FindNamespacePools("db", 1_000)) == NamespacePools(("a", "b"))
    assert apply(world, shown["plan"], "h2")["changes"] == []
    assert len(apply(world, of_db("a"), "h2")["changes"]) == 1
    assert answer(world, "h1", FindNamespacePools("db", 1_000)) == NamespacePools(("a",))


@pytest.mark.parametrize(
    ("short", "deleted", "expected"),
    [
        (["a", "a6"], "", ["a", "a6", "b", "b6"]),
        (["a"], "", ["a", "b"]),
        (["b", "a6"], "", ["b", "a6", "b6"]),
        (["a", "a6"], "pool/b", ["a", "a6", "b6"]),
    ],
)
def test_further_pools_count_while_they_exist_and_follow_their_first_pool(
    short: list[str], deleted: str, expected: list[str]
) -> None:
    """The changes are those that `apply` can make on a host of release 0.4."""
    pools = POOLS["pool"] | {"a6": {"cidr": "fd00::/120"}, "b6": {"cidr": "fd00::100/120"}}
    plan = read_plan(of_db("a", "a6", "b", "b6") | {"pool": pools})
    contents = plan.documents() | plan.table_documents()
    assert json.loads(contents["namespaces/db"])["pools"] == ["a", "a6"]

    contents["namespaces/db"] = json.dumps({"match": ["other"], "pools": short})
    contents.pop(deleted, None)

    assert shown_tables(contents)["namespaces"] == {"db": {"match": ["other"], "pools": expected}}


def test_the_pool_with_the_kept_address_of_a_pod_comes_first() -> None:
    world = keeping(of_db("a", "b") | KEEP)
    start(world, "h1", "old", subnet="10.0.0.16/28")

    for pod, pools in ("pg-0", ("b", "a")), ("pg-1", ("a", "b")), ("web", ("a", "b")):
        assert answer(world, "h2", FindNamespacePools("db", 1_000, pod)) == NamespacePools(pools)
