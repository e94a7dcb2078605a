"""The time and memory for decoding a payload depend on its real size, not on the sizes that it announces."""

import random
import sys
import tracemalloc
from typing import Any

import codec_target
import pytest

CALLS_PER_BYTE = 16
CALLS_BASE = 300
MEMORY_PER_BYTE = 64
MEMORY_BASE = 400_000
SIZE = 200_000

BOMBS = {
    "arrays in arrays": b"\x91" * SIZE,
    "empty arrays": b"\x95" + b"\x90" * SIZE,
    "an array of 2**32 elements": b"\xdd\xff\xff\xff\xff" + b"\x01" * SIZE,
    "maps in maps": b"\x81\x01" * (SIZE // 2),
    "a text of 2**32 bytes": b"\x93\x02\x90\xdb\xff\xff\xff\xff" + b"x" * SIZE,
    "a table of many peers": b"\x94\x08\xdd" + (20_000).to_bytes(4, "big") + b"\xa3a.1" * 20_000 + b"\xc4\x00\x90",
    "many extras": b"\xdc\x00\x43\x02\x90\xa1x" + (b"\x91" * 3_000 + b"\x01") * 64,
    "many rumours": b"\x95\x11\x90\xc4\x00\x90\xdc\x27\x10" + b"\x01" * 10_000,
}


def calls_of(payload: bytes) -> int:
    """The number of function calls for decoding the payload and encoding the result."""
    calls = 0

    def count(frame: Any, event: str, argument: Any) -> None:
        nonlocal calls
        calls += event in ("call", "c_call")

    sys.setprofile(count)
    try:
        codec_target.check(payload)
    finally:
        sys.setprofile(None)
    return calls


def peak_of(payload: bytes) -> int:
    tracemalloc.start()
    try:
        codec_target.check(payload)
        return tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()


@pytest.mark.parametrize("payload", BOMBS.values(), ids=BOMBS.keys())
def test_a_bomb_costs_no_more_than_its_bytes(payload: bytes) -> None:
    assert calls_of(payload) <= CALLS_BASE + CALLS_PER_BYTE * len(payload)
    assert peak_of(payload) <= MEMORY_BASE + MEMORY_PER_BYTE * len(payload)


@pytest.mark.long
def test_no_message_and_no_variant_of_one_costs_more_than_its_bytes() -> None:
    seeds = list(codec_target.seeds())
    for payload in [*seeds, *(codec_target.mutate(random.Random(n).choice(seeds), n) for n in range(500))]:
        assert calls_of(payload) <= CALLS_BASE + CALLS_PER_BYTE * len(payload), payload
