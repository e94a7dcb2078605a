"""What is asked all the time must leave a calm host calm (ringipam/core/timers.py)."""

from pathlib import Path

import pytest
from calling import conf, open_host

from ringipam.core.events import Asked, Effect, Event
from ringipam.core.peer import Peer
from ringipam.server.api import Api
from ringipam.server.http import Request

NETWORKS = [conf("1.1.0", ipam={}, isGateway=True), conf("1.1.0", ipam={"pool": "web"})]


async def test_status_scrapes_and_readiness_ask_only_routine_requests(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    asked: dict[str, bool] = {}
    step = Peer.step

    def noting(peer: Peer, event: Event, now: int) -> list[Effect]:
        if isinstance(event, Asked):
            asked[type(event.verb).__name__] = event.verb.is_routine
        return step(peer, event, now)

    monkeypatch.setattr(Peer, "step", noting)
    async with open_host(tmp_path, iprange=("10.1.224.0/23",)) as cni:
        await cni.node.apply({"pool": {"web": {"cidr": "10.1.225.0/24"}}})
        asked.clear()

        for network in NETWORKS:
            assert (await cni("STATUS", network)).done
        for path in "/metrics", "/readyz":
            assert (await Api(cni.node, "0").handle(Request("GET", path, "", {}, b"", True))).status == 200

        assert {"ShowStatus", "ShowUsage"} <= asked.keys()
        assert [name for name, is_routine in asked.items() if not is_routine] == []
