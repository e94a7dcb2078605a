"""Fingerprints of parts of a ring, by which two peers find out where their rings differ.

Rings that are equal in a range have the same fingerprint there, whatever they contain elsewhere. Each exchange has its
own salt, so that two rings with the same fingerprint by chance are told apart in the next exchange (safety.md S21).
"""

from hashlib import blake2b

from ringipam.core.ring.ring import Ring
from ringipam.core.wire.claims import Claim
from ringipam.model.address import Range

FINGERPRINT_SIZE = 8
ADDRESS_SIZE = 17
"""One byte more than an IPv6 address has, for the end of ::/0."""


def fingerprint(ring: Ring, lo: int, hi: int, salt: bytes) -> bytes:
    """Return the fingerprint of `[lo, hi)`. O(tokens in it)."""
    return salted_hash(encode_range(ring, lo, hi), salt)


def encode_range(ring: Ring, lo: int, hi: int) -> bytes:
    """Encode the tokens in `[lo, hi)`. Rings that differ there have different encodings."""
    starts, claims = ring.columns(lo, hi)
    # The number of tokens, and the end of the last one.
    head = len(starts).to_bytes(ADDRESS_SIZE, "big") + min(hi, ring.address_range.end).to_bytes(ADDRESS_SIZE, "big")
    return head + b"".join(_encoded_tokens(ring.encodings, starts, claims))


def salted_hash(said: bytes, salt: bytes) -> bytes:
    """Return the fingerprint of encoded tokens."""
    return blake2b(said, digest_size=FINGERPRINT_SIZE, key=salt).digest()


def split_range(ring: Ring, lo: int, hi: int, parts: int = 16) -> list[Range]:
    """Split `[lo, hi)` into up to `parts` pieces with about the same number of tokens. A token is never split."""
    starts, _ = ring.columns(lo, hi)
    count = min(parts, len(starts))
    bounds = [starts[index * len(starts) // count] for index in range(count)]
    return [Range(*ends) for ends in zip(bounds, [*bounds[1:], min(hi, ring.address_range.end)], strict=False)]


def _encoded_tokens(cache: dict[int, bytes], starts: list[int], claims: list[Claim]) -> list[bytes]:
    """Few tokens change between two exchanges. The first is not cached, as its start may lie inside a token."""
    if not starts:
        return []
    tokens = zip(starts, claims, strict=True)
    first = _encoded(*next(tokens))
    return [first, *[cache.get(start) or cache.setdefault(start, _encoded(start, claim)) for start, claim in tokens]]


def _encoded(start: int, claim: Claim) -> bytes:
    """Encode a token. No encoding is the beginning of another."""
    owner = claim.owner.encode()
    writer = claim.writer.encode()
    stamp = b"%d %d %d %d " % (claim.epoch, claim.version, len(owner), len(writer))
    return start.to_bytes(ADDRESS_SIZE, "big") + stamp + owner + writer
