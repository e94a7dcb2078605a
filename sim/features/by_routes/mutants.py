"""Mutants of the rule for addresses that are unique by routes. A property catches them (`sim mutants --check`)."""

from __future__ import annotations

from ringipam.features.by_routes.tickets import may_keep
from sim.mutants.mutant import Edit, caught_by_tests

TESTED = (
    caught_by_tests(
        "R5",
        "everybody-keeps-it",
        "Two hosts that chose an address at the same moment keep it.",
        Edit(may_keep, "own < min(others) if others else not is_elsewhere", "True"),
    ),
    caught_by_tests(
        "R5",
        "all-give-up",
        "Of two hosts that chose an address at the same moment, none keeps it.",
        Edit(may_keep, "own < min(others) if others else not is_elsewhere", "not others"),
    ),
)
