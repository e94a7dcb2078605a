"""Patterns of names. They have only characters, classes and fixed counts, so names convert to numbers like digits.

>>> pattern = parse_pattern("web-[0-9]{3}")
>>> pattern.size, pattern.name(7), pattern.offset("web-042")
(1000, 'web-007', 42)
"""

import re
from dataclasses import dataclass, field
from math import prod
from string import ascii_lowercase, digits

from ringipam.errors import RequestError

NAME_LENGTH_MAX = 63
"""That of a label in DNS."""
TEXT_LENGTH_MAX = 255
CHARACTERS = f"-{digits}{ascii_lowercase}"
ITEM = re.compile(r"(?:(?P<character>[a-z0-9-])|\[(?P<class>[^\]]*)\])(?:\{(?P<count>[0-9]+)\})?")
CLASS_PART = re.compile(r"[a-z]-[a-z]|[0-9]-[0-9]|[a-z0-9]|^-|-$")


@dataclass(frozen=True, slots=True)
class Pattern:
    text: str = field(compare=False)
    positions: tuple[str, ...]
    """The characters that each position of a name can have. They are sorted, so names rise with their offsets."""

    @property
    def size(self) -> int:
        """How many names it has."""
        return prod(map(len, self.positions))

    def name(self, offset: int) -> str:
        """Return the name with this number, from 0 to `size - 1`."""
        characters = []
        for choices in reversed(self.positions):
            offset, digit = divmod(offset, len(choices))
            characters.append(choices[digit])
        return "".join(reversed(characters))

    def offset(self, name: str) -> int | None:
        """Return the number of a name, or None if the pattern does not have the name."""
        if len(name) != len(self.positions):
            return None
        offset = 0
        for choices, character in zip(self.positions, name, strict=True):
            if character not in choices:
                return None
            offset = offset * len(choices) + choices.index(character)
        return offset

    def common_name(self, other: Pattern) -> str:
        """Return the first name that both patterns have, or "" if they do not overlap."""
        if len(self.positions) != len(other.positions):
            return ""
        common = [set(ours) & set(theirs) for ours, theirs in zip(self.positions, other.positions, strict=True)]
        return "".join(map(min, common)) if all(common) else ""


def parse_pattern(text: str) -> Pattern:
    """Raises RequestError."""
    if not 0 < len(text) <= TEXT_LENGTH_MAX:
        raise RequestError(f"a pattern has 1 to {TEXT_LENGTH_MAX} characters, this one has {len(text)}")
    positions: list[str] = []
    at = 0
    while at < len(text):
        if (match := ITEM.match(text, at)) is None:
            raise RequestError(_unexpected(text[at:]))
        count = int(match["count"] or 1)
        if count == 0:
            raise RequestError(f"a count in a pattern is 1 or more: {match[0]!r}")
        if len(positions) + count > NAME_LENGTH_MAX:
            raise RequestError(f"a name has at most {NAME_LENGTH_MAX} characters, and those of {text[:80]!r} have more")
        positions += [match["character"] or _class(match["class"])] * count
        at = match.end()
    if "-" in positions[0] + positions[-1]:
        raise RequestError(f"a name cannot begin or end with '-', as those of {text[:80]!r} could")
    return Pattern(text, tuple(positions))


def _class(text: str) -> str:
    """Return the characters of a class such as `a-f0-9`, sorted."""
    if re.fullmatch("[0-9]+-[0-9]+", text) and len(text) > 3:
        raise RequestError(
            f"a class is one character, so [{text[:80]}] counts nothing: write [0-9]{{3}} for 000 to 999"
        )
    parts = CLASS_PART.findall(text)
    if not parts or "".join(parts) != text or any(part[0] > part[-1] for part in parts):
        shown = f"[{text[:80]}]"
        raise RequestError(f"a class has lower-case letters, digits and rising ranges, such as [a-f0-9]: not {shown!r}")
    return "".join(character for character in CHARACTERS if any(part[0] <= character <= part[-1] for part in parts))


def _unexpected(rest: str) -> str:
    if rest[0] == "{":
        return f"a count is one number after a character or class, such as {{3}}: not {rest[:80]!r}"
    if rest[0] == "[":
        return f"the class {rest[:80]!r} lacks its ']'"
    allowed = "lower-case letters, digits, '-', classes such as [a-f0-9] and counts such as {3}"
    return f"a pattern has only {allowed}: not {rest[0]!r}"
