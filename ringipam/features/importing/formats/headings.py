"""Reads the subnet and the gateway that headings name, as `Office 10.41.0.0/24` or the rows of a title block do."""

import re
from contextlib import suppress

from ringipam.errors import RequestError
from ringipam.features.importing.formats.cells import ADDRESS, is_network, is_start, prefix_of
from ringipam.features.importing.formats.titles import role_of
from ringipam.features.importing.found import Found, Subnet, parse_host
from ringipam.model.address import Cidr, address_text, enclosing, parse_interface, to_address

HOST = r"[0-9a-fA-F:][0-9a-fA-F.:]{1,43}[0-9a-fA-F:]"
CIDR = re.compile(rf"(?<![\w.]){HOST} ?/ ?[0-9]{{1,3}}(?![0-9]|\.[0-9])")
GATEWAY = re.compile(
    r"(?i)(?:default |standard-? ?|\b)(?:gateway|gw|router)(?:[ -](?:ip|address|adresse))*"
    rf"[\s:=-]{{1,5}}({HOST}(?:/[0-9]+)?)"
)
SKIPPED = "titles, headings and comments are left out"


class Headings:
    """The headings between two rows. Several can tell one subnet together."""

    def __init__(self, found: Found) -> None:
        self._found = found
        self._start = self._mask = ""
        """What they have said of the subnet."""
        self._gateway: int | None = None

    def read(self, place: str, text: str) -> None:
        rest = text if text.startswith("#") else self._read_subnet(place, self._read_gateway(place, text))
        if ADDRESS.search(rest):
            self._found.note(place, "taken for a heading or a comment, so an address in it is not taken over")
        elif rest == text:
            self._found.skip(place, SKIPPED)
        if rest != text and self._gateway is not None and (subnet := self._subnet()):
            self._found.add_subnet(Subnet(place, subnet, "", address_text(self._gateway)))

    def _read_gateway(self, place: str, text: str) -> str:
        """Returns the rest of the text."""
        with suppress(RequestError):
            if match := GATEWAY.search(text):
                address, length = parse_host(match[1])
                self._found.routers.append((place, address))
                if not to_address(address).is_link_local:
                    self._gateway = address
                    self._mask = str(length or self._mask)
                return text[: match.start()] + text[match.end() :]
        return text

    def _read_subnet(self, place: str, text: str) -> str:
        """Returns the rest of the text."""
        label, colon, value = text.partition(": ")
        is_labelled = bool(colon) and role_of(label) == "prefix"
        with suppress(RequestError):
            match = CIDR.search(text)
            named = parse_interface(match[0].replace(" ", "")) if match else None
            if match and named and is_network(*named):
                before = text[: match.start()]
                after = text[match.end() :]
                if is_labelled:
                    before = before.removeprefix(label)
                subnet = enclosing(*named)
                self._start = str(subnet)
                self._mask = ""
                about = before if colon else (before + after)
                self._found.add_subnet(Subnet(place, subnet, _description(about)))
                if colon and _description(after):  # in a title block, a key can follow
                    self._found.skip(place, SKIPPED)
                return before + after
            if is_labelled and (cells := [cell for cell in re.split(r"[\s/()]+", value) if cell]):
                prefix_len, _ = prefix_of(cells)
                if start := next(filter(is_start, cells), ""):
                    if self._start:
                        self._mask = ""
                    self._start = start
                self._mask = str(prefix_len or self._mask)
                if subnet_ := prefix_of(list(filter(None, (self._start, self._mask))))[1]:
                    self._found.add_subnet(Subnet(place, subnet_))
                return "" if prefix_len or subnet_ or start.endswith((".0", "::")) else text
        return text

    def _subnet(self) -> Cidr | None:
        """Return the subnet of the gateway. A mask is enough for that."""
        assert self._gateway is not None
        with suppress(RequestError):
            subnet = prefix_of(list(filter(None, (self._start or address_text(self._gateway), self._mask))))[1]
            return subnet if subnet and self._gateway in subnet.range else None
        return None


def _description(text: str) -> str:
    return re.sub(r"[(\[][ ,;:]*([)\]]|$)", "", text).strip(" -:–,;")
