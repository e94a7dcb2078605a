"""Finds out for the core who else uses addresses near this host, and which addresses this host needs itself."""

import re
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import lru_cache, partial
from itertools import batched, chain, groupby
from operator import itemgetter
from pathlib import Path
from random import SystemRandom

import trio
from msgspec.structs import replace

from ringipam.api.host import LookAround
from ringipam.core.unleased.address_reports import OWN
from ringipam.errors import NotReadyError, RequestError
from ringipam.host.announcements import Announcements
from ringipam.host.paths import OtherPaths
from ringipam.host.upkeep import answer_to, going_on, now_s, running
from ringipam.kernel.addresses import SPARE, VIRTUAL, AddressTable, NewAddresses, Present, networks
from ringipam.kernel.links import INSIDE, Link, cut_off, index_of, link_name, links
from ringipam.kernel.neighbours import behind, neighbours
from ringipam.kernel.netlink import INTERFACES, Changes, Netlink
from ringipam.kernel.routes import PROTOCOL, foreign_routes, routes
from ringipam.kernel.shortage import unless_short
from ringipam.model.address import Cidr, enclosing, parse_address, to_address
from ringipam.node.watches import Watch
from ringipam.server.routes import Asker

ROUTES_S = 60.0
"""How often the routes are read. A host can have thousands of routes."""
QUIET_S = 31.0
"""How long an interface may forward nothing after it came up, as its switch first looks for loops (spanning tree)."""
REPEAT_S = 1.0
ALIVE_S = 5.0
"""How often the core hears of a long search. It issues without searches if the daemon is silent."""
TELL_S = 10.0
"""How long a container waits at most until the core knows the parent of its network."""
BATCH_MAX = 200
"""With more addresses at a time, the kernel does not filter the answers."""
CONTROLS = 16
"""If one network card answers for so many random addresses, too, it answers for all."""
AROUND_BITS = 8
"""As many are taken from the /24 or /120 around a network of `CONTROLS` addresses or fewer: a device may fill that."""
DISTRUST = 8
"""A card that answers for so many of the searched addresses is tested like that."""
PROXY_S = 10.0
"""For so long, a card that answers for all is not tested again."""
RESOLV_CONF = Path("/etc/resolv.conf")
NAME_SERVER = re.compile(r"^[ \t]*nameserver[ \t]+([^\s%]+)", re.MULTILINE)


