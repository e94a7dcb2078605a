"""A ring with cached hashes, so that it can be compared with another ring part by part.

Peers compare fingerprints of parts, which have a new salt for each exchange (safety.md S21). To compute them quickly,
the ring is divided into blocks. Each block has a hash without salt, which is computed again only after a change. A
fingerprint is a salted hash of the hashes of its blocks. The hashes are so long that two different blocks never have
the same hash.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from hashlib import blake2b
from itertools import islice
from typing import NamedTuple

from ringipam.core.ring.fingerprint import encode_range, salted_hash, split_range
from ringipam.core.ring.ring import Ring
from ringipam.core.wire.claims import Claim
from ringipam.model.address import Range

TOKENS_SENT_MAX = 8
"""At most this many tokens are sent as they are, instead of comparing smaller parts."""
BLOCK_TOKENS = 256
"""The maximum number of tokens in a block. After a change, all tokens of its block are hashed again."""
BLOCK_HASH_SIZE = 32
PARTS_CACHED_MAX = 128


class _Block(NamedTuple):
    """The tokens of a block and their hash, which is kept while the tokens stay the same."""

    starts: list[int]
    claims: list[Claim]
    hash: bytes


class RingParts:
    """The hashes of a ring's blocks. They are valid until the ring changes; then create `RingParts(ring, before)`."""

    def __init__(self, ring: Ring, before: RingParts | None = None) -> None:
        """Hash the blocks that have changed since `before`. For n tokens this also compares n references."""
        self.address_range = ring.address_range
        self._ring = ring
        self._starts, claims = ring.columns()
        self._kept: dict[Range, _Block] = {}
        for block, first, last in self._blocks(*ring.address_range):
            starts, held = self._starts[first:last], claims[first - 1 : last]
            old = before._kept.get(block) if before is not None else None
            if old is None or old.starts != starts or old.claims != held:
                old = _Block(starts, held, _hash(ring, block))
            self._kept[block] = old
        self._hashes = {block: kept.hash for block, kept in self._kept.items()}
        """Also those of some parts of blocks, as each exchange begins with the same parts."""
        self._whole = b"".join(block.hash for block in self._kept.values())

    def fingerprint(self, lo: int, hi: int, salt: bytes) -> bytes:
        """Return the fingerprint of `[lo, hi)`. What the ring contains elsewhere does not affect it."""
        if (lo, hi) == self.address_range:
            return salted_hash(self._whole, salt)
        hashes = []
        for block, _, _ in self._blocks(lo, hi):
            found = self._hashes.get(block) or _hash(self._ring, block)
            if len(self._hashes) < len(self._kept) + PARTS_CACHED_MAX:
                self._hashes[block] = found
            hashes.append(found)
        return salted_hash(b"".join(hashes), salt)

    def pieces(self, lo: int, hi: int, parts: int) -> list[Range]:
        return split_range(self._ring, lo, hi, parts)

    def few(self, lo: int, hi: int) -> bool:
        return len(list(islice(self._ring.segments(lo, hi), TOKENS_SENT_MAX + 1))) <= TOKENS_SENT_MAX

    def _blocks(self, lo: int, hi: int) -> Iterator[tuple[Range, int, int]]:
        """Yield the blocks of `[lo, hi)` in order, each with the indexes of the tokens that start inside.

        A range with too many tokens is cut at the highest bit in which its first and last token differ, then again if
        needed. So the cuts depend only on the tokens in `[lo, hi)`, and peers with the same tokens cut at the same
        places. Each cut has tokens on both sides, so none is wasted on the empty space between two ranges.
        """
        waiting = [self.address_range]
        while waiting:
            start, end = waiting.pop()
            block = Range(max(lo, start), min(hi, end))
            if block.start >= block.end:
                continue
            first = bisect_right(self._starts, block.start)
            last = bisect_left(self._starts, block.end, first)
            if last - first < BLOCK_TOKENS:
                yield block, first, last
            else:
                lowest, highest = self._starts[first], self._starts[last - 1]
                bits = (lowest ^ highest).bit_length() - 1
                middle = highest >> bits << bits
                waiting += [Range(middle, end), Range(start, middle)]


def _hash(ring: Ring, block: Range) -> bytes:
    return blake2b(encode_range(ring, *block), digest_size=BLOCK_HASH_SIZE).digest()
