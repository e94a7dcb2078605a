"""Finds out what the columns of a table mean: by the operator's word, by their titles, or by their content."""

import re
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import override

from ringipam.errors import RequestError
from ringipam.features.importing.formats import cells as kind
from ringipam.features.importing.formats.cells import ADDRESS, EMPTY
from ringipam.features.importing.formats.sections import Table
from ringipam.features.importing.formats.titles import MAY_BE_HOST, NAMES, key_of, meanings_of
from ringipam.features.importing.found import parse_host
from ringipam.model.address import family_of

NAME = re.compile(r"(?=.*[A-Za-z])[\w.-]+")
WORDS = re.compile(r"(?=.*[^\W\d])(?=.{1,63}$)[\w.'-]+( [\w.'()#/&-]+){0,3}")
"""A name as people write it, such as "File Server"."""
MAY_BE_ADDRESS = re.compile(r"(?!0\.)([0-9]{1,3}\.){3}|[0-9a-fA-F]{4}:")
SAMPLED = 500
NONE = "none"
NETWORK = re.compile(r"(sub)?(net|netz)(work|werk)?")
"""Below these titles, a number can be a prefix length or a VLAN."""
BOUND = re.compile(r"^(first|last|start|end|from|to|erste|letzte|von|bis)|(start|end|min|max)(ip)?$|usable|range|dhcp")
"""In the titles of addresses that bound a part of a subnet."""
DYNAMIC = ("dhcp", "dynamic", "dynamisch", "auto")
STATE = re.compile(
    r"(on|off)line|(in)?a[ck]tive?|up|down|(en|dis)abled|used|in use|reserved|reserviert|deprecated|static|statisch|"
    + "|".join(DYNAMIC),
    re.IGNORECASE,
)
"""Cells that tell a state, and name nobody."""
IS_GATEWAY = "is gateway"
"""The role of a column that says Yes in the row of a gateway."""
GATEWAY_MARK = re.compile(r"(ist?)?(default|standard)?(gateway|gw)")
OF_PHPIPAM = {"section", "tag", "ipstate", "fwobject", "port"}
"""With "IP address" and "Hostname", each of these titles shows an export of phpIPAM."""
TAKEN = ("address", "prefix", "name", "mac", "note", "status", "gateway", IS_GATEWAY)
OF_ADDRESSES = ("address", "prefix", "gateway", "service")

Ask = Callable[[str, list[str]], str]
"""Takes a role and the possible columns, and returns one of them."""


@dataclass
class Columns:
    """The indexes of the columns of a table."""

    table: Table
    roles: dict[str, list[int]] = field(default_factory=dict)
    given: set[str] = field(default_factory=set)
    """The roles that the operator has decided."""
    left_out: list[int] = field(default_factory=list)
    """Columns that are not empty, and are not taken over."""
    about_holder: list[int] = field(default_factory=list)
    """Left-out columns whose text shows that a row has a holder. A VLAN does not show that."""
    full_of_addresses: list[int] = field(default_factory=list)
    """Left-out columns that a second import can take over."""
    with_an_address: dict[int, str] = field(default_factory=dict)
    """A left-out column with few or repeated addresses → the first address in it."""

    def cells(self, role: str, row: Sequence[str]) -> list[str]:
        """Return the cells of a role that are not empty."""
        return [row[at] for at in self.roles.get(role, ()) if at < len(row) and row[at] not in EMPTY]

    def title(self, at: int) -> str:
        """Return the title of a column, or its letter if that does not tell it from others."""
        titles = self.table.titles
        return titles[at] if at < len(titles) and titles[at] and titles.count(titles[at]) == 1 else letter_of(at)

    @override
    def __str__(self) -> str:
        used = ((role, columns) for role, columns in self.roles.items() if columns and role in TAKEN)
        joint = {"name": " or "}
        return ", ".join(
            f"{role} = {joint.get(role, ' and ').join(map(self.title, columns))}" for role, columns in used
        )


def recognise(table: Table, given: Mapping[str, list[int]], ask: Ask) -> Columns:
    """Return the columns of a table. `given` has the operator's word, by role."""
    recogniser = _Recogniser(table, given, ask)
    recogniser.by_titles()
    recogniser.by_content()
    recogniser.add_names()
    recogniser.sort_rest()
    return recogniser.columns


