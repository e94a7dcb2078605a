"""Two rings have the same fingerprint for a range if and only if they are equal in it."""

from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st
from ring_oracle import BASES, address_ranges, copy, ranges, rings

from ringipam.core.ring.fingerprint import FINGERPRINT_SIZE, fingerprint, split_range
from ringipam.core.ring.ring import Ring
from ringipam.core.wire.claims import Claim, Segment
from ringipam.model.address import Range

SALT = b"one exchange"


@given(st.data())
def test_fingerprints_are_equal_where_and_only_where_the_rings_are(data: st.DataObject) -> None:
    address_range = data.draw(address_ranges)
    one, other = data.draw(rings(address_range)), data.draw(rings(address_range))
    lo, hi = data.draw(ranges(address_range))

    agree = list(one.segments(lo, hi)) == list(other.segments(lo, hi))

    assert (fingerprint(one, lo, hi, SALT) == fingerprint(other, lo, hi, SALT)) == agree


@given(st.data())
def test_what_a_ring_holds_elsewhere_does_not_matter(data: st.DataObject) -> None:
    address_range = data.draw(address_ranges)
    ring = data.draw(rings(address_range))
    lo, hi = data.draw(ranges(address_range))
    other = copy(ring)

    other.join(
        Segment(start, end, Claim(9, 9, "z", "z"))
        for start, end in ((address_range.start, lo), (hi, address_range.end))
        if start < end
    )

    assert fingerprint(other, lo, hi, SALT) == fingerprint(ring, lo, hi, SALT)


@given(st.data(), st.binary(max_size=64), st.binary(max_size=64))
def test_another_salt_gives_another_fingerprint(data: st.DataObject, salt: bytes, other: bytes) -> None:
    """A hash collision in one exchange does not occur again in the next one (safety.md S21)."""
    address_range = data.draw(address_ranges)
    ring = data.draw(rings(address_range))

    same = fingerprint(ring, *address_range, salt) == fingerprint(ring, *address_range, other)

    # blake2b pads its key with zeros but also hashes its length, so only equal keys give equal results.
    assert same == (salt == other)
    assert len(fingerprint(ring, *address_range, salt)) == FINGERPRINT_SIZE


def test_names_cannot_be_shifted_into_one_another() -> None:
    owners = [("ab", "c"), ("a", "bc"), ("", "abc"), ("abc", ""), ("1 a", "bc"), ("a", "b c"), ("é", "c")]

    prints = {
        fingerprint(Ring.from_tokens(Range(0, 8), [(0, Claim(0, 1, owner, writer))]), 0, 8, SALT)
        for owner, writer in owners
    }

    assert len(prints) == len(owners)


def test_a_fingerprint_is_the_same_in_every_process_and_on_every_version() -> None:
    """Fingerprints are sent between peers, so a change of these bytes is a change of the protocol."""
    ring = Ring.from_tokens(Range(0, 1 << 128), [(0, Claim(0, 1, "a.1", "b.2")), (1 << 127, Claim(1, 2, "é", ""))])

    assert fingerprint(ring, 0, 1 << 128, SALT).hex() == "7ae644d70a672ec4"


@given(st.data(), st.integers(1, 20))
def test_pieces_make_up_the_range_at_tokens_with_about_as_many_each(data: st.DataObject, parts: int) -> None:
    address_range = data.draw(address_ranges)
    ring = data.draw(rings(address_range))
    lo, hi = data.draw(ranges(address_range))

    found = split_range(ring, lo, hi, parts)

    assert [found[0].start, found[-1].end] == [lo, hi]
    assert all(left.end == right.start for left, right in pairwise(found))
    counts = [len(list(ring.segments(*piece))) for piece in found]
    assert len(found) == min(parts, sum(counts))
    assert max(counts) - min(counts) <= 1
    assert {piece.start for piece in found[1:]} <= {start for start, _ in ring.tokens()}


@pytest.mark.parametrize("base", BASES)
def test_one_token_is_one_piece(base: int) -> None:
    ring = Ring(Range(base, base + 24))

    assert split_range(ring, base + 3, base + 9) == [Range(base + 3, base + 9)]


def test_no_addresses_make_no_pieces() -> None:
    assert split_range(Ring(Range(0, 8)), 5, 5) == []


@given(st.data())
def test_the_cache_holds_only_the_tokens_that_exist(data: st.DataObject) -> None:
    whole = data.draw(address_ranges)
    ring = data.draw(rings(whole))
    fingerprint(ring, *whole, SALT)
    fingerprint(ring, *data.draw(ranges(whole)), SALT)

    ring.join(data.draw(rings(whole)).segments(*data.draw(ranges(whole))))

    assert fingerprint(ring, *whole, SALT) == fingerprint(Ring.from_tokens(whole, ring.tokens()), *whole, SALT)
    assert ring.encodings.keys() <= dict(ring.tokens()).keys()
