"""Finds the interfaces whose IPv6 default route does not survive IPv6 forwarding.

Container runtimes switch forwarding on for their first IPv6 container. The kernel then deletes the default routes that
it has learned from router advertisements, and ignores further ones, unless `accept_ra` of the interface is 2.
NetworkManager and systemd-networkd read advertisements themselves and set `accept_ra` to 0, so their routes stay.

The rule: the part of ringipam that runs as root before forwarding is switched on sets `accept_ra` to 2, and refuses
only if it cannot. That is the CNI program, the caller of `connect_guest`, `podman create` or `setup`. Docker calls only
the daemon, which may not write the setting, and so warns.
"""

import shlex
import socket
from contextlib import suppress
from pathlib import Path

from ringipam.errors import RequestError
from ringipam.kernel.addresses import PERMANENT, present_addresses
from ringipam.kernel.links import link_name
from ringipam.kernel.netlink import Netlink
from ringipam.kernel.routes import ELSEWHERE, routes, way_to
from ringipam.model.address import family_of

ADVERTISED = 9
"""The protocol number of routes from router advertisements, whoever has read them."""
SETTINGS = Path("/proc/sys/net/ipv6/conf")


def endangered() -> list[str]:
    """Return the interfaces that lose their IPv6 default route when IPv6 forwarding is switched on."""
    with suppress(OSError):  # the kernel may lack IPv6
        if _value("all", "forwarding"):
            return []
        with Netlink() as netlink:
            found = routes(netlink, ADVERTISED, [socket.AF_INET6])
            defaults = (route for route in found if route.device and route.destination.prefix_len == 0)
            names = {link_name(netlink, route.device) for route in defaults}
            return sorted(name for name in names if _value(name, "accept_ra") == 1)
    return []


def deaf() -> list[str]:
    """Return the interfaces that ignore their router because of forwarding, if the host has no IPv6 default route.

    An address with a lifetime shows that there is a router. It outlasts the route.
    """
    with suppress(OSError), Netlink() as netlink:
        if _value("all", "forwarding") and way_to(netlink, ELSEWHERE[6]) is None:
            given = (
                present.interface
                for present in present_addresses(netlink)
                if not (present.flags & PERMANENT or present.tag)
            )
            names = {link_name(netlink, interface.device) for interface in given if family_of(interface.address) == 6}
            return sorted(name for name in names if _value(name, "accept_ra") == 1 and _value(name, "forwarding"))
    return []


def protect(interface: str) -> None:
    """Keep the route of an interface until the next reboot. Raises OSError."""
    (SETTINGS / interface / "accept_ra").write_text("2")


def keep_default_routes(*, after_reboot: bool = False) -> None:
    """Call this before IPv6 forwarding is switched on. Raises RequestError."""
    for interface in endangered():
        try:
            if after_reboot:
                settings_file(interface).parent.mkdir(exist_ok=True)
                settings_file(interface).write_text(f"{setting(interface)}=2\n")
            protect(interface)
        except OSError:
            raise RequestError(loss_text(interface)) from None


def loss_text(name: str) -> str:
    return (
        "the first container with IPv6 switches forwarding on, and this host then loses its IPv6 default route on"
        f" {name}: to keep it, run as root `{_remedy(name)}`"
    )


def warnings(*, serves_docker: bool = False) -> list[str]:
    """Return the warnings for a host that has containers with IPv6, or is about to."""
    before = [loss_text(name) for name in endangered()] if serves_docker else []
    after = [
        f"this host has no IPv6 default route, as {name} ignores its router while forwarding is on: run as root"
        f" `{_remedy(name)}`"
        for name in deaf()
    ]
    return before + after


def _remedy(interface: str) -> str:
    path = shlex.quote(str(settings_file(interface)))
    return f"echo {shlex.quote(f'{setting(interface)}=2')} > {path} && sysctl -p {path}"


def settings_file(interface: str) -> Path:
    return Path(f"/etc/sysctl.d/90-ringipam-{interface}.conf")


def setting(interface: str) -> str:
    """Return the key for sysctl whose value 2 keeps the route. It has a slash for each dot in the interface's name."""
    return f"net.ipv6.conf.{interface.replace('.', '/')}.accept_ra"


def _value(interface: str, name: str) -> int:
    return int((SETTINGS / interface / name).read_text())
