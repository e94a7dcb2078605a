"""The small worlds in which hosts compete for a virtual address (`explore.py`)."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class LeaseWorld:
    name: str
    about: str
    sets: tuple[str, ...]
    """The sets of voters, one after the other. Each letter is a voter."""
    learns_by_answers: bool = False
    """Whether voters learn of sets only by answers to their own beats, and not by gossip."""

    @property
    def limits(self) -> tuple[int, None, None, None, None]:
        """The number of hosts. Nothing else is limited (see `World.limits`)."""
        return 2 + len(set("".join(self.sets))), None, None, None, None


_WORLDS = (
    LeaseWorld("lease", "two hosts ask for an address, give it up and restart, as do the voters", ("abc",)),
    LeaseWorld("voter-joins", "three voters become four", ("abc", "abcd")),
    LeaseWorld("voter-leaves", "four voters become three", ("abcd", "abc")),
    LeaseWorld("voter-replaced", "a voter joins, then another one leaves", ("abc", "abcd", "bcd")),
    LeaseWorld("voter-leaves-first", "a voter leaves, then another one joins", ("abc", "bc", "bcd")),
    LeaseWorld(
        "voters-told",
        "the same, but voters learn that by answers to their own beats",
        ("abc", "bc", "bcd"),
        learns_by_answers=True,
    ),
)
LEASES = {world.name: world for world in _WORLDS}
