"""A simulated cluster for users' own tests."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from datetime import timedelta
from pathlib import Path
from typing import Any, NoReturn

from ringipam.api.cluster import RemovePeers
from ringipam.api.guest import DescribeGuest
from ringipam.api.request import Verb
from ringipam.client.blocking import Client
from ringipam.client.daemon import DaemonInterface
from ringipam.errors import RequestError
from ringipam.model.address import Network, parse_range
from ringipam.model.arguments import as_number
from ringipam.model.names import names_text
from sim.play.reading import check_founders, load_plan
from sim.play.roster import NAMED_MAX, Roster
from sim.play.site import Site
from sim.play.times import parse_ms


class Cluster:
    """Hosts that run ringipam's protocol on a simulated network, disk and clock. Their ring is already formed.

    >>> cluster = Cluster(hosts=3, iprange="10.32.0.0/24")
    >>> cluster.split("host1")
    >>> cluster["host1"].allocate("web").host
    'host1'
    >>> cluster.advance("5m")
    >>> cluster.heal()

    `hosts` is a number (`host1`, `host2`, …), or a number for each group: `{"rack1": 2}` makes `rack1-1` and `rack1-2`.
    The first `founders` hosts form the ring, and the others join it. By default all hosts are founders, and own equal
    shares. `founders=1` is a cluster that `ringipam setup` makes host by host, where later hosts own far less.

    `plan` is the file of an address plan. The same `seed` and the same calls give the same results.

    Time passes only within a call. That call raises Violation if two hosts ever own or lease the same address.
    """

    def __init__(
        self,
        hosts: int | Mapping[str, int] = 3,
        iprange: str | Network = "10.32.0.0/24",
        *,
        founders: int | None = None,
        plan: str | Path | None = None,
        seed: int = 1,
    ) -> None:
        roster = Roster()
        names = roster.add(hosts)
        whole = str(parse_range(str(iprange)))
        try:
            founding = len(names) if founders is None else check_founders(names, founders)
        except RequestError as error:
            raise RequestError(f"founders: {error.message}") from None
        self._site = Site(roster, names, founding, whole, None if plan is None else load_plan(Path(plan)), seed)
        self._hosts = {name: Host(self._site, name) for name in names}

    @property
    def hosts(self) -> list[Host]:
        """All hosts, group by group."""
        return list(self._hosts.values())

    def __iter__(self) -> Iterator[Host]:
        return iter(self._hosts.values())

    def __getitem__(self, name: str) -> Host:
        """Return the host with this name, or raise RequestError."""
        found = self._site.roster.find(name)
        if len(found) > 1:
            raise RequestError(f"{name} is a group: name one of {names_text(found, NAMED_MAX)}")
        return self._hosts[found[0]]

    @property
    def now(self) -> float:
        """The simulated seconds since the cluster was made."""
        return self._site.now_ms / 1_000

    def advance(self, time: str | float | timedelta) -> None:
        """Let simulated time pass: a number of seconds, a timedelta, or a text such as `"5m"`."""
        seconds = time.total_seconds() if isinstance(time, timedelta) else time
        self._site.world.run_for(
            parse_ms(seconds if isinstance(seconds, str) else f"{as_number('time', seconds):.3f}s")
        )

    def split(self, *sides: str | Host | Sequence[str | Host]) -> None:
        """Cut the network between the sides, until `heal`. The hosts that are not named form one more side.

        A side is a host, a name, or a list: `split("rack1")`, `split(["host1", "host2"])`.
        """
        self._site.split(self._site.roster.sides(list(map(_names, sides))))

    def heal(self) -> None:
        """End all splits, and let time pass until the running hosts agree. Raises NotReadyError if they never do."""
        for sides in list(self._site.splits):
            self._site.mend(sides)
        self._site.settle()


def _names(side: object) -> object:
    if isinstance(side, list | tuple):
        return list(map(_names, side))
    return side.name if isinstance(side, Host) else side


class _SimulatedDaemon(DaemonInterface):
    """Its coroutines are never suspended, as `Client` demands."""

    def __init__(self, site: Site, name: str) -> None:
        self._site, self._name, self._idle = site, name, []

    async def _dial(self) -> NoReturn:
        raise NotImplementedError

    async def _ask(self, verb: Verb) -> Any:
        if isinstance(verb, DescribeGuest):
            return await verb.answer(self._ask)
        if isinstance(verb, RemovePeers) and verb.off and not verb.dry_run:  # the user says that they stay off
            for host in self._site.world.hosts.values():
                if not host.up and any(peer == host.name or peer.startswith(f"{host.name}.") for peer in verb.peers):
                    self._site.scrap(host.name)
        return self._site.perform(self._name, verb)

    async def perform(self, kind: type[Verb], /, **arguments: Any) -> Any:
        return kind.result(await kind.operation.parse(arguments).send(self._ask))


class Host(Client):
    """A host of a Cluster. It is a `ringipam.Client`, so your code can take it in place of a real one.

    A request lets simulated time pass until it is answered. Requests about machines, groups, spare addresses, names
    and `history` are refused.
    """

    def __init__(self, site: Site, name: str) -> None:
        self._daemon = _SimulatedDaemon(site, name)
        self._site = site
        self.name = name

    def __repr__(self) -> str:
        return f"<Host {self.name}>"

    def crash(self) -> None:
        """Kill the daemon. Requests raise DaemonUnreachableError until `restart`."""
        self._site.world.crash(self.name)

    def restart(self) -> None:
        """Start the daemon again from its disk. A daemon that runs is killed first."""
        self.crash()
        self._site.world.hosts[self.name].wanted = True
        self._site.world.restart(self.name)
