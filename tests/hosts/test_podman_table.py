"""Podman's netavark reads its whole table as JSON, and starts no container if it cannot parse one of our rules."""

from __future__ import annotations

import re
import shutil
from functools import partial
from pathlib import Path

import pytest
from lab import Host, Lab, run
from reaching import RANGES
from rulesets import NETAVARK, nft, table

from ringipam.kernel import nftables
from ringipam.kernel.namespaces import inside
from ringipam.kernel.opening import Opening
from ringipam.model.address import parse_cidr

pytestmark = [pytest.mark.root, pytest.mark.skipif(shutil.which("nft") is None, reason="needs nft")]

KNOWN = {"&", "|", "^", "<<", ">>", "==", "!=", "<", ">", "<=", ">=", "in"}
"""The operators of netavark's parser."""


def unknown_operators(host: Host) -> set[str]:
    listed = run(*host.inside, "nft", "--json", "list", "table", "inet", "netavark")
    return set(re.findall(r'"op": "([^"]*)"', listed)) - KNOWN


def test_all_of_our_rules_have_known_operators(tmp_path: Path) -> None:
    dropping = NETAVARK.replace("priority filter;", "priority filter; policy drop;")
    with Lab(tmp_path, 1) as lab, table(host := lab.hosts[0], "inet netavark", dropping):
        assert not inside(
            host.namespace, partial(nftables.admit, Opening(6783, list(map(parse_cidr, RANGES)), [], ["br0"]))
        )

        assert "ringipam0" in nft(host, "list table inet netavark")
        assert not unknown_operators(host)
