"""An oracle for `ip route get`, which knows nothing of the table of foreign prefixes.

The way to a device is the one that the host had before ringipam started. The way to a container leads to its host.
"""

import json
from collections.abc import Mapping
from typing import NamedTuple

from daemons import Served, answer, until
from lab import Host, run

WAIT_S = 60.0


class Way(NamedTuple):
    device: str = ""
    """Empty if the address is unreachable."""
    gateway: str = ""


def through(owner: Host) -> Way:
    """The way to a container of a host on the same switch."""
    return Way("br0", owner.address)


def way(host: Host, address: str) -> Way:
    answer = run(*host.inside, "ip", "-json", "route", "get", address, check=False)
    routes = json.loads(answer or "[]")
    return Way(routes[0]["dev"], routes[0].get("gateway", "")) if routes else Way()


class Oracle:
    def __init__(self, host: Host, *devices: str) -> None:
        """Note the host's present ways to these addresses."""
        self._host = host
        self._before = {address: way(host, address) for address in devices}
        assert Way() not in self._before.values(), self._before

    def check(self, containers: Mapping[str, Way] = frozendict()) -> None:
        """Wait for the routes to the containers. The ways to the devices must be right at each look."""

        def has_routes() -> bool:
            is_routed = not self._wrong(containers)
            assert not (lost := self._wrong(self._before)), f"{self._host.name} has {lost}, not {self._before}"
            return is_routed

        until(f"{self._host.name} has {containers}", has_routes, WAIT_S)

    def settle(self, containers: Mapping[str, Way] = frozendict()) -> None:
        """Wait until all ways are right. A host learns of a new prefix only after it has routed there."""
        wanted = {**self._before, **containers}
        until(f"{self._host.name} has {wanted}", lambda: not self._wrong(wanted), WAIT_S)

    def _wrong(self, wanted: Mapping[str, Way]) -> dict[str, Way]:
        found = {address: way(self._host, address) for address in wanted}
        return {address: present for address, present in found.items() if present != wanted[address]}


def foreign(host: Served) -> dict[str, str]:
    """The foreign prefixes in `status`, with their reasons."""
    status = json.loads(answer(host, "GET", "/v1/status"))
    return {row["prefix"]: row["reason"] for row in status["foreign"]}
