"""Mutants: variants of the core with one rule removed or weakened, to prove that checkers and tests notice.

`applied` switches them on. Nothing in `ringipam` knows of them.
"""

from collections.abc import Iterator
from contextlib import contextmanager

from ringipam.errors import RequestError
from sim.features import modules
from sim.mutants.rooms import (
    conflicts,
    core,
    documents,
    gossip,
    holders,
    identity,
    lasting,
    leases,
    links,
    members,
    ownership,
    plan,
    recovery,
    ring,
    rounds,
    unleased,
)
from sim.mutation import Edit, Explored, Mutant, Shown, edited

__all__ = ["MUTANTS", "TESTED", "Edit", "Explored", "Mutant", "Shown", "applied", "known"]

_FILES = (
    core,
    ring,
    gossip,
    links,
    documents,
    members,
    unleased,
    holders,
    ownership,
    identity,
    lasting,
    leases,
    recovery,
    rounds,
    plan,
    conflicts,
    *modules("mutants"),
)
MUTANTS: dict[str, Mutant] = {mutant.name: mutant for file in _FILES for mutant in getattr(file, "MUTANTS", ())}
"""Caught by a checker on some seed, or by exploration."""
TESTED: dict[str, Mutant] = {mutant.name: mutant for file in _FILES for mutant in getattr(file, "TESTED", ())}
"""Caught by the unit tests."""


def known(name: str) -> Mutant:
    """The mutant of that name. Raises RequestError."""
    mutant = MUTANTS.get(name) or TESTED.get(name)
    if mutant is None:
        raise RequestError(f"there is no mutant {name!r}; known are {', '.join([*MUTANTS, *TESTED])}")
    return mutant


@contextmanager
def applied(name: str) -> Iterator[None]:
    """Within the block, the core is the mutant of that name; "" is the sound core."""
    with edited(known(name).edits if name else ()):
        yield