class Surroundings:
    """What the network near this host looks like."""

    def __init__(self, asker: Asker, table: AddressTable, announcements: Announcements) -> None:
        self._asker = asker
        self._table = table
        self._announcements = announcements
        self._next_hops: dict[int, int] = {}
        self._name_servers: list[int] = []
        self._on_link: list[tuple[Cidr, int]] = []
        """The networks in which this host has a /128 or /32, as from DHCPv6, with their interfaces."""
        self._outward: dict[int, int] = {}
        """The ports that lead out of this host → their bridges."""
        self._ports: set[int] = set()
        """The veths without a network or a next hop, which lead to containers."""
        self._links: Sequence[Link] = ()
        self._links_for: object = None
        """The reading of the addresses at which `_links` was read. A change of a link makes a new one."""
        self._macs: frozenset[str] = frozenset()
        self._routes_s = self._looked_s = 0.0
        self._up_s: dict[int, float] | None = None
        """Interface → since when it is known to be up."""
        self._answers: dict[int, str] = {}
        """What the core has to hear next."""
        self._named: frozenset[tuple[Cidr, str]] = frozenset()
        """Networks of virtual addresses, with the interfaces that the plan names. These may have no address there."""
        self._parents: dict[str, frozenset[tuple[Cidr, str]]] = {}
        """The same for the networks of containers, by who has told them."""
        self._parents_s: dict[str, float] = {}
        """When each of them has last changed."""
        self._only_parents: set[tuple[Cidr, int]] = set()
        """Those in which this host has no address. No neighbour shows there whether the switch forwards already."""
        self._kept: frozenset[int] = frozenset()
        self._reported_own: frozenset[int] = frozenset()
        """The addresses that the core knows as this host's own."""
        self._news = Watch()
        self._paths = OtherPaths(table, self._news.wake)
        self._has_new = False
        """The host has got an address since the core was last told."""
        self._new_addresses = Watch()
        self._proxies: dict[tuple[int, Cidr, str], bool] = {}
        """Interface, network and MAC address → whether that card answers for every address."""
        self._checked_s: dict[tuple[int, Cidr, str], float] = {}
        """When each proxy was last tested again."""
        announcements.on_claim = self._claimed

    def warnings(self) -> list[str]:
        parents = {name for network, name in chain(*self._parents.values()) if network.family == 6}
        deaf = [
            f"IPv6 is switched off on {name}, so other users of IPv6 addresses cannot be found there"
            for name in sorted(parents)
            if not _hears_ipv6(name)
        ]
        proxies = [
            f"{mac} answers for every address of its network, so other users of addresses cannot be found there"
            for mac in dict.fromkeys(mac for (*_, mac), answers_all in self._proxies.items() if answers_all)
        ]
        return [*self._announcements.warnings(), *deaf, *proxies]

    @property
    def next_hops(self) -> Mapping[int, int]:
        """The gateways in the routes of other programs, with their interfaces, as of up to a minute ago."""
        return self._next_hops

    def look_again(self) -> None:
        self._news.wake()

    def has_looked(self, since_s: float) -> bool:
        """Whether the interfaces were read for the core since this time. If not, that is done soon."""
        if self._looked_s < since_s:
            self._news.wake()
        return self._looked_s >= since_s

    async def search_on(self, name: str, parents: frozenset[tuple[Cidr, str]]) -> None:
        """Search in these networks too, on these interfaces. Returns when the core knows that, or raises an error."""
        if self._parents.get(name, frozenset()) != parents:
            self._parents_s[name] = now_s()
            self._parents[name] = parents
        with trio.move_on_after(TELL_S):
            while not self.has_looked(self._parents_s.get(name, 0.0)):
                await trio.sleep(TELL_S / 500)
            return
        raise NotReadyError("this host is still searching for other devices in its networks: try again")

    def keep(self, addresses: Collection[int]) -> None:
        """Count these addresses as the host's own: something here uses them without a lease, on no interface of it."""
        if self._kept != (kept := frozenset(addresses)):
            self._kept = kept
            self._news.wake()

    async def run(self, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Look around until cancelled. Reports when the core knows of the surroundings."""
        async with running(self._notice_changes, self._notice_addresses, self._paths.notice_changes):
            await self._look_around(task_status)

    async def _notice_changes(self) -> None:
        """Tell the core soon if an interface or an address comes or goes."""
        with Changes(INTERFACES) as changes:
            while True:
                await trio.lowlevel.wait_readable(changes.fileno())
                changes.any()
                self._news.wake()
                await trio.sleep(REPEAT_S)  # a host may start many containers

    async def _notice_addresses(self) -> None:
        """Tell the core at once if somebody gives this host an address, as the next request could get it."""
        with NewAddresses() as added:
            while True:
                await trio.lowlevel.wait_readable(added.fileno())
                found = added.read()
                new = {present.interface.address for present in found or () if not present.tag} - self._reported_own
                if found is None or any(map(_is_global, new)):
                    self._has_new = True
                    self._news.wake()
                    self._new_addresses.wake()

    async def _look_around(self, task_status: trio.TaskStatus[None]) -> None:
        while True:
            near: Sequence[tuple[Cidr, Link]] = ()
            search: Collection[int] | None = None
            self._looked_s = now_s()
            with going_on():
                self._read_routes()
                near = self._near()
                search = await self._ask(near)
            task_status.started()
            task_status = trio.TASK_STATUS_IGNORED
            if search is None:
                await trio.sleep(REPEAT_S)
            elif search:
                async with running(partial(self._tell_meanwhile, near)):
                    await self._search_near(near, search)

    async def _tell_meanwhile(self, near: Sequence[tuple[Cidr, Link]]) -> None:
        """Tell the core of new addresses during a search, and that this goes on. They may come faster than it ends."""
        long_s = trio.current_time() + ALIVE_S
        while True:
            self._new_addresses.take()
            with self._new_addresses.until_changed(trio.current_time() + ALIVE_S):
                if self._has_new or trio.current_time() >= long_s:
                    with going_on():
                        await self._asker.ask(replace(self._question(near, {}), is_searching=True))
                await trio.sleep_forever()

    async def _search_near(self, near: Iterable[tuple[Cidr, Link]], search: Collection[int]) -> None:
        """Search on each interface in the network of an address. It is free only if nobody answers on any of them."""
        silent = set[int]()
        uncertain = set[int]()
        must_repeat = False

        async def search_batch(network: Cidr, link: Link, addresses: list[int]) -> None:
            nonlocal must_repeat
            answers = {}
            with going_on():
                answers = await self._search(link, network, addresses)
            self._answers |= {address: answer for address, answer in answers.items() if answer}
            silent.update(answers)
            must_repeat |= not answers
            uncertain.update(() if self._is_inner(link) else set(addresses).difference(answers))

        for batches in _rounds(near, search):
            async with trio.open_nursery() as nursery:
                for batch in batches:
                    nursery.start_soon(search_batch, *batch)
        if must_repeat:
            await trio.sleep(REPEAT_S)  # the core asks again
        self._answers = dict.fromkeys(silent - uncertain, "") | self._answers

    def _is_inner(self, link: Link) -> bool:
        """Whether this is a bridge to which perhaps only containers of this host are connected."""
        return link.kind == "bridge" and link.number not in {*self._outward.values(), *self._next_hops.values()}

    async def _ask(self, near: Sequence[tuple[Cidr, Link]]) -> Collection[int]:
        """Tell the core what is known, and return the addresses to search for."""
        answers, self._answers = self._answers, {}
        verb = self._question(near, answers)
        self._news.take()
        with self._news.until_changed(self._routes_s):
            answer = await answer_to(self._asker, verb)
            self._named = answer.named
            return tuple(answer.search)
        return ()

    def _question(self, near: Sequence[tuple[Cidr, Link]], answers: Mapping[int, str]) -> LookAround:
        there = self._table.read()
        needs = self._needs(there)
        self._has_new = False
        self._reported_own = frozenset(address for address, use in needs.items() if use == OWN)
        bridges: dict[int, list[Cidr]] = {}
        for network, link in near:
            if self._is_inner(link):
                bridges.setdefault(link.number, []).append(network)
        own = tuple(network for network, link in near if link.number not in bridges)
        bridged = tuple(map(tuple, bridges.values()))
        spare = frozenset(present.interface.address for present in there if present.tag == SPARE)
        on_ports = frozenset(
            present.interface.address
            for present in there
            if present.interface.device in self._ports and not present.tag
        )
        paths = self._paths.read(self._current_links())
        return LookAround(
            own, bridged, needs, answers, self._named, self._kept, self._macs, spare, on_ports=on_ports, paths=paths
        )

    def _current_links(self) -> Sequence[Link]:
        if (there := self._table.read()) is not self._links_for:  # a host can have a link for each container
            self._links = links(self._table.netlink)
            self._links_for = there
        return self._links

    def _near(self) -> list[tuple[Cidr, Link]]:
        """Return the networks in which this daemon can search, with their interfaces."""
        if not self._announcements.is_able:
            return []
        found = self._current_links()
        there = self._table.read()
        self._outward = {link.number: link.bridge for link in found if link.kind not in INSIDE and link.is_running}
        self._macs = frozenset(mac for link in found if link.is_ethernet for mac in link.macs)
        cut = cut_off(found)
        known = {link.number: link for link in found if link.is_ethernet and link.is_running and link.number not in cut}
        now = trio.current_time()
        # What is up when the daemon starts is taken to be up since the machine has booted.
        since = now if self._up_s is not None else now - now_s()
        self._up_s = {number: (self._up_s or {}).get(number, since) for number in known}
        own = ((network, device) for network, device in networks(there) if _has_others(network))
        attached = dict.fromkeys((*self._numbered(self._named), *self._on_link, *own))
        cards = {*self._next_hops.values(), *(device for _, device in attached)}
        self._ports = {link.number for link in found if link.kind == "veth"} - cards
        self._only_parents = {
            (network, device)
            for network, device in self._numbered(chain(*self._parents.values()))
            if not any(device == card and around.range.covers(network.range) for around, card in attached)
        }
        return [(network, known[device]) for network, device in (*attached, *self._only_parents) if device in known]

    def _numbered(self, named: Iterable[tuple[Cidr, str]]) -> Iterator[tuple[Cidr, int]]:
        for network, name in named:
            with suppress(OSError):  # this host has no interface with that name or alternative name
                yield network, index_of(self._table.netlink, name)

    def _read_routes(self) -> None:
        if trio.current_time() >= self._routes_s:
            self._routes_s = trio.current_time() + ROUTES_S
            self._next_hops = foreign_next_hops(self._table.netlink)
            self._on_link = _on_link(self._table)
            self._paths.forget()

    def _needs(self, there: Iterable[Present]) -> Mapping[int, str]:
        """Return the addresses that this host needs itself."""
        with suppress(OSError):  # the last ones still count
            self._name_servers = name_servers()
        needs = dict.fromkeys(self._name_servers, "its name server") | dict.fromkeys(self._next_hops, "its next hop")
        needs |= dict.fromkeys(_own(there), OWN)
        return {address: use for address, use in needs.items() if _is_global(address)}

    async def _search(self, link: Link, network: Cidr, addresses: Collection[int]) -> dict[int, str]:
        """Return who answered for each address, or "" if nobody did. Those that are not certain yet are left out."""
        if not await self._may_search(link, network, addresses):
            return {}
        device = link.number
        answers = await self._announcements.search(device, addresses)
        found = {address: mac for address, mac in answers.items() if mac}
        await self._check_proxies(device, network)
        for mac, count in Counter(found.values()).items():
            key = device, network, mac
            if count >= min(DISTRUST, len(answers)) and network.size > 2 and key not in self._proxies:
                self._proxies[key] = await self._answers_for_all(device, network, mac)
        strangers = {at: mac for at, mac in found.items() if not self._proxies.get((device, network, mac))}
        self._announcements.watch(device, [address for address in answers if address not in strangers])
        return dict.fromkeys(answers, "") | {at: self._answer(device, mac) for at, mac in strangers.items()}

    async def _may_search(self, link: Link, network: Cidr, addresses: Collection[int]) -> bool:
        """Whether a search that begins now counts. A switch that forwards only at its end has dropped its probes."""
        is_new = trio.current_time() < (self._up_s or {}).get(link.number, 0.0) + QUIET_S
        if not is_new or (network, link.number) in self._only_parents or self._is_forwarding(link, ()):
            return True
        answers = await self._announcements.search(link.number, addresses)
        return self._is_forwarding(link, filter(None, answers.values()))

    def _is_forwarding(self, link: Link, answered: Iterable[str]) -> bool:
        """Whether the switch has let a neighbour answer since an interface came up. Containers answer without it."""
        netlink = self._table.netlink
        macs = {*answered, *(mac.hex(":") for mac in neighbours(netlink, link.number).values())}
        if link.kind != "bridge":
            return bool(macs)
        ports = [port for port, bridge in self._outward.items() if bridge == link.number]
        return any(mac.hex(":") in macs for port in ports for mac in behind(netlink, port)) if ports else bool(macs)

    def _claimed(self, device: int, address: int, mac: str) -> None:
        """Somebody else has an address that was free."""
        self._answers[address] = self._answer(device, mac)
        self._news.wake()

    async def _check_proxies(self, device: int, network: Cidr) -> None:
        """Believe a card again that has stopped to answer for all. A few lost answers do not show that."""
        for key in [key for key, is_proxy in self._proxies.items() if is_proxy and key[:2] == (device, network)]:
            if now_s() >= self._checked_s.get(key, 0.0) + PROXY_S:
                self._checked_s[key] = now_s()
                answers = await self._ask_controls(device, network)
                if 4 * answers.count(key[2]) < len(answers):
                    self._proxies.pop(key, None)

    async def _answers_for_all(self, device: int, network: Cidr, mac: str) -> bool:
        answers = await self._ask_controls(device, network)
        # Some proxies leave it to a real device to answer for its address.
        return all(answers) and 2 * answers.count(mac) > len(answers)

    async def _ask_controls(self, device: int, network: Cidr) -> list[str]:
        """Return who answers for each of some random addresses; "" for nobody."""
        own = set(_own(self._table.read()))
        random = SystemRandom()
        around = enclosing(network.start, network.bits - AROUND_BITS) if network.size <= CONTROLS else network
        chosen = {random.randrange(*subnet.issuable) for subnet in {network, around} for _ in range(CONTROLS)} - own
        answers = await self._announcements.find_others(device, chosen)
        return [answers.get(address, "") for address in chosen]

    def _answer(self, device: int, mac: str) -> str:
        with suppress(OSError):  # the interface is gone
            return f"{mac} on {link_name(self._table.netlink, device)}"
        return mac


def _rounds(near: Iterable[tuple[Cidr, Link]], search: Collection[int]) -> Iterator[list[tuple[Cidr, Link, list[int]]]]:
    """Yield what is searched for at the same time: up to `BATCH_MAX` addresses, of any number of networks."""
    wanted = [(place, address) for place in near for address in search if address in place[0].range]
    for batch in batched(wanted, BATCH_MAX):
        by_place = groupby(batch, itemgetter(0))
        yield [(network, link, [address for _, address in pairs]) for (network, link), pairs in by_place]


def _hears_ipv6(name: str) -> bool:
    with suppress(OSError):
        return Path(f"/proc/sys/net/ipv6/conf/{name}/disable_ipv6").read_text() == "0\n"
    return True  # it is gone


def _own(there: Iterable[Present]) -> Iterable[int]:
    """Return the addresses that this host has by itself. Spare ones stay without their lease, virtual ones end."""
    return (present.interface.address for present in there if present.tag != VIRTUAL)


def _has_others(network: Cidr) -> bool:
    """Whether there is anything to search for. The port of each container has a link-local network, or the gateway."""
    return network.size > 1 and (network.family == 4 or _is_global(network.start))


def _on_link(table: AddressTable) -> list[tuple[Cidr, int]]:
    """Return the networks that only a route tells, around addresses of this host, with their interfaces."""
    single: dict[int, list[int]] = {}
    for network, device in networks(table.read()):
        if network.size == 1 and _is_global(network.start):
            single.setdefault(device, []).append(network.start)
    if not single:
        return []
    return [
        (route.destination, route.device)
        for route in routes(table.netlink, 0)
        if route.gateway is None and route.protocol != PROTOCOL and route.destination.prefix_len
        if any(address in route.destination.range for address in single.get(route.device, ()))
    ]


@lru_cache(maxsize=4096)
def _is_global(address: int) -> bool:
    """Whether an address can be one that is issued. Some use link-local ranges of IPv4 for their containers."""
    known = to_address(address)
    is_on_every_link = known.is_link_local and known.version == 6
    return not (known.is_loopback or is_on_every_link or known.is_multicast or known.is_unspecified)


def foreign_next_hops(netlink: Netlink) -> dict[int, int]:
    """Return the gateways in the routes of other programs, with their interfaces."""
    return {route.gateway: route.device for route in foreign_routes(netlink) if route.gateway is not None}


def name_servers() -> list[int]:
    """Return the addresses in resolv.conf. Raises OSError in a shortage."""
    found = []
    with unless_short():
        for text in NAME_SERVER.findall(RESOLV_CONF.read_text(errors="replace")):
            with suppress(RequestError):
                found.append(parse_address(text))
    return found
