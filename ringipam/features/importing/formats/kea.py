"""Reads the reservations and subnets of Kea's DHCP servers.

Kea's JSON can have comments, spare commas, numbers such as `.5` or `010`, and `<?include "FILE"?>`. It is first made
plain JSON, in which each object has its place under the key `@`.

A part of a configuration, as an included file has it, can be read by itself.
"""

import json
import re
from bisect import bisect_right
from contextlib import suppress
from typing import Any

from msgspec import Struct, ValidationError, convert, field

from ringipam.errors import RequestError
from ringipam.features.importing.formats.includes import Includes
from ringipam.features.importing.found import DYNAMIC, Choices, Entry, Found, Subnet
from ringipam.model.address import address_text, enclosing, parse_address, parse_interface
from ringipam.model.mac import check_mac

TOKEN = re.compile(
    r'(?P<comment>(?:#|//).*|/\*(?s:.*?)(?:\*/|\Z))|<\?\s*include\s*"(?P<include>[^"\n]*)"\s*\?>'
    r'|"(?:\\.|[^"\\\n])*+"?|[\w.+-]+|\S|\n'
)
NUMBER = re.compile(r"(?:\+|(-))?(?=\.?[0-9])([0-9]*+)(?:\.([0-9]*+))?([eE][-+]?[0-9]++)?")
"""Its groups are the minus, the digits before and after the point, and the exponent. Only older Keas take a plus."""
ESCAPES = re.compile(r"(?P<bytes>(?:\\u00[89a-fA-F][0-9a-fA-F])++)|\\.")
PLACE = "@"
HOLDERS = ("arguments", "Dhcp4", "Dhcp6", "shared-networks", "subnet4", "subnet6", "reservations")
"""Keys whose values can have subnets or reservations."""
DATABASES = ("hosts-database", "hosts-databases", "config-control")
IDENTIFIERS = ("hw-address", "client-id", "duid", "circuit-id", "flex-id", "ip-address", "ip-addresses")
KEYS_MAX = 30
"""How many keys the note about other settings names."""


class _Option(Struct):
    name: str = ""
    code: int = 0
    space: str = "dhcp4"
    data: str = ""
    is_text: bool = field(default=True, name="csv-format")


class _Context(Struct):
    comment: Any = ""
    description: Any = ""


class _Object(Struct, rename="kebab"):
    """What is read of the server, a shared network, a subnet or a reservation."""

    subnet: str = ""
    pools: list[dict[str, Any]] = []
    pd_pools: list[dict[str, Any]] = []
    option_data: list[_Option] = []
    hw_address: str = ""
    ip_address: str = ""
    ip_addresses: list[str] = []
    prefixes: list[str] = []
    hostname: str = ""
    comment: str = ""
    user_context: _Context | None = None

    @property
    def description(self) -> str:
        texts = [self.comment]
        if self.user_context:
            texts += [self.user_context.comment, self.user_context.description]
        return next((text for text in texts if text and isinstance(text, str)), "")


READ = {PLACE, *HOLDERS, *DATABASES, *_Object.__struct_encode_fields__}


def read(text: str, name: str, found: Found, choices: Choices) -> None:
    found.wants_pools = True
    plain = _Plain(Includes(name, text, found, choices))
    plain.add(text, name)
    reader = _Reader(found)
    try:
        reader.read(plain.parse(), name)
    except RecursionError:
        raise RequestError(f"{name} is nested too deeply for a configuration of Kea") from None
    if keys := list(reader.others):
        more = f" and {len(keys) - KEYS_MAX:,} more" if len(keys) > KEYS_MAX else ""
        found.note("", f"{name}: other settings are left out: {', '.join(keys[:KEYS_MAX])}{more}")


class _Plain:
    """Collects plain JSON, with a line for each line of the files."""

    def __init__(self, includes: Includes) -> None:
        self._includes = includes
        self._parts: list[str] = []
        self._lines = 1
        self._origins: list[tuple[int, str, int]] = []
        """From this line on, the text is that of this file, from this line on."""
        self._last = "["
        self._has_comma = False

    def add(self, text: str, name: str) -> None:
        line = 1
        self._begin(name, line)
        for match in TOKEN.finditer(text):
            token = match[0]
            if match["include"] is not None:
                for included in self._includes.read(f"{name}:{line}", match["include"]):
                    self.add(*included)
                    self._begin(name, line)
                if self._last == ":":
                    self._add_token("[]", "")
            elif token == ",":
                self._has_comma = True
            elif match["comment"] is None and token != "\n":
                self._add_token(token, f"{name}:{line}")
            if count := token.count("\n"):
                self._parts.append("\n" * count)
                line += count
                self._lines += count

    def _begin(self, name: str, line: int) -> None:
        self._parts.append("\n")
        self._lines += 1
        self._origins.append((self._lines, name, line))

    def _add_token(self, token: str, place: str) -> None:
        if token not in ("]", "}") and (self._last == "{" or (self._has_comma and self._last != "[")):
            self._parts.append(",")
        if token == "{":
            self._parts.append(f'{{"{PLACE}":{json.dumps(place)}')
        else:
            self._parts.append(f" {_as_json(token)}")
        self._last = token
        self._has_comma = False

    def parse(self) -> Any:
        text = "".join(self._parts)
        try:
            return json.loads(f"{{{text}}}" if text.lstrip().startswith('"') else f"[{text}]")
        except json.JSONDecodeError as error:
            first, name, line = self._origins[max(0, bisect_right(self._origins, (error.lineno + 1,)) - 1)]
            raise RequestError(f"{name}:{line + error.lineno - first}: this is not JSON: {error.msg}") from None
        except ValueError:
            raise RequestError(f"{self._origins[0][1]} has a number that is too long") from None


