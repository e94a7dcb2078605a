"""Podman's netavark reads its whole table as JSON, and starts no container if it cannot parse one of our rules."""

import re
import shutil
from functools import partial
from pathlib import Path

import pytest
from daemons import until
from lab import Host, Lab, run
from reaching import RANGES
from rulesets import NETAVARK, nft, table

from ringipam.kernel.filter import nftables
from ringipam.kernel.filter.opening import Opening
from ringipam.kernel.namespaces import inside
from ringipam.model.address import parse_cidr

pytestmark = [pytest.mark.long, pytest.mark.root, pytest.mark.skipif(shutil.which("nft") is None, reason="needs nft")]

KNOWN = {"&", "|", "^", "<<", ">>", "==", "!=", "<", ">", "<=", ">=", "in"}
"""The operators of netavark's parser."""


def unknown_operators(host: Host) -> set[str]:
    listed = run(*host.inside, "nft", "--json", "list", "table", "inet", "netavark")
    return set(re.findall(r'"op": "([^"]*)"', listed)) - KNOWN


def test_all_of_our_rules_have_known_operators(tmp_path: Path) -> None:
    dropping = NETAVARK.replace("priority filter;", "priority filter; policy drop;")
    with Lab(tmp_path, 1) as lab, table(host := lab.hosts[0], "inet netavark", dropping):
        opening = Opening(6783, list(map(parse_cidr, RANGES)), [], ["br0"], to_engines=True)
        assert not inside(host.namespace, partial(nftables.admit, opening))

        assert "ringipam0" in nft(host, "list table inet netavark")
        assert not unknown_operators(host)


@pytest.mark.parametrize("hosts", [2, 1], ids=["with a peer", "without a peer"])
def test_the_rule_that_release_0_3_has_left_is_replaced(tmp_path: Path, hosts: int) -> None:
    left = f'ct status ! dnat ip saddr {RANGES[0]} ip daddr {RANGES[0]} accept comment "ringipam-6783 8bdaf102"'
    with Lab(tmp_path, hosts, *RANGES) as lab, table(host := lab.hosts[0], "inet netavark", NETAVARK):
        nft(host, f"insert rule inet netavark POSTROUTING {left}")
        assert unknown_operators(host) == {"!"}

        lab.launch_all()
        host.allocate("first")

        until("netavark can read its table", lambda: not unknown_operators(host), 60)
