"""Tells neighbours of the addresses that this host has taken over, and again whenever they could have missed it."""

import errno
from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from itertools import chain
from math import inf

import trio

from ringipam.host.upkeep import going_on, logger, now_s, running
from ringipam.kernel.addresses import AddressTable, Interface, Present
from ringipam.kernel.announce import Announcer, Claimed, Listener, may_announce
from ringipam.kernel.links import is_running
from ringipam.model.address import address_text, family_of

ANNOUNCED_S = 0.0, 1.1, 2.2
"""When a new address is announced. Linux ignores an announcement less than a second after another one."""
REFRESH_S = 60.0
SEARCHES, SEARCH_S = 3, 0.1
"""How often another user of an address is searched for, and how long it may take to answer."""
CROWD, SEARCHES_MAX = 8, 30
"""If so many addresses answer at once, the socket may have lost further answers. The others are asked once more."""
QUEUED_S = 0.5
"""How long a round waits for a busy card in all. Searches on other cards wait meanwhile."""
WATCHED_S = 70.0
"""How long a free address is watched. That is longer than the result of its search counts."""
RECHECK_S = 3.0
"""How often another user of an address is searched for again. After a partition, a member takes it down by itself."""
DEFEND_S = 10.0
"""If another host claims an address of this one, it is announced again at most this often."""


