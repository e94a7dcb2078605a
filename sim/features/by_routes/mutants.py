"""Mutants of the rules for addresses that are unique by routes."""

from ringipam.core.holders.admission import Admission
from ringipam.core.holders.kinds.routed import may_keep
from ringipam.core.rounds.pledges import Pledges
from sim.mutation import Edit, caught_by_tests, one_user

MUTANTS = (
    one_user(
        "S26",
        "new-range-takes-routed-addresses",
        20,
        "A member agrees to a new range without naming the addresses that its containers have there.",
        Edit(Pledges.leased_not_possessed, "*self.holders.leased_not_owned().values(), ", ""),
    ),
)
TESTED = (
    caught_by_tests(
        "by routes",
        "everybody-keeps-it",
        "Two hosts that chose an address at the same moment keep it.",
        Edit(may_keep, "own < min(others) if others else not is_elsewhere", "True"),
    ),
    caught_by_tests(
        "by routes",
        "all-give-up",
        "Of two hosts that chose an address at the same moment, none keeps it.",
        Edit(may_keep, "own < min(others) if others else not is_elsewhere", "not others"),
    ),
    caught_by_tests(
        "S37",
        "waiting-container-overtakes-apply",
        "A container gets an address by routes after its host has told `apply` that nobody has it.",
        Edit(Admission.may_begin_by_routes, "self.holders.check_not_expected(address, is_named=is_named)", "pass"),
    ),
)
