"""`ringipam why A B` says whether A may reach B, and which rule decides. The hosts are simulated."""

import json

import pytest

from ringipam.cli import main
from ringipam.features.networks.verdicts import REASONS
from ringipam.model.networks import TAG
from ringipam.model.zones import Verdict
from ringipam_sim import Cluster

pytestmark = pytest.mark.feature("tenants")

ACME, GLOBEX, RED, PLAIN = "10.32.0.65", "10.32.0.81", "10.32.0.97", "10.32.0.200"
POOLS = {
    "a": {"cidr": "10.32.0.64/28"},
    "b": {"cidr": "10.32.0.80/28"},
    "red": {"cidr": "10.32.0.96/28", "hosts": [TAG]},
}
PLAN = {
    "pool": POOLS,
    "tenant": {"acme": {"pools": ["a"]}, "globex": {"pools": ["b"]}},
    "network": {"red": {"subnets": ["10.32.0.96/28"]}},
}


@pytest.fixture
def why(monkeypatch, capsys):
    host = Cluster(1)["host1"]
    host.apply(PLAN)
    monkeypatch.setattr("ringipam.cli.views.client", lambda _: host)

    def why(*arguments, status=0):
        assert main(["why", *arguments]) == status
        return "".join(capsys.readouterr())

    return why


def test_every_rule_has_words():
    assert REASONS.keys() == set(Verdict)


@pytest.mark.parametrize(
    ("source", "target", "allowed", "rule"),
    [
        (ACME, GLOBEX, False, "other_tenant"),
        (ACME, PLAIN, True, "not_apart"),
        (PLAIN, RED, False, "into_network"),
        (RED, PLAIN, False, "out_of_network"),
        (RED, "10.32.0.98", True, "same_network"),
        (RED, "198.51.100.1", True, "not_apart"),
    ],
)
def test_json_has_the_verdict_and_its_rule(why, source, target, allowed, rule):
    found = json.loads(why(source, target, "--json"))

    assert (found["allowed"], found["rule"]) == (allowed, rule)
    assert (found["source"]["address"], found["target"]["address"]) == (source, target)


def test_the_text_names_both_zones_and_the_setting_that_opens_them(why):
    assert why(ACME, GLOBEX).splitlines() == [
        "from     10.32.0.65: tenant acme",
        "to       10.32.0.81: tenant globex",
        "reach    dropped",
        "rule     the tenants acme and globex are apart:"
        " `apart = false` in [all.tenants] of the address plan opens them",
    ]


def test_two_families_are_refused(why):
    assert "of one family" in why(ACME, "fd00::1", status=1)


def test_an_allowed_path_says_that_nobody_has_the_target_and_that_a_guest_would_refuse_the_outside(why):
    shown = why("198.51.100.1", PLAIN)

    assert "unless   the target is a guest" in shown
    assert f"has a lease of {PLAIN}" in shown
