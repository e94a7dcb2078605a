"""Fuzzes the codec: any bytes are decoded to a message that can be encoded again, or raise PeerError."""

import random
from collections.abc import Iterator

from forge import KINDS, MessageGenerator
from spoil import damaged

from ringipam.core.wire.codec import decode, encode
from ringipam.errors import PeerError
from ringipam.model.address import parse_cidr

MARK = bytes(8)
WITHIN = parse_cidr("10.0.0.0/24").range
PEERS = ("me.00000000aaaa", "b.00000000bbbb", "c.00000000cccc")


def check(payload: bytes) -> None:
    """Decode a payload. Raises AssertionError, or any exception except PeerError that the codec raises."""
    refusal = ""
    try:
        message = decode(payload)
    except PeerError as error:
        refusal = error.message
    else:
        assert decode(encode(message)) == message
    assert "\n" not in refusal, refusal
    assert len(refusal) < 400, refusal


def seeds() -> Iterator[bytes]:
    """The longest of a few valid messages of each kind."""
    for number, kind in enumerate(KINDS):
        forge = MessageGenerator(random.Random(number), WITHIN, PEERS, MARK)
        yield max((encode(forge.of(kind)) for _ in range(8)), key=len)


def mutate(data: bytes, seed: int) -> bytes:
    """Return a variant of `data` with changed values, which reaches more code than changed bytes."""
    rng = random.Random(seed)
    if not data or rng.random() < 0.1:
        data = encode(MessageGenerator(rng, WITHIN, PEERS, MARK).message())
    return damaged(data, rng)
