"""Keeps the IPv6 default route that this host has from a router, once containers make the host forward packets."""

from collections.abc import Iterator
from functools import partial

from ringipam.features.setup.dialogue import Dialogue
from ringipam.features.setup.files import Record, Step
from ringipam.kernel.advertisements import SETTINGS, endangered, protect, setting, settings_file

HEADER = "# Written by `ringipam setup`. It keeps the IPv6 default route when this host forwards packets.\n"


def protections(record: Record) -> Iterator[Step]:
    def protect_for_good(interface: str) -> None:
        record.advertised = [*dict.fromkeys([*record.advertised, interface])]
        record.write(settings_file(interface), f"{HEADER}{setting(interface)} = 2\n".encode())
        protect(interface)

    for interface in endangered():
        text = f"set {setting(interface)} to 2, also after a reboot, so that the IPv6 default route stays"
        yield Step(text, partial(protect_for_good, interface))


def resets(record: Record, dialogue: Dialogue) -> Iterator[Step]:
    """Yield the steps that undo `protections` in the kernel, unless the host would lose its route by them."""
    for interface in record.advertised:
        path = SETTINGS / interface / "accept_ra"
        if not path.exists() or int(path.read_text()) != 2:
            continue
        if int(path.with_name("forwarding").read_text()):
            dialogue.warn([f"{setting(interface)} stays 2 until a reboot, as this host still forwards IPv6 packets"])
        else:
            yield Step(f"set {setting(interface)} back to 1", partial(path.write_text, "1"))