def _as_json(token: str) -> str:
    """Return a number or string of Kea as JSON writes it. Other tokens stay as they are."""
    if number := NUMBER.fullmatch(token):
        minus, whole, fraction, exponent = number.groups()
        point = "" if fraction is None else f".{fraction or 0}"
        return f"{minus or ''}{whole.lstrip('0') or 0}{point}{exponent or ''}"
    return ESCAPES.sub(_unescaped, token) if "\\u" in token else token


def _unescaped(escape: re.Match[str]) -> str:
    r"""For Kea, `\u00c3` is a byte, so it writes `ü` as `\u00c3\u00bc`. Bytes that are not UTF-8 count as Latin-1."""
    with suppress(UnicodeDecodeError):
        if escape["bytes"]:
            return bytes.fromhex(escape["bytes"].replace("\\u00", "")).decode()
    return escape[0]


class _Reader:
    def __init__(self, found: Found) -> None:
        self._found = found
        self.others: dict[str, None] = {}
        """The keys of what is left out."""

    def read(self, value: Any, place: str, gateway: str = "") -> None:
        """Read an object or a list of them. A subnet has the `gateway` of its shared network, unless it names one."""
        if isinstance(value, list):
            for element in value:
                self.read(element, place, gateway)
        elif isinstance(value, dict):
            place = str(value.get(PLACE, place))
            before = len(self._found.routers)
            self._found.attempt(place, self._read_object, value, place, gateway)
            gateway = next((address_text(at) for _, at in self._found.routers[before:]), gateway)
            for key in value:
                if key in HOLDERS:
                    self.read(value[key], place, gateway)
                elif key in DATABASES and value[key]:
                    self._found.problem(place, f"what Kea keeps in its database ({key}) is not read: export it as CSV")
                elif key not in READ:
                    self.others[key[:40] if key.isprintable() else "?"] = None

    def _read_object(self, value: dict[str, Any], place: str, gateway: str) -> None:
        found = self._found
        if "valid-lft" in value:
            raise RequestError("this is a lease, which may have ended, and no reservation: import Kea's lease file")
        try:
            settings = convert(value, _Object)
        except ValidationError as error:
            raise RequestError(f"this is not what Kea reads: {error}") from None
        routers = [router for option in settings.option_data for router in self._routers(option)]
        found.routers += [(place, router) for router in routers]
        if settings.subnet:
            subnet = enclosing(*parse_interface(settings.subnet))
            inherited = gateway if gateway and parse_address(gateway) in subnet.range else ""
            found.subnets.append(
                Subnet(place, subnet, settings.description, next(map(address_text, routers), inherited))
            )
        for pool in (*settings.pools, *settings.pd_pools):
            found.note(str(pool[PLACE]), DYNAMIC.format(f"{pool.get('pool') or pool.get('prefix')!s:.100}"))
            self._read_object({"option-data": pool.get("option-data", [])}, str(pool[PLACE]), "")
        for prefix in settings.prefixes:
            found.note(place, f"{prefix} is not taken over: make it a pool with `managed = false`")
        texts = [text for text in (settings.ip_address, *settings.ip_addresses) if text]
        if not texts and not settings.prefixes and any(key in value for key in IDENTIFIERS):
            found.note(place, "the reservation has no address")
        mac = check_mac(settings.hw_address.removeprefix("0x")) if settings.hw_address and texts else ""
        for address in list(map(parse_address, texts)):
            found.add(Entry(place, address, None, settings.hostname.rstrip("."), mac, settings.description))

    def _routers(self, option: _Option) -> list[int]:
        if option.space != "dhcp4" or (option.name != "routers" and option.code != 3):
            self.others["option-data other than routers"] = None
            return []
        if option.is_text:
            return [parse_address(text.strip()) for text in option.data.split(",") if text.strip()]
        digits = "".join(part.zfill(2) for part in re.split("[: ]", option.data.removeprefix("0x")) if part)
        if not re.fullmatch("([0-9a-fA-F]{8})*", digits):
            raise RequestError("the routers are not addresses in hexadecimal digits")
        return [parse_address(".".join(map(str, bytes.fromhex(router)))) for router in re.findall(".{8}", digits)]
