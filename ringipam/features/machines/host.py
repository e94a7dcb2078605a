"""Makes the DHCP server of this host offer what the core says, and tells the core when it does (docs/machines.md)."""

import io
import os
import shutil
import signal
import subprocess
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, suppress
from functools import cache, partial
from os import kill
from pathlib import Path
from typing import Any

import trio

from ringipam.errors import RequestError, RingIpamError
from ringipam.features.machines.dnsmasq import ANSWER_S, CONFIG, READ_S, Hosts, find_readers, probe_entries
from ringipam.features.machines.relay import Relay
from ringipam.features.machines.requests import ServeDhcp
from ringipam.features.machines.sightings import watch_use
from ringipam.host import Host
from ringipam.host.upkeep import answer_to, logger, running
from ringipam.kernel.addresses import present_addresses
from ringipam.kernel.links import is_running, link_name
from ringipam.kernel.workers import in_worker
from ringipam.model.address import Cidr, address_text, enclosing, family_of, parse_address, to_address
from ringipam.model.config import DHCP_OWN
from ringipam.model.lease import network as network_of
from ringipam.model.locations import DHCP_NOTE
from ringipam.model.plan import DHCP_LEASE_S, Pool

RETRY_S = 1.0
LOOK_S = 3.0
"""How often the networks of this host are looked up."""
FORGET_S = 0.25
FAILED = "FAILED to start up"
"""dnsmasq writes this after the reason."""
PROGRAMS = "/usr/sbin:/sbin:/usr/local/sbin:/usr/bin:/usr/local/bin"


@asynccontextmanager
async def open_host(host: Host) -> AsyncIterator[None]:
    async with running() as nursery:
        maintainer = DhcpMaintainer(host, nursery)
        host.warn_by(maintainer.warnings)
        nursery.start_soon(maintainer.run)
        if host.takes_addresses:
            nursery.start_soon(watch_use, host)
        yield


