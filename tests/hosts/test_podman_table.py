"""Podman's netavark reads its whole table as JSON, and starts no container if it cannot parse one of our rules."""

from __future__ import annotations

import re
import shutil
import sys
from functools import partial
from pathlib import Path

import pytest
from daemons import until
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
RELEASE_0_3 = Path(__file__).parents[1] / "releases/6d3012d/source.tar.xz"
ADMIT = """
import sys
from ringipam.kernel.nftables import admit
from ringipam.model.address import parse_cidr
admit(6783, [parse_cidr(one) for one in sys.argv[1:]], [parse_cidr("192.168.77.2/32")], ["br0"])
"""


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


@pytest.mark.parametrize("hosts", [2, 1], ids=["with the same peer", "without a peer"])
def test_the_rule_of_release_0_3_is_replaced(tmp_path: Path, hosts: int) -> None:
    shutil.unpack_archive(RELEASE_0_3, tmp_path / "old", filter="data")
    with Lab(tmp_path, hosts, *RANGES) as lab, table(host := lab.hosts[0], "inet netavark", NETAVARK):
        run(*host.inside, "env", f"PYTHONPATH={tmp_path / 'old'}", sys.executable, "-P", "-c", ADMIT, *RANGES)
        assert unknown_operators(host) == {"!"}

        lab.launch_all()
        host.allocate("first")

        until("netavark can read its table", lambda: not unknown_operators(host), 60)
        if hosts > 1:
            until("sources are kept", lambda: nft(host, "list chain inet netavark POSTROUTING").count("ringipam") == 4)
            assert not unknown_operators(host)
        else:
            assert "ringipam" not in nft(host, "list table inet netavark")
