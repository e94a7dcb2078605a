"""Finds the settings of the kernel that cut off a link, in the network namespace of the calling thread.

Each function returns the first of them as `sysctl` writes it, or "".
"""

from collections.abc import Container, Iterable
from contextlib import suppress


def against_arp(*interfaces: str) -> str:
    """With 2, ARP is answered only within a subnet, and a guest shares none with its gateway. With 8, it never is."""
    return _first_with((b"2", b"8"), 4, interfaces, "arp_ignore")


def against_forwarding(family: int, interface: str) -> str:
    """IPv4 has a switch for each interface, and IPv6 one for all."""
    return _first_with((b"0",), family, [interface if family == 4 else "all"], "forwarding")


def against_ipv6(interface: str) -> str:
    """A new interface takes the value of `default`, and a change of `all` reaches every interface."""
    if _first_with((b"1",), 6, [interface], "disable_ipv6"):
        return _first_with((b"1",), 6, ["all", "default", interface], "disable_ipv6")
    return ""


def _first_with(values: Container[bytes], family: int, interfaces: Iterable[str], name: str) -> str:
    for interface in interfaces:
        path = f"/proc/sys/net/ipv{family}/conf/{interface}/{name}"
        with suppress(FileNotFoundError), open(path, "rb", buffering=0) as file:
            if (value := file.read(16).strip()) in values:
                return f"net.ipv{family}.conf.{interface}.{name}={value.decode()}"
    return ""