class DhcpMaintainer:
    def __init__(self, host: Host, nursery: trio.Nursery) -> None:
        self._host = host
        self._nursery = nursery
        self._server = server = host.config.dhcp
        self._own = own = host.config.socket.absolute().with_suffix(".dhcp")
        """The directory for our own server. It need not survive a restart of the host."""
        self._hosts = Hosts(own if server in (None, DHCP_OWN) else Path(server))
        self._leases = own / ".leases"
        """The file with the leases of our own server."""
        self._note = host.config.data_dir / DHCP_NOTE
        """Names the directory that was used last, so that its entries can be removed."""
        self._relays: dict[Cidr, Relay] = {}
        """One in each network of this host in which it can serve."""
        self._config = ""
        """That of our own server, or "" if it does not run."""
        self._process: subprocess.Popen[bytes] | None = None
        self._said = ""
        """The last reason that it has written."""
        self._problem = ""

    def warnings(self) -> list[str]:
        return [f"the DHCP server of this host does not work: {self._problem}"] if self._problem else []

    async def run(self) -> None:
        """Keep the entries until cancelled. Without a server, only end what was left."""
        if self._server or self._note.exists() or self._own.is_dir():  # the note is lost with the data
            await self._keep_and_stop()
        # A disk from before this host had a server learns of that only from the members.
        former = self._host.node.watch(lambda peer: peer.state.holders.machines.has_former_server)
        while True:
            await former.wait()
            former.take()
            while self._host.node.has_former_server:
                await self._keep_and_stop()
                await trio.sleep(LOOK_S)

    async def _keep_and_stop(self) -> None:
        try:
            await self._keep()
        finally:
            await self._stop()
            while self._relays:
                self._relays.popitem()[1].close()

    async def _keep(self) -> None:
        done = 0
        problems: dict[int, str] = {}
        has_begun = False
        look_s = 0.0
        while True:
            try:
                if not has_begun:
                    await self._take_over()
                    has_begun = True
                if trio.current_time() >= look_s:
                    await self._open_relays(is_needed=bool(self._server))
                    look_s = trio.current_time() + LOOK_S
                if self._process is not None and self._process.poll() is not None:
                    raise OSError(0, f"dnsmasq has ended: {self._said}")
                answer = await answer_to(
                    self._host.node, ServeDhcp(tuple(self._relays), done, problems, bool(self._server))
                )
                problems = await self._carry_out(answer)
                done = answer.number
                self._problem = next(iter(problems.values()), "")
                if problems:
                    await self._stop()  # it starts again with the next answer
                if not (self._server or answer.published):
                    self._note.unlink(missing_ok=True)
                    return
            except (OSError, RingIpamError) as error:
                done = 0
                problems = {}
                look_s = 0.0
                if isinstance(error, OSError):
                    self._fail(error.strerror or str(error))
                    await self._stop()
                    if self._server == DHCP_OWN and not self._own.is_dir():
                        has_begun = False  # `_take_over` makes the directory again
                await trio.sleep(RETRY_S)

    def _fail(self, problem: str) -> None:
        if problem != self._problem:
            logger.error("the DHCP server of this host does not work: %s", problem)
        self._problem = problem

    async def _take_over(self) -> None:
        """End what an earlier process of the daemon has left."""
        self._hosts.load()  # this makes the directory again, if it was deleted while our server went on
        used = {self._own}
        with suppress(FileNotFoundError):
            used.add(Path(self._note.read_text(errors="replace").replace("\0", "")))  # a power failure can damage it
        for directory in used:
            if not (directory.is_absolute() and directory.is_dir()):
                continue
            for reader in find_readers(directory):
                if f"--conf-file={directory}" in Path(f"/proc/{reader}/cmdline").read_text():
                    with suppress(PermissionError):  # `read_again` reports that, in `_carry_out` for our own server
                        kill(reader, signal.SIGKILL)
            if directory == self._hosts.directory and self._server:
                continue
            former = Hosts(directory)
            if not await former.read_again(relays=[], lost={}):
                await self._check_unread(former)
        self._note.write_text(str(self._hosts.directory))

    async def _check_unread(self, former: Hosts) -> None:
        """Raise OSError if a hidden dnsmasq may read a former directory. The members must go on counting it."""
        try:
            await self._open_relays(is_needed=True)
        except PermissionError:
            if former.directory == self._own:  # it is made again at each start, so deleting it would not help
                return
            unasked = "without the capability CAP_NET_RAW, the daemon cannot ask whether its former dnsmasq still runs"
            raise OSError(0, f"{unasked}: stop it, and delete {former.directory}") from None
        await former.check_unread(self._relays.values())

    async def _open_relays(self, *, is_needed: bool) -> None:
        """Make the relays follow the addresses of this host. If two cards share a network, prefer one that is up."""
        places: dict[Cidr, tuple[int, str]] = {}
        on_card: dict[int, list[int]] = {}
        server_ids = {}
        seen = set()
        netlink = self._host.table.netlink
        present = present_addresses(netlink) if is_needed else []
        ipv4 = [assigned for assigned in present if family_of(assigned.interface.address) == 4]
        is_up = cache(partial(is_running, netlink))
        up_first = sorted(ipv4, key=lambda assigned: not is_up(assigned.interface.device))
        for (device, address, length), _, tag in up_first:
            network = enclosing(address, length)
            on_card.setdefault(device, []).append(address)
            if not tag and length < 31 and not to_address(address).is_loopback and (device, network) not in seen:
                seen.add((device, network))
                card = link_name(netlink, device)
                places.setdefault(network, (address, card))
                server_ids[card] = list(on_card[device])
        for network, relay in list(self._relays.items()):
            if places.get(network) != (relay.own, relay.device):
                self._relays.pop(network).close()
        for network, (address, card) in places.items():
            if network not in self._relays:
                relay = Relay(network, address, card)
                await relay.open()
                self._relays[network] = relay
            self._relays[network].server_ids = server_ids[card]

    # ── the answer of the core ───────────────────────────────────────────────────────────────────

    async def _carry_out(self, answer: Any) -> dict[int, str]:
        """Change the entries. Returns the addresses that the server does not offer as it should, and why."""
        pools: Mapping[str, Pool] = answer.pools
        served = [relay for network, relay in self._relays.items() if _pools_in(network, pools)]
        entries, changes = self._hosts.entries, answer.changes
        new = {address: mac for address, mac in changes.items() if mac}
        ended = list(entries) if answer.all else changes.keys() & entries.keys()
        former = {address: entries.pop(address) for address in ended}
        lost = {address: mac for address, mac in former.items() if new.get(address) != mac}
        if answer.all or lost or self._hosts.has_many_files:
            entries.update(new)
            is_read = await self._hosts.read_again(served, lost)
            if not is_read:
                await self._stop()  # /proc can hide our own server. It forgets the entries by starting anew, below
                await self._hosts.check_unread(self._relays.values())
        elif new:
            self._hosts.add(new)
        if self._server == DHCP_OWN:
            config = _config(pools, served, self._hosts.directory, self._leases) if served else ""
            await self._configure(config)
        elif served and not answer.check and not find_readers(self._hosts.directory):
            advice = "start one with this directory as its dhcp-hostsdir (docs/machines.md)"
            raise OSError(0, f"no dnsmasq reads {self._hosts.directory}: {advice}")
        return await self._check({at: mac for at, mac in answer.check.items() if mac})

    async def _check(self, expected: dict[int, str]) -> dict[int, str]:
        """Ask the server as a client would. Returns the addresses that it does not offer as expected, and why."""
        if not expected:
            return {}
        got: dict[str, str] = {}
        wrong = dict(expected)
        with trio.move_on_after(READ_S):
            while wrong:
                for network, relay in self._relays.items():
                    if macs := [mac for at, mac in wrong.items() if at in network.range]:
                        got |= await relay.offers(macs, ANSWER_S)
                wrong = {at: mac for at, mac in wrong.items() if got.get(mac) != address_text(at)}
        return {at: f"offers {got.get(mac, 'nothing')} to {mac} by DHCP" for at, mac in wrong.items()}

    # ── our own server ───────────────────────────────────────────────────────────────────────────

    async def _configure(self, config: str) -> None:
        """Run dnsmasq with this configuration, or stop it without one."""
        if config == self._config:
            return
        await self._stop()
        if not config:
            return
        program = shutil.which("dnsmasq", path=PROGRAMS)
        if program is None:
            raise OSError(0, "dnsmasq is not installed: install the package dnsmasq-base")
        file = self._hosts.directory / CONFIG
        file.write_text(config)
        options = f"--conf-file={file}", "--keep-in-foreground", "--log-facility=-"
        self._process = await in_worker(lambda: subprocess.Popen([program, *options], stderr=subprocess.PIPE))
        self._config = config
        self._nursery.start_soon(self._listen, self._process)
        self._nursery.start_soon(self._forget_leases, self._process)

    async def _forget_leases(self, process: subprocess.Popen[bytes]) -> None:
        """Let our server forget its leases, as the entries are enough for machines that renew theirs.

        For each new file, dnsmasq looks for the entry of each lease. With 10,000 of both it would take a second.
        """
        while process.poll() is None:
            with suppress(OSError, ValueError, RequestError):  # there are none yet, or dnsmasq is writing them
                for line in self._leases.read_text().splitlines():
                    _, mac, text, *_ = line.split(" ")
                    for relay in self._relays.values():
                        relay.release(parse_address(text), mac)
            await trio.sleep(FORGET_S)

    async def _listen(self, process: subprocess.Popen[bytes]) -> None:
        """Read what our server writes. Only the last reason is of interest, if it ends."""
        assert process.stderr is not None
        with process.stderr:
            while True:
                await trio.lowlevel.wait_readable(process.stderr)
                said = os.read(process.stderr.fileno(), io.DEFAULT_BUFFER_SIZE)
                if not said:
                    return
                for line in said.decode(errors="replace").splitlines():
                    if line and not line.endswith(FAILED):
                        self._said = line.split(": ", 1)[-1]  # without the process id, which differs with each attempt

    async def _stop(self) -> None:
        process = self._process
        self._process = None
        self._config = ""
        if process is not None:
            process.kill()  # it may hang, and has nothing to save
            with trio.CancelScope(shield=True):
                await in_worker(process.wait)


