"""Checks the way to another host (packet size and clock), and this host's own firewall. A finding is only a warning."""

import os
import socket
import struct
import time
from collections.abc import Callable
from contextlib import suppress
from typing import NamedTuple

from ringipam.kernel.addresses import addresses
from ringipam.kernel.filter.read import Field, Firewall, Hook
from ringipam.kernel.filter.walk import ANYWHERE, Packet, verdict
from ringipam.kernel.links import link_name, links
from ringipam.kernel.netlink import Netlink
from ringipam.kernel.pings import Outcome, Ping, icmp_packet, ping_all
from ringipam.kernel.routes import way_to
from ringipam.model.address import Cidr, address_text, family_of, to_address
from ringipam.model.hostport import PORT_DEFAULT, parse_endpoint
from ringipam.terminal.firewalls import hooks, is_of_ufw, rule_text
from ringipam.terminal.paths import addresses_of

SIZES = (9_000, 1_500, 1_480, 1_450, 1_420, 1_400, 1_380, 1_340, 1_280, 576)
"""Common limits of networks and tunnels."""
PACKET_BYTES_MAX = 65_535
TIMESTAMP, TIMESTAMP_REPLY = 13, 14
TIMES = struct.Struct("!BxxxHxx4xI4x")
"""Of a timestamp message (RFC 792): type, identifier, and when it was received, in ms since midnight UTC."""
DAY_S = 86_400
CLOCK_WAIT_S = 0.5
CLOCK_OFF_S_MAX = 5.0


class Way(NamedTuple):
    """None stands for what could not be measured, as the host does not answer ICMP."""

    mtu: int | None = None
    """Of this host's interface."""
    packet_bytes: int | None = None
    """The largest of the tried sizes that arrived."""
    clock_ahead_s: float | None = None

    def warnings(self, host: str) -> list[str]:
        found = []
        if self.mtu and self.packet_bytes and self.packet_bytes < self.mtu:
            found.append(
                f"packets of {self.mtu} bytes do not reach {host}, but those of {self.packet_bytes} do: lower the MTU"
                " of this host's interface, or of the containers. The daemons are not affected"
            )
        if self.clock_ahead_s and abs(self.clock_ahead_s) > CLOCK_OFF_S_MAX:
            off = f"{abs(self.clock_ahead_s):.0f} s {'ahead' if self.clock_ahead_s > 0 else 'behind'}"
            found.append(f"the clock of {host} is {off}, so the times in logs and leases will not match: set up NTP")
        return found


def is_this_host(endpoint: str) -> bool:
    with Netlink() as netlink:
        ways = [way_to(netlink, address) for address in addresses_of(endpoint)]
    return parse_endpoint(endpoint)[1] == PORT_DEFAULT and bool(ways) and all(way and way.is_local for way in ways)


def measure(endpoint: str, wall_s: Callable[[], float] = time.time) -> Way:
    """Measure the way to a host. It takes at most 2 s."""
    with suppress(OSError), Netlink() as netlink:  # OSError: no right to open raw sockets
        for address in sorted(addresses_of(endpoint), key=family_of):
            if (way := way_to(netlink, address)) and way.source is not None:
                mtu = min(PACKET_BYTES_MAX, *(link.mtu for link in links(netlink) if link.number == way.device))
                replies = ping_all(way.source, [Ping(address, size) for size in {mtu, *SIZES} if size <= mtu])
                arrived = [ping.size for ping, reply in replies.items() if reply.outcome is Outcome.ANSWERED]
                return Way(mtu, max(arrived, default=None), _clock_ahead_s(address, wall_s))
    return Way()


def _clock_ahead_s(address: int, wall_s: Callable[[], float]) -> float | None:
    """Ask the other host's kernel for its time of day. IPv6 has no such message."""
    if family_of(address) != 4:
        return None
    identifier = int.from_bytes(os.urandom(2))
    end_s = time.monotonic() + CLOCK_WAIT_S
    with suppress(OSError), socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ICMP) as opened:
        opened.connect((address_text(address), 0))
        opened.send(icmp_packet(TIMESTAMP, identifier, 1, bytes(12)))
        while (left_s := end_s - time.monotonic()) > 0:
            opened.settimeout(left_s)
            packet = opened.recv(256)
            with suppress(struct.error):
                kind, echoed, time_ms = TIMES.unpack_from(packet, 4 * (packet[0] & 0xF))
                if (kind, echoed) == (TIMESTAMP_REPLY, identifier) and time_ms < 1000 * DAY_S:
                    return round(float(time_ms / 1000 - wall_s() + DAY_S / 2) % DAY_S - DAY_S / 2, 1) or 0.0
    return None


def firewall_warnings(protocol: str) -> list[str]:
    """Warn if this host may drop packets for the port. A rule that names it for some senders is meant for the hosts."""
    for family in 4, 6:
        packets = _arriving(family, protocol)
        is_opened = False
        for firewall, hook in hooks("input", family):
            outcomes = [verdict(firewall.rules_of, hook, packet) for packet in packets]
            ports = [accepted for outcome in outcomes for accepted in outcome.accepted(Field.PORT)]
            dropping = [outcome.dropping[-1] for outcome in outcomes if not outcome.passes]
            if str(PORT_DEFAULT) in ports or (ports and not dropping):
                is_opened = True
            elif dropping:
                return [
                    f"this host's firewall has no rule that accepts {protocol.upper()} port {PORT_DEFAULT} before"
                    f" {rule_text(firewall, dropping[0])}, so other hosts may not reach it. Open it with"
                    f" `{_opening_command(firewall, hook, protocol)}`"
                ]
        if is_opened:  # the operator has chosen IPv4, and may keep IPv6 closed
            break
    return []


def _opening_command(firewall: Firewall, hook: Hook, protocol: str) -> str:
    if is_of_ufw(firewall, hook):
        return f"ufw allow {PORT_DEFAULT}/{protocol}"
    if firewall.program != "nft":
        return f"{firewall.program} -I INPUT -p {protocol} --dport {PORT_DEFAULT} -j ACCEPT"
    if firewall.table.endswith(" firewalld"):
        return f"firewall-cmd --permanent --add-port={PORT_DEFAULT}/{protocol} && firewall-cmd --reload"
    return f"nft insert rule {firewall.table} {hook.chain} {protocol} dport {PORT_DEFAULT} accept"


def _arriving(family: int, protocol: str) -> list[Packet]:
    """Return a packet for each address of this host that other hosts may call."""
    packets = []
    with suppress(OSError), Netlink() as netlink:
        for device, number, _ in addresses(netlink):
            address = to_address(number)
            if address.version == family and not (address.is_loopback or address.is_link_local):
                target = Cidr(number, address.max_prefixlen)
                packets.append(Packet(ANYWHERE[family], target, link_name(netlink, device), "", protocol, PORT_DEFAULT))
    return packets
