"""Asks the DHCP server of this host what it offers, as a relay does for its clients (RFC 2131, RFC 1542)."""

import os
import socket
import struct
from collections.abc import Iterable, Mapping

import trio

from ringipam.kernel.netlink import pack_address
from ringipam.model.address import Cidr, address_text

SERVER_PORT = 67
DISCOVER = 1
RELEASE = 7
REQUEST = 1
REPLY = 2
HEAD = struct.Struct("!BBBB4sHH4s4s4s4s16s192x4s")
"""Operation, kind and length of the MAC address, hops, number, seconds, flags, four IP addresses (the client's, the
offered one, the next server's, the relay's), the MAC address, and the mark before the options."""
MARK = bytes.fromhex("63825363")
MESSAGE_TYPE = 53
SERVER = 54
END = 255
ETHERNET = 1
NONE = bytes(4)
UDP_HEAD = 8


class Relay:
    """Speaks with the server through an address of this host, which the server takes for that of a relay.

    It hears the answers with a raw socket, as the port of relays is also the server's.
    """

    def __init__(self, network: Cidr, own: int, device: str) -> None:
        self.network = network
        self.own = own
        self.device = device
        self.server_ids = [own]
        """The addresses by which dnsmasq may name itself on this card: up to the host's first one in each network."""
        self._own = pack_address(own)
        self._server = address_text(own), SERVER_PORT
        self._out = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        try:
            self._in = trio.socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_UDP)
        except OSError:
            self._out.close()
            raise

    async def open(self) -> None:
        await self._in.bind((self._server[0], 0))

    def close(self) -> None:
        self._out.close()
        self._in.close()

    async def offers(self, macs: Iterable[str], timeout_s: float) -> Mapping[str, str]:
        """Return the address that each interface would get, without those that get none in time."""
        asked = {os.urandom(4): mac for mac in macs}
        offered: dict[str, str] = {}
        for number, mac in asked.items():
            self._send(DISCOVER, mac, number=number, relay=self._own)
        with trio.move_on_after(timeout_s):
            while len(offered) < len(asked):
                packet = await self._in.recv(2048)
                packet = packet[(packet[0] & 15) * 4 + UDP_HEAD :]
                if len(packet) >= HEAD.size and packet[0] == REPLY and packet[4:8] in asked:
                    offered[asked[packet[4:8]]] = socket.inet_ntoa(packet[16:20])
        return offered

    def release(self, address: int, mac: str) -> None:
        """End the lease of an interface, which no longer gets this address, if that is in this network."""
        if address not in self.network.range:
            return
        for server in self.server_ids:
            options = bytes([SERVER, 4]) + pack_address(server)
            self._send(RELEASE, mac, client=pack_address(address), options=options)

    def _send(
        self,
        kind: int,
        mac: str,
        *,
        number: bytes = NONE,
        client: bytes = NONE,
        relay: bytes = NONE,
        options: bytes = b"",
    ) -> None:
        hardware = bytes.fromhex(mac.replace(":", ""))
        head = HEAD.pack(REQUEST, ETHERNET, len(hardware), 1, number, 0, 0, client, NONE, NONE, relay, hardware, MARK)
        self._out.sendto(head + bytes([MESSAGE_TYPE, 1, kind]) + options + bytes([END]), self._server)
