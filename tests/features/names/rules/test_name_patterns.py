"""Patterns count, number and compare their names as a regular expression with the same text would."""

import re
from itertools import product
from random import Random

import pytest

from ringipam.errors import RequestError
from ringipam.features.names.pattern import parse_pattern
from ringipam.model.names import is_dns_name

ALPHABET = "-01abc"
ENDS = "a", "b", "0", "[ab]", "[a-c]", "[0-1c]", "[b-ca-b1]"
ITEMS = *ENDS, "-", "[-a]", "[0-]", "a{2}", "[ab]{2}"
EVERY_TEXT = ["".join(one) for length in range(1, 5) for one in product(ALPHABET, repeat=length)]


def drawn(chance: Random) -> str:
    """A pattern whose names have at most four characters of `ALPHABET`."""
    return chance.choice(ENDS) + chance.choice(["", chance.choice(ITEMS) + chance.choice(ENDS), chance.choice(ENDS)])


def matches(text: str) -> list[str]:
    return sorted(filter(re.compile(text).fullmatch, EVERY_TEXT))


def test_all_offsets_of_three_digits_convert_to_distinct_names_and_back() -> None:
    pattern = parse_pattern("web-[0-9]{3}")

    names = [pattern.name(offset) for offset in range(pattern.size)]

    assert names == [f"web-{number:03}" for number in range(1_000)]
    assert list(map(pattern.offset, names)) == list(range(1_000))


def test_a_pattern_numbers_exactly_the_names_that_it_matches_in_their_order() -> None:
    chance = Random(1)
    for text in {drawn(chance) for _ in range(100)}:
        pattern, expected = parse_pattern(text), matches(text)

        assert [pattern.name(offset) for offset in range(pattern.size)] == expected, text
        offsets = {name: offset for name in EVERY_TEXT if (offset := pattern.offset(name)) is not None}
        assert offsets == {name: offset for offset, name in enumerate(expected)}, text
        assert all(map(is_dns_name, expected)), text


def test_two_patterns_overlap_exactly_if_they_share_a_name() -> None:
    chance = Random(2)
    patterns = [(parse_pattern(text), set(matches(text))) for text in {drawn(chance) for _ in range(100)}]

    for (one, ours), (other, theirs) in product(patterns, repeat=2):
        assert one.common_name(other) == min(ours & theirs, default=""), (one.text, other.text)
        assert (one == other) == (ours == theirs), (one.text, other.text)


def test_any_text_is_refused_or_means_what_the_regular_expression_means() -> None:
    chance, accepted = Random(3), 0
    for _ in range(5_000):
        text = "".join(chance.choices("ab01-[]{}2,^\\|\nA", [4, 4, 2, 2, 3, 3, 3, 2, 2, 2, 1, 1, 1, 1, 1, 1], k=6))
        try:
            pattern = parse_pattern(text)
        except RequestError:
            continue
        accepted += 1
        assert all(re.fullmatch(text, pattern.name(offset)) for offset in (0, pattern.size - 1)), text
    assert accepted > 50


def test_the_largest_pattern_converts_without_listing_its_names() -> None:
    pattern = parse_pattern("[a-z0-9]{63}")

    assert (pattern.size, pattern.name(36**63 - 1), pattern.offset("0" * 61 + "10")) == (36**63, "z" * 63, 36)


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("a{1,999999999}", "a count is one number"),
        ("a{64}", "at most 63 characters"),
        ("a{" + "9" * 250 + "}", "at most 63 characters"),
        ("a|b", "not '|'"),
        (".*", "not '.'"),
        ("", "1 to 255 characters"),
        ("a" * 256, "1 to 255 characters"),
        ("Web", "not 'W'"),
        ("a\n", r"not '\n'"),
        ("a{0}", "1 or more"),
        ("a{2}{2}", "a count is one number"),
        ("a{٣}", "a count is one number"),
        ("a[0-9", "lacks its ']'"),
        *((text, "a class has") for text in ("[]", "[^a]", "[9-0]", "[0-z]", "[A-F]", r"[\d]", "[a-c-e]")),
        *((text, "begin or end with '-'") for text in ("-a", "a-", "a[a-]")),
    ],
    ids=lambda value: ascii(value[:16]),
)
def test_anything_else_is_refused_with_one_line(text: str, cause: str) -> None:
    with pytest.raises(RequestError, match=re.escape(cause)) as refusal:
        parse_pattern(text)

    assert "\n" not in refusal.value.message