class _Recogniser:
    def __init__(self, table: Table, given: Mapping[str, list[int]], ask: Ask) -> None:
        self.columns = Columns(table, dict(given), set(given))
        self._table = table
        self._ask = ask
        self._roles = self.columns.roles
        sample = table.data[:: len(table.data) // SAMPLED + 1]
        self._values = [_filled(sample, at) for at in range(table.width)]
        self._titles = table.titles + [""] * (table.width - len(table.titles))
        self._keys = list(map(key_of, self._titles))
        self._unknown: list[int] = []
        self._is_of_phpipam = {"ipaddress", "hostname"} <= {*self._keys} and not OF_PHPIPAM.isdisjoint(self._keys)
        """Then "Device" is the switch, and the fields that users have added are no names."""

    # ── by titles ────────────────────────────────────────────────────────────────────────────────

    def by_titles(self) -> None:
        roles = self._roles
        values = self._values
        given = self.columns.given
        free = [at for at in range(self._table.width) if not any(at in columns for columns in roles.values())]
        for at in free:
            if (role := self._role_of(at)) not in given:
                roles.setdefault(role, []).append(at)
        self._unknown = roles.pop("", [])
        if "name" not in given and roles.get("name"):
            roles["name"].sort(key=lambda at: (not values[at], NAMES.index(meanings_of(self._titles[at])["name"])))
            if self._keys[roles["name"][0]] in MAY_BE_HOST and any(map(self._has_names, self._unknown)):
                self._unknown = sorted((*self._unknown, *roles.pop("name")))
        # "Address" can be a street, and "Network" a name.
        for role, test in (("address", kind.is_address), ("prefix", kind.is_prefix)):
            if role not in given:
                roles[role] = [at for at in roles.get(role, ()) if not values[at] or _some(test, values[at])]

    def _role_of(self, at: int) -> str:
        """Return the role that a title tells and the cells do not contradict."""
        cells = self._values[at]
        meanings = meanings_of(self._titles[at])
        possible = list(meanings)
        if self._keys[at] not in meanings.values() and _most(kind.is_address, cells):
            possible = [role for role in possible if role in OF_ADDRESSES]  # "Hostname / IP"
        role = next(iter(possible), "")
        if GATEWAY_MARK.fullmatch(self._keys[at]) and cells and all(map(_is_mark, cells)):
            return IS_GATEWAY
        if self._is_of_phpipam and self._keys[at] == "device":
            return "aside"
        if self._keys[at] == "tag" and (self._is_of_phpipam or _most(STATE.fullmatch, cells)):
            return "status"
        if role in ("gateway", "service") and cells and not any(map(ADDRESS.search, cells)):
            return ""  # "Router" and "DNS" can have names
        return "" if role == "name" and cells and all(map(kind.is_answer, cells)) else role

    # ── by content ───────────────────────────────────────────────────────────────────────────────

    def by_content(self) -> None:
        roles = self._roles
        values = self._values
        given = self.columns.given
        if not roles["address"] and "address" not in given and not any(map(self._has_hosts, self._unknown)):
            self._take_addresses_of_another_role()
        numbered = [at for at in roles["prefix"] if _most(str.isdecimal, values[at])]
        may_be_vlan = any(NETWORK.fullmatch(self._keys[at]) for at in numbered)
        has_addresses = any(ADDRESS.search(cell) for cells in values for cell in cells)
        for role, guess in self._guesses().items():
            if role in given:
                continue
            if is_guessed := not roles.get(role):
                roles[role] = guess()
            is_in_doubt = may_be_vlan if role == "prefix" else self._is_in_doubt(role, is_guessed=is_guessed)
            if is_in_doubt and has_addresses:
                answer = self._ask(role, [*map(self.columns.title, roles[role]), NONE])
                roles[role] = [at for at in roles[role] if self.columns.title(at).casefold() == answer.casefold()]
                given.add(role)
            self._unknown = [at for at in self._unknown if at not in roles[role]]
        self._take_gateways_of_vlans()

    def _take_addresses_of_another_role(self) -> None:
        """The only addresses of a table can stand below "CIDR" or "Router IP"."""
        roles, values = self._roles, self._values
        hosts = [at for at in roles["prefix"] if _most(kind.is_host, values[at]) and not self._has_networks(at)]
        roles["address"] = hosts
        roles["prefix"] = [at for at in roles["prefix"] if at not in hosts]
        if hosts or self._is_about_vlans() or any(any(map(kind.is_start, values[at])) for at in roles["prefix"]):
            return
        for role in {"gateway", "service"} - self.columns.given:
            titled = [at for at in roles.get(role, ()) if re.search("ip|ad+r", self._keys[at]) and self._has_hosts(at)]
            roles[role] = [at for at in roles.get(role, ()) if at not in titled]
            self._unknown = sorted((*self._unknown, *titled))

    def _take_gateways_of_vlans(self) -> None:
        """`lab | 10.0.1.1/24` below "VLAN" and "Range" is a subnet that is written with its gateway."""
        roles = self._roles
        if len(roles["address"]) != 1 or roles.get("gateway") or self.columns.given & {"address", "gateway"}:
            return
        [at] = roles["address"]
        is_range = re.search("range|net|cidr", self._keys[at]) and self._is_about_vlans()
        if is_range and self._has_a_subnet_in_each_row([at], at):
            roles["gateway"] = [at]
            roles["address"] = []

    def _guesses(self) -> Mapping[str, Callable[[], list[int]]]:
        """Role → the columns without a known title that look like it."""

        def most(test: Callable[[str], object]) -> list[int]:
            return [at for at in self._unknown if _most(test, self._values[at])]

        def has_sentences(at: int) -> bool:
            return any(" " in cell and re.search(r"[^\W\d]{2}", cell) for cell in self._values[at])

        return {
            "mac": lambda: most(kind.is_mac),
            "prefix": lambda: most(kind.is_sure_prefix),
            "address": self._guess_addresses,
            "name": lambda: list(filter(self._has_names, most(NAME.fullmatch))),
            "note": lambda: [] if self._table.titles else list(filter(has_sentences, self._unknown)),
        }

    def _guess_addresses(self) -> list[int]:
        """In a table of subnets, "First IP" is no device. "Firewall" is none if the table is clearly about VLANs."""
        hosts = list(filter(self._has_hosts, self._unknown))
        prefixes = self._roles["prefix"]
        if not hosts or self._roles["mac"] or not self._has_a_subnet_in_each_row(prefixes, hosts[0]):
            return hosts
        hosts = [at for at in hosts if not BOUND.search(self._keys[at])]
        is_clear = len(self._table.data) > 1 and (self._is_about_vlans() or self._roles.get("gateway"))
        is_managed = any(re.search("mgmt|manag", self._keys[at]) or at < prefixes[0] for at in hosts)
        return [] if is_clear and not is_managed and not self._is_about_hosts() else hosts

    def _is_about_hosts(self) -> bool:
        keys = (meanings_of(self._titles[at]).get("name", "name") for at in self._roles.get("name", ()))
        return any(key != "name" for key in keys) or bool(self._roles.get("mac"))

    def _is_about_vlans(self) -> bool:
        return any("vlan" in key for key in self._keys) and not self._is_about_hosts()

    def _has_a_subnet_in_each_row(self, prefixes: list[int], filled: int) -> bool:
        """Whether the columns `prefixes` name another subnet in each row that has something in the column `filled`."""
        rows = [row for row in self._table.data if _filled([row], filled)]
        with suppress(RequestError):
            by_row = ([cell for at in prefixes for cell in _filled([row], at)] for row in rows)
            subnets = {kind.prefix_of(cells)[1] or next(filter(kind.is_start, cells), None) for cells in by_row}
            return len(subnets - {None}) == len(rows)
        return False

    def _has_networks(self, at: int) -> bool:
        """Whether a column has the first addresses of subnets, such as 10.0.1.0 and 10.0.2.128."""
        cells = list(filter(kind.is_address, self._values[at]))
        return all("/" not in cell and parse_host(cell)[0] % 8 == 0 for cell in cells) and not self._is_about_hosts()

    def _has_hosts(self, at: int) -> bool:
        cells = [kind.without_remark(cell) for cell in self._values[at] if cell.casefold() not in DYNAMIC]
        return _most(lambda cell: kind.is_host(cell) or kind.RANGE.fullmatch(cell), cells) and _are_distinct(cells)

    def _has_names(self, at: int) -> bool:
        cells = [cell for cell in self._values[at] if not kind.FREE.fullmatch(cell)]
        if self._is_of_phpipam or _most(STATE.fullmatch, cells):
            return False
        are_names = _most(lambda cell: WORDS.fullmatch(cell) or NAME.fullmatch(cell), cells)
        return are_names and _are_distinct(cells) and not all(map(kind.is_answer, cells))

    def _is_in_doubt(self, role: str, *, is_guessed: bool) -> bool:
        columns = [self._values[at] for at in self._roles[role]]
        if role == "address":  # one for IPv4 and one for IPv6 are both meant
            families = [
                {family_of(parse_host(cell)[0]) for cell in filter(kind.is_address, cells)} for cells in columns
            ]
            return sum(map(len, families)) > len(set().union(*families))
        return len(columns) > 1 and (role == "mac" or (role == "name" and is_guessed))

    # ── the rest ─────────────────────────────────────────────────────────────────────────────────

    def add_names(self) -> None:
        """Keep the columns that name the rows which the first one leaves without a name."""
        roles, rows = self._roles, self._table.data
        if "name" in self.columns.given or not self._table.titles:
            return
        titled = [at for at in self._unknown if self._titles[at] and self._has_names(at)]
        guessed = [at for at in titled if all(map(WORDS.fullmatch, self._values[at]))]
        if not any(self._values[at] for at in roles["name"]) and len(guessed) == 1:
            roles["name"] = guessed
        others = []
        if roles["name"]:
            others = [*roles["name"][1:], *(at for at in guessed if at not in roles["name"])]
        roles["name"] = roles["name"][:1]
        if "port" in self._keys:  # a second name is that of the switch
            return
        for at in others:
            cells = _filled(rows, at)
            gaps = _filled([row for row in rows if not self.columns.cells("name", row)], at)
            is_unique = at not in guessed and len(set(cells)) == len(cells)
            if gaps and (is_unique or (len(gaps) == len(cells) and _are_distinct(cells))):
                roles["name"].append(at)

    def sort_rest(self) -> None:
        columns, rows = self.columns, self._table.data
        taken = {at for role in TAKEN for at in self._roles.get(role, ())}
        about_subnet = {*self._roles.get("service", ()), *self._roles.get("network", ())}
        columns.left_out = [at for at in range(self._table.width) if at not in taken and _filled(rows, at)]
        columns.about_holder = [at for at in columns.left_out if at not in about_subnet]
        rest = [at for at in columns.about_holder if self._roles["address"] or not BOUND.search(self._keys[at])]
        columns.full_of_addresses = list(filter(self._has_hosts, rest))
        few = {at: _first_host(rows, at) for at in rest if at not in columns.full_of_addresses and self._titles[at]}
        columns.with_an_address = {at: host for at, host in few.items() if host}


def letter_of(at: int) -> str:
    before = letter_of(at // 26 - 1) if at >= 26 else ""
    return before + chr(ord("A") + at % 26)


def _filled(rows: Sequence[list[str]], at: int) -> list[str]:
    return [row[at] for row in rows if at < len(row) and row[at] not in EMPTY]


def _first_host(rows: Sequence[list[str]], at: int) -> str:
    return next(filter(kind.is_host, filter(MAY_BE_ADDRESS.match, dict.fromkeys(_filled(rows, at)))), "")


def _is_mark(cell: str) -> bool:
    return kind.is_answer(cell) or cell == "0"


def _most(test: Callable[[str], object], cells: list[str]) -> bool:
    return 2 * sum(bool(test(cell)) for cell in cells) > len(cells)


def _some(test: Callable[[str], object], cells: list[str]) -> bool:
    """Also true for what a spreadsheet has spoilt, and for an address with a remark."""
    return any(test(cell.split()[0]) or re.fullmatch(r"[0-9.,/: -]+", cell) for cell in cells)


def _are_distinct(cells: list[str]) -> bool:
    return 2 * len(set(cells)) > len(cells)
