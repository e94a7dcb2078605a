"""A tunnel follows a host that gets another address."""

from pathlib import Path

import pytest
from rulesets import nft
from tunnelling import MARKS, await_answer, await_tunnels, found_ring, tunnel_lab

pytestmark = [pytest.mark.long, *MARKS]

MOVED = "192.168.77.200"
AS_BEHIND_NAT = """
    table inet closed { chain arriving { type filter hook input priority 0; udp dport 6783 ct state new drop; }; }
"""


def test_a_host_without_an_open_port_follows_a_host_that_has_moved(tmp_path: Path) -> None:
    with tunnel_lab(tmp_path, 2) as lab:
        closed, moving = lab.hosts
        nft(closed, AS_BEHIND_NAT)
        found_ring(lab.hosts, "--tunnels")
        await_tunnels(lab.hosts)
        in_the_tunnel = moving.tunnels()["addresses"]
        await_answer(closed.namespace, *in_the_tunnel)

        moving.stop()
        moving.run(f"ip address delete {moving.address}/24 dev br0")
        moving.run(f"ip address add {MOVED}/24 dev br0")
        moving.launch(closed.endpoint)

        await_answer(closed.namespace, *in_the_tunnel)
        assert closed.tunnels()["hosts"][0]["endpoint"] == f"{MOVED}:6783"
