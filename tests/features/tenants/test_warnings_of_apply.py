"""`apply` warns when leases get another tenant, or the whole plan goes. The hosts are simulated."""

import json

import pytest
import tomli_w

from ringipam.cli import main
from ringipam_sim import Cluster

POOLS = {"a": {"cidr": "10.32.0.64/28"}, "b": {"cidr": "10.32.0.80/28"}, "c": {"cidr": "10.32.0.96/28"}}


def plan(pools=POOLS, **tenants):
    """The tenants are open, as no lease could leave its tenant otherwise."""
    tables = {name: {"pools": list(names)} for name, names in tenants.items()}
    return {"pool": pools, "tenant": tables, "all": {"tenants": {"apart": False}}}


@pytest.fixture
def cluster():
    cluster = Cluster(2)
    cluster["host1"].apply(plan(acme="a", globex="b"))
    cluster.heal()
    return cluster


@pytest.fixture
def apply(cluster, monkeypatch, tmp_path, capsys):
    """Applies a plan with --yes on a terminal, where a question fails the test. Returns the warnings."""
    monkeypatch.setattr("ringipam.cli.plan.client", lambda _: cluster["host1"])
    monkeypatch.setattr("sys.stdin.isatty", lambda: True)
    monkeypatch.setattr("ringipam.cli.plan.ask", pytest.fail)

    def apply(content, *options):
        (tmp_path / "plan.toml").write_text(tomli_w.dumps(content))
        assert main(["apply", str(tmp_path / "plan.toml"), "--yes", *options]) == 0
        return [line.removeprefix("ringipam: warning: ") for line in capsys.readouterr().err.splitlines()]

    return apply


MOVED = (
    "the pool a moves from the tenant acme to the tenant globex with 2 leases,"
    " which acme can no longer see or release, and which globex can see"
)


@pytest.mark.parametrize("options", [(), ("--merge",), ("--json",), ("--dry-run",)])
def test_a_pool_with_leases_moves_to_another_tenant_with_a_warning(cluster, apply, options):
    cluster["host1"].allocate("user:acme/bob", pool="a")
    cluster["host2"].allocate("acme/web", pool="a")

    assert apply(plan(acme="c", globex="ba"), *options) == [MOVED]
    assert cluster["host1"].plan()["plan"]["tenant"]["acme"]["pools"] == ["a" if "--dry-run" in options else "c"]


def test_addresses_that_move_without_their_pool_are_named_too(cluster, apply, monkeypatch):
    monkeypatch.setattr("sys.stdin.isatty", lambda: False)  # the pool a loses a lease, so a terminal would ask
    cluster["host1"].allocate("acme/web", pool="a")

    warnings = apply(plan(POOLS | {"a": POOLS["b"], "b": POOLS["a"]}, acme="a", globex="b"))

    assert warnings[0].startswith("the pool b moves from the tenant acme to the tenant globex with 1 lease,")


def test_a_pool_that_gets_its_first_tenant_or_loses_its_tenant_is_named(cluster, apply):
    cluster["host1"].allocate("acme/web", pool="a")
    cluster["host1"].allocate("printer", pool="c")

    assert apply(plan(globex="bc")) == [
        "the pool a moves from the tenant acme to no tenant with 1 lease, which acme can no longer see or release",
        "the pool c moves from no tenant to the tenant globex with 1 lease, which globex can see",
    ]


def test_an_empty_pool_and_a_pool_that_returns_to_its_holders_move_in_silence(cluster, apply):
    cluster["host1"].allocate("acme/web", pool="c")

    assert apply(plan(acme="bc", globex="a")) == []


def test_an_empty_file_removes_the_whole_plan_with_a_warning(cluster, apply):
    assert apply({}, "--merge") == []
    assert apply({}) == [
        "the new plan is empty, so it removes the whole plan (3 [pool] tables, 1 [all] table, 2 [tenant] tables):"
        " `apply --merge` removes nothing"
    ]
    assert cluster["host1"].plan()["plan"] == {}
    assert apply({}) == []


def test_a_plan_that_replaces_all_entries_is_not_called_empty(apply):
    assert apply({"pool": {"d": POOLS["a"]}}) == []


def test_a_dry_run_names_the_leases_that_lose_their_pool_also_in_its_json(cluster, apply, tmp_path, capsys):
    cluster["host1"].allocate("acme/web", pool="a")

    warnings = apply({}, "--dry-run")
    assert main(["apply", str(tmp_path / "plan.toml"), "--dry-run", "--json"]) == 0

    assert warnings[1].startswith("the pool a loses 1 lease")
    assert json.loads(capsys.readouterr().out)["warnings"] == warnings
