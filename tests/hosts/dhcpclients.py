"""Network interfaces that ask for an address by DHCP, with busybox and with dhclient."""

import struct
import subprocess
import sys
from itertools import count
from socket import inet_aton

from lab import Host, entering, run

BUSYBOX = "/bin/busybox"
SCRIPT = '#!/bin/sh\n[ "$1" = bound ] && echo "$ip $subnet $router $dns"\nexit 0\n'
BROADCAST = """
import socket, sys
client = socket.socket(type=socket.SOCK_DGRAM)
client.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
client.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, b"eth0")
client.bind(("", 68))
client.settimeout(2)
client.sendto(bytes.fromhex(sys.argv[1]), ("<broadcast>", 67))
for _ in range(5):
    print(socket.inet_ntoa(client.recv(2000)[16:20]))
"""


class Nic:
    """A network interface in a namespace of its own, on the bridge of a host."""

    numbers = count(1)

    def __init__(self, host: Host) -> None:
        self.host = host
        self.namespace = host.start_container(bridge="br0")
        self.script = host.directory / "udhcpc"
        self.script.write_text(SCRIPT)
        self.script.chmod(0o755)
        self.mac = ""
        self.replace()

    def replace(self) -> str:
        """Replace the hardware. Returns the new MAC address."""
        self.mac = "02:00:5e:00:" + next(self.numbers).to_bytes(2, "big").hex(":")
        self._run(BUSYBOX, "ifconfig", "eth0", "hw", "ether", self.mac)
        return self.mac

    def _run(self, *command: str) -> str:
        return run(*entering(self.namespace), *command, check=False)

    def boot(self) -> str:
        """Ask for an address, once. Returns the address, or "" without an answer."""
        return self.configuration().partition(" ")[0]

    def configuration(self) -> str:
        """The address, the netmask, the router and the name server."""
        return self._run(
            *(BUSYBOX, "udhcpc", "-i", "eth0", "-f", "-q", "-n", "-t", "1", "-T", "1", "-s", str(self.script))
        ).strip()

    def answers_to_choice(self, server: str, address: str) -> list[str]:
        """Accept the offer of one server. Returns the address in each answer: 0.0.0.0 in a refusal."""
        options = b"\x35\x01\x03\x32\x04" + inet_aton(address) + b"\x36\x04" + inet_aton(server) + b"\xff"
        head = struct.pack("!4BI2H16x208s", 1, 1, 6, 0, 7, 0, 0x8000, bytes.fromhex(self.mac.replace(":", "")))
        self._run(BUSYBOX, "ifconfig", "eth0", "192.168.77.99")
        return self._run(sys.executable, "-c", BROADCAST, (head + b"\x63\x82\x53\x63" + options).hex()).split()

    def boot_with_dhclient(self) -> str:
        leases = self.host.directory / f"{self.namespace}.leases"
        leases.unlink(missing_ok=True)
        options = ("-4", "-1", "-d", "-sf", "/bin/true", "-cf", "/dev/null", "-lf", str(leases), "-pf", "/dev/null")
        with subprocess.Popen(
            [*entering(self.namespace), "/sbin/dhclient", *options, "eth0"], stderr=subprocess.PIPE, text=True
        ) as client:
            assert client.stderr is not None
            bound = next((line for line in client.stderr if line.startswith("bound to ")), "")
            client.terminate()
        return bound.removeprefix("bound to ").partition(" ")[0]