def _pools_in(network: Cidr, pools: Mapping[str, Pool]) -> list[Pool]:
    return [pool for pool in pools.values() if network.range.covers(pool.subnet.range)]


def _config(pools: Mapping[str, Pool], served: list[Relay], directory: Path, leases: Path) -> str:
    """Return the configuration of a server that gives addresses only to known interfaces."""
    lines = [
        "port=0",
        "bind-dynamic",
        "user=root",
        "pid-file=",
        f"dhcp-leasefile={leases}",
        "dhcp-authoritative",
        # An authoritative dnsmasq would refuse a client that has chosen another server (option 54).
        "dhcp-match=set:chosen,54",
        *(f"dhcp-match=set:here,54,{address_text(address)}" for relay in served for address in relay.server_ids),
        "dhcp-ignore=tag:chosen,tag:!here",
        "quiet-dhcp",
        f"dhcp-hostsdir={directory}",
        "dhcp-option=option:router",  # none, unless a pool has a gateway
    ]
    # With these, the server is noticed also after its directory was deleted.
    lines += [f"dhcp-host={entry}" for entry in probe_entries(directory, served)]
    for number, relay in enumerate(served):
        whole = network_of(relay.network)
        lines.append(f"interface={relay.device}")
        lines.append(f"dhcp-range=set:net{number},{whole.network_address},static,{whole.netmask},{DHCP_LEASE_S}")
        within = _pools_in(relay.network, pools)
        routers = [pool.gateway for pool in within if pool.gateway][:1]
        servers = list(dict.fromkeys(server for pool in within for server in pool.dns))
        for option, addresses in (("router", routers), ("dns-server", servers)):
            if addresses:
                lines.append(f"dhcp-option=tag:net{number},option:{option},{','.join(addresses)}")
    return "\n".join(lines) + "\n"