class Announcements:
    def __init__(self, table: AddressTable) -> None:
        self.is_able = may_announce()
        """Otherwise this cannot run, announce or search."""
        self.devices: set[int] = set()
        """The devices whose neighbours are wanted in `near`."""
        self.near: dict[int, dict[int, bytes]] = {}
        """Device → IP → MAC address of the neighbours that are told one by one."""
        self._table = table
        self._announcer: Announcer
        self._listener: Listener
        self._searches: list[dict[tuple[int, int], str]] = []
        """For each search under way: device and address → the MAC address of another host that has it."""
        self._answered = 0
        """How many addresses all searches have found."""
        self._free: dict[tuple[int, int], float] = {}
        """Device and address that nobody had when it was searched for → until when it is watched."""
        self._rivals: dict[Interface, str] = {}
        """Address that is up here → who else uses it."""
        self._has_rival = trio.Event()
        self.on_claim: Callable[[int, int, str], None]
        """Called with device, address and MAC address if somebody claims an address that was given to `watch`."""
        self._has_changed = False
        """The listener does not know yet which addresses this host has."""
        self._wake = trio.Event()
        """Set when there is a new address to announce."""
        self._has_new = trio.Event()
        """Set when there is a new address, whose neighbours are collected before it is announced again."""
        self._until_s: dict[Interface, float] = {}
        """The addresses of this host, and until when each may be announced. After a pause, others may have it."""
        self._due_s: dict[Interface, list[float]] = {}
        """When each address is announced next."""
        self._listed: dict[Interface, Collection[range]] = {}
        """The hosts that are also told one by one."""
        self._defended_s: dict[Interface, float] = {}
        """When this host last insisted on an address that another one claimed."""
        self._running: dict[int, bool] = {}
        """Whether the devices of these addresses are connected."""
        self._present: list[Present] = []
        """The addresses of this host when that was found out."""

    async def run(self, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Announce addresses until cancelled."""
        self._listener = Listener(self._claimed)
        with Announcer() as self._announcer:
            async with running(self._listener.run, self._keep_checking_rivals):
                task_status.started()
                await self._keep_announcing()

    async def _keep_announcing(self) -> None:
        while True:
            with going_on():
                if self._has_changed:
                    self._watch()
                self._announce_due()
            next_s = min((due[0] for due in self._due_s.values()), default=inf)
            with trio.move_on_after(max(0.0, min(next_s - now_s(), REFRESH_S))):
                await self._wake.wait()
            self._wake = trio.Event()

    async def _keep_checking_rivals(self) -> None:
        while True:
            if not self._rivals:
                self._has_rival = trio.Event()
                await self._has_rival.wait()
            await trio.sleep(RECHECK_S)
            for device in {place.device for place in self._rivals}:
                places = [place for place in self._rivals if place.device == device]
                try:
                    found = await self.find_others(device, [place.address for place in places])
                except OSError as error:
                    if error.errno == errno.ENOBUFS:
                        continue
                    found = {}  # the interface is down
                for place in places:
                    if place.address not in found and place in self._rivals:
                        del self._rivals[place]
                        self._schedule([place], *ANNOUNCED_S)  # neighbours may have heard the rival last

    def _announce_due(self) -> None:
        now = now_s()
        for place in [place for place, due in self._due_s.items() if due[0] <= now]:
            due = self._due_s.pop(place)[1:]
            if due or self._until_s[place] < inf:  # spare addresses do not move, and can be many
                self._due_s[place] = due or [now + REFRESH_S]
            if now < self._until_s[place]:
                self._announce(place)

    def _schedule(self, places: Iterable[Interface], *after_s: float) -> None:
        """Announce addresses at these times from now. Earlier plans stay, as neighbours may ignore the first time."""
        times_s = [now_s() + delay_s for delay_s in after_s]
        for place in places:
            self._due_s[place] = sorted([*self._due_s.get(place, []), *times_s])
        self._wake.set()

    def put(self, place: Interface, until_s: float = inf, listed: Collection[range] = ()) -> None:
        """Announce an address until then, to the hosts in `listed` also one by one."""
        if self._until_s.get(place, -inf) <= now_s():  # it is new, or has ended while this process was paused
            self._has_changed = True
            self._has_new.set()
            self._schedule([place], *ANNOUNCED_S)
        self._until_s[place], self._listed[place] = until_s, listed

    async def wait_for_new(self) -> None:
        """Wait until an address has been added since the last call."""
        await self._has_new.wait()
        self._has_new = trio.Event()

    def remove(self, place: Interface) -> None:
        for known in (self._until_s, self._due_s, self._listed, self._defended_s, self._rivals):
            known.pop(place, None)
        self._has_changed = True

    async def find_others(self, device: int, addresses: Collection[int], source: int = 0) -> dict[int, str]:
        """Return which of these addresses others have, with their MAC addresses. Takes 0.3 s or more."""
        answers: dict[int, str] = {}
        while left := [address for address in addresses if address not in answers]:
            answers |= await self.search(device, left, source)
        return {address: mac for address, mac in answers.items() if mac}

    async def search(self, device: int, addresses: Collection[int], source: int = 0) -> dict[int, str]:
        """Return who answers for each address, or "" if nobody does.

        Addresses whose probes a busy card refuses are left out. A card that refuses all counts as cut off.
        """
        sought = dict.fromkeys(((device, address) for address in addresses), "")
        self._searches.append(sought)
        self._watch()
        try:
            left = SEARCHES
            asked: set[int] = set()
            for _ in range(SEARCHES_MAX):
                before = self._answered
                silent = [address for address in addresses if not sought[device, address]]
                first = len(silent) * (SEARCHES - left) // SEARCHES  # a switch drops the end of a burst
                unasked_first = sorted(silent[first:] + silent[:first], key=lambda address: address in asked)
                asked.update(await self._probe(device, unasked_first, source))
                await trio.sleep(SEARCH_S)
                self._listener.catch_up()
                if self._answered < before + CROWD or all(sought.values()):
                    left -= 1
                if not left:
                    return {at: mac for (_, at), mac in sought.items() if mac or at in asked or not asked}
            raise OSError(errno.ENOBUFS, "too many devices answer at once")
        finally:
            self._searches = [search for search in self._searches if search is not sought]
            self._has_changed = True

    async def _probe(self, device: int, addresses: list[int], source: int) -> list[int]:
        """Ask for each address once, and return those whose probes were sent. Waits a while for a full queue."""
        begun_s = sent_s = now_s()
        for count, address in enumerate(addresses):
            while not self._announcer.search(device, address, source):
                if now_s() >= min(sent_s + SEARCH_S, begun_s + QUEUED_S):
                    return addresses[:count]
                await trio.sleep(SEARCH_S / 10)
            sent_s = now_s()
        return addresses

    def watch(self, device: int, free: Iterable[int]) -> None:
        """Notice for a while if somebody claims one of these addresses."""
        now = now_s()
        self._free = {place: until_s for place, until_s in self._free.items() if now < until_s}
        self._free |= {(device, address): now + WATCHED_S for address in free}
        self._has_changed = True

    def check_links(self) -> None:
        """Announce the addresses of a link that has come up again."""
        if (there := self._table.read()) is not self._present:
            self._present, before = there, self._running
            used = {place.device for place in self._until_s}
            self._running = {device: is_running(self._table.netlink, device) for device in used}
            back = {device for device, is_up in self._running.items() if is_up and before.get(device) is False}
            self._schedule([place for place in self._until_s if place.device in back], *ANNOUNCED_S)

    def _watch(self) -> None:
        self._has_changed = False
        self._listener.watch([*chain(*self._searches), *self._free, *(place[:2] for place in self._until_s)])

    def warnings(self) -> list[str]:
        """The addresses that are up here and that another machine uses, too."""
        return [
            f"{address_text(place.address)}, which is up here, is also used by {mac}: remove it from that machine"
            for place, mac in self._rivals.items()
            if now_s() < self._until_s[place]  # the kernel ends it even if a full disk holds up the daemon
        ]

    def repeat(self) -> None:
        """Announce all addresses now, as other hosts may have announced them. Those that can move count as new."""
        self._schedule(self._until_s, 0.0)
        self._schedule([place for place, until_s in self._until_s.items() if until_s < inf], *ANNOUNCED_S[1:])

    def _announce(self, place: Interface) -> None:
        device, address, _ = place
        near = self.near.get(device, {})
        macs = [mac for neighbour, mac in near.items() if family_of(neighbour) == family_of(address)]
        with suppress(OSError):  # the interface is down
            listed = self._listed[place] if family_of(address) == 4 else ()
            self._announcer.announce(device, address, macs, chain.from_iterable(listed))

    def _claimed(self, claim: Claimed) -> None:
        """Announce an address again, as another host says that it has it."""
        where = claim[:2]
        mac = claim.mac.hex(":")
        searches = [sought for sought in self._searches if where in sought]
        for sought in searches:
            self._answered += not sought[where]
            sought[where] = mac
        if not searches and where in self._free:
            del self._free[where]
            self.on_claim(*where, mac)
        for place in [place for place in self._until_s if place[:2] == where]:
            if self._defended_s.get(place, 0.0) + DEFEND_S <= now_s():
                self._defended_s[place] = now_s()
                self._schedule([place], 0.0)
                if place not in self._rivals:
                    logger.warning("%s, which is up here, is also used by %s", address_text(place.address), mac)
                self._rivals[place] = mac
                self._has_rival.set()
