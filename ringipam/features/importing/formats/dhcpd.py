"""Reads the reservations and subnets of ISC dhcpd."""

import re
from itertools import pairwise

from ringipam.errors import RequestError
from ringipam.features.importing.formats.braces import DHCPD, Statement, parse
from ringipam.features.importing.formats.includes import Includes
from ringipam.features.importing.found import DYNAMIC, SETTINGS, Choices, Entry, Found, Subnet, parse_mask
from ringipam.model.address import address_text, enclosing, parse_address, parse_interface
from ringipam.model.mac import check_mac

IPV4 = re.compile(r"[0-9]+(\.[0-9]+){3}")
ENDED = ("free", "released", "expired")
READ = ("include", "fixed-address", "fixed-address6", "group", "shared-network", "pool", "pool6")
"""Statements that are read with another one, or only hold others."""


def read(text: str, name: str, found: Found, choices: Choices) -> None:
    found.wants_pools = True
    _read_block(parse(text, name, DHCPD, Includes(name, text, found, choices)), found)


def _read_block(outer: Statement, found: Found) -> None:
    for statement in _current(outer.block):
        if _lacks_semicolon(statement):
            raise RequestError(f"{statement.place}: a semicolon is missing")
        match statement.word(0):
            case "host" if statement.all("deleted"):
                found.note(statement.place, f"{statement.word(1)} was deleted")
                continue
            case "host":
                found.attempt(statement.place, _read_reservation, statement, found)
            case "subnet" | "subnet6":
                found.attempt(statement.place, _read_subnet, statement, found)
            case "option" if statement.word(1) == "routers":
                found.attempt(statement.place, _read_routers, statement, found)
            case "range" | "range6" | "prefix6":
                bounds = [word for word in statement.words[1:] if word[:1].isdigit() or ":" in word]
                found.note(statement.place, DYNAMIC.format("-".join(bounds)))
            case "fixed-prefix6":
                found.note(
                    statement.place, f"{statement.word(1)} is not taken over: make it a pool with `managed = false`"
                )
            case "lease" | "iaaddr" | "iaprefix" if statement.value("binding", "state") not in ENDED:
                found.problem(
                    statement.place,
                    f"the dynamic lease of {statement.word(1)} is not taken over: exclude it if it is in use",
                )
            case word if word not in READ and statement.words[:2] != ["hardware", "ethernet"]:
                found.skip(statement.place, SETTINGS)
            case _:
                pass
        _read_block(statement, found)


def _current(statements: list[Statement]) -> list[Statement]:
    """Leave out what a later statement replaces. The file `dhcpd.leases` is a journal."""
    last = {tuple(statement.words): at for at, statement in enumerate(statements) if _is_of_journal(statement)}
    return [statement for at, statement in enumerate(statements) if at >= last.get(tuple(statement.words), at)]


def _is_of_journal(statement: Statement) -> bool:
    if statement.word(0) == "host":
        return bool(statement.all("dynamic") or statement.all("deleted"))
    return statement.word(0) == "lease"


def _lacks_semicolon(statement: Statement) -> bool:
    """Whether a statement has swallowed the next one, and that tells an address."""
    return any(
        word in ("fixed-address", "fixed-address6")
        or (word, after) == ("hardware", "ethernet")
        or (word in ("host", "subnet", "subnet6") and bool(statement.block))
        for word, after in pairwise(statement.words[1:])
    )


def _read_subnet(subnet: Statement, found: Found) -> None:
    text = subnet.word(1) if "/" in subnet.word(1) else f"{subnet.word(1)}/{parse_mask(subnet.word(3))}"
    router = subnet.value("option", "routers")
    gateway = address_text(parse_address(router)) if IPV4.fullmatch(router) else ""
    found.subnets.append(Subnet(subnet.place, enclosing(*parse_interface(text)), "", gateway))


def _read_routers(option: Statement, found: Found) -> None:
    found.routers += [(option.place, parse_address(word)) for word in option.words if IPV4.fullmatch(word)]
    if not all(map(IPV4.fullmatch, option.words[2:])):
        found.note(option.place, "a router that is given by its name is not taken over: claim its address")


def _read_reservation(host: Statement, found: Found) -> None:
    texts = [word for key in ("fixed-address", "fixed-address6") for fixed in host.all(key) for word in fixed.words[1:]]
    if not texts:
        found.note(host.place, f"{host.word(1)} has no fixed address")
    hardware = host.value("hardware", "ethernet")
    mac = check_mac(hardware) if hardware else ""
    for address in list(map(parse_address, texts)):
        found.add(Entry(host.place, address, None, host.word(1), mac))
