"""Hypothesis strategies for small rings, and a simple dictionary of address → claim to compare them with."""

from random import Random

from hypothesis import strategies as st

from ringipam.core.ring.ring import Changed, Joined, Ring
from ringipam.core.wire.claims import NOBODY, Claim, Segment
from ringipam.model.address import Range

SIZE = 24
"""The size of an address range, small enough to compare every address."""

BASES = (0, 10 << 24, 0xFD00_0010 << 96, (1 << 128) - SIZE)
"""Starts of address ranges: at zero, in IPv4, in IPv6, and so that the range ends with the last IPv6 address."""

Values = dict[int, Claim]

PEERS = ("a.1", "b.2", "c.3")

address_ranges = st.sampled_from([Range(base, base + SIZE) for base in BASES])

# There are only a few values, so that equal claims, stamps and owners are frequent.
claims = st.one_of(
    st.just(NOBODY),
    st.builds(Claim, st.integers(0, 1), st.integers(0, 3), st.sampled_from(PEERS), st.sampled_from(PEERS)),
)


@st.composite
def rings(draw: st.DrawFn, address_range: Range) -> Ring:
    """Any valid ring, also one that no protocol run would produce."""
    offsets = draw(st.sets(st.integers(1, SIZE - 1), max_size=8))
    starts = [address_range.start, *(address_range.start + offset for offset in sorted(offsets))]
    return Ring.from_tokens(address_range, [(start, draw(claims)) for start in starts])


@st.composite
def deltas(draw: st.DrawFn, address_range: Range) -> list[Segment]:
    """Segments in any order, which may overlap."""
    return draw(st.lists(segments(address_range), max_size=6))


@st.composite
def segments(draw: st.DrawFn, address_range: Range) -> Segment:
    part = draw(ranges(address_range))
    return Segment(part.start, part.end, draw(claims))


@st.composite
def ranges(draw: st.DrawFn, address_range: Range) -> Range:
    """A non-empty part of the address range."""
    start = draw(st.integers(0, SIZE - 1))
    end = draw(st.integers(start + 1, SIZE))
    return Range(address_range.start + start, address_range.start + end)


@st.composite
def long_joins(draw: st.DrawFn) -> tuple[Ring, list[Segment]]:
    """A ring of up to 400 tokens, and enough segments that they are not joined like a short delta."""
    start = draw(st.sampled_from(BASES[:3]))
    address_range = Range(start, start + 400)
    random = Random(draw(st.integers(0, 2**32)))  # hypothesis cannot draw hundreds of choices
    newest = draw(st.sampled_from((2, 9)))  # with 9, nearly every segment changes the ring

    def claim(version_max: int) -> Claim:
        if random.random() < 0.1:
            return Claim(*NOBODY)  # equal to NOBODY, but another object
        return Claim(random.randint(0, 1), random.randint(0, version_max), random.choice(PEERS), PEERS[0])

    cuts = sorted(random.sample(range(*address_range), draw(st.sampled_from((0, 20, 100, 390)))))
    ring = Ring.from_tokens(address_range, [(cut, claim(2)) for cut in dict.fromkeys([start, *cuts])])
    places = sorted(random.sample(range(*address_range), draw(st.sampled_from((70, 200)))))
    reach = draw(st.integers(1, 2))  # separate segments, or some that touch
    return ring, [Segment(at, min(at + reach, address_range.end), claim(newest)) for at in places]


@st.composite
def cases(draw: st.DrawFn, count: int = 1) -> list[Ring]:
    """`count` rings of the same address range."""
    address_range = draw(address_ranges)
    return [draw(rings(address_range)) for _ in range(count)]


def copy(ring: Ring) -> Ring:
    return Ring.from_tokens(ring.address_range, ring.tokens())


def joined(ring: Ring, other: Ring) -> Ring:
    """Return the join of two rings without changing them."""
    result = copy(ring)
    result.join(other.segments())
    result.check()
    return result


def values(ring: Ring) -> Values:
    return {address: ring.at(address) for address in range(*ring.address_range)}


def spread(delta: list[Segment]) -> Values:
    """The greatest claim for each address in a delta."""
    found: Values = {}
    for start, end, claim in delta:
        for address in range(start, end):
            found[address] = max(found.get(address, claim), claim)
    return found


def greatest(mine: Values, theirs: Values) -> Values:
    return {address: max(claim, theirs.get(address, claim)) for address, claim in mine.items()}


def normal_form(found: Values) -> list[tuple[int, Claim]]:
    return [(address, claim) for address, claim in found.items() if found.get(address - 1) != claim]


def expected_join(ring: Ring, delta: list[Segment]) -> Joined:
    """Compute the expected result of a join, address by address."""
    mine, theirs = values(ring), spread(delta)
    before, after = dict(normal_form(mine)), dict(normal_form(greatest(mine, theirs)))
    said = [(address, mine[address], claim) for address, claim in sorted(theirs.items())]
    return Joined(
        changed=_largest_pieces([(address, old, new) for address, old, new in said if new > old]),
        removed=tuple(start for start in before if start not in after),
        put=tuple((start, claim) for start, claim in after.items() if before.get(start) != claim),
        ties=_largest_pieces([(at, old, new) for at, old, new in said if old.stamp == new.stamp and old != new]),
    )


def _largest_pieces(found: list[tuple[int, Claim, Claim]]) -> tuple[Changed, ...]:
    pieces: list[Changed] = []
    for address, old, new in found:
        start = address
        if pieces and pieces[-1][1:] == (address, old, new):
            start = pieces.pop().start
        pieces.append(Changed(start, address + 1, old, new))
    return tuple(pieces)


def replayed(tokens: list[tuple[int, Claim]], result: Joined) -> list[tuple[int, Claim]]:
    """Apply the result of a join to the tokens on disk: first `removed`, then `put`."""
    on_disk = dict(tokens)
    for start in result.removed:
        del on_disk[start]
    on_disk.update(result.put)
    return sorted(on_disk.items())
