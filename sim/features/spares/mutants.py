"""Mutants of the rules for spare addresses. Unit tests and simulated hosts catch them (`sim mutants --check`)."""

from ringipam.core.leases.releases import Releases
from ringipam.features.spares.rules import Spares
from sim.mutation import Edit, caught_by_tests

TESTED = (
    caught_by_tests(
        "spare addresses",
        "state-skips-a-neighbour",
        "An address can become active before it is ready.",
        Edit(Spares._change, "if not {(before, state), (state, before)} & STEPS:", "if False:"),
    ),
    caught_by_tests(
        "spare addresses",
        "ready-without-a-test",
        "An address stands by although no traffic was confirmed.",
        Edit(Spares._advance, "state == RESERVED and address in seen.confirmed", "state == RESERVED"),
    ),
    caught_by_tests(
        "spare addresses",
        "used-address-is-released",
        "Somebody else can release an address that a service uses.",
        Edit(Releases.release, "self._rules.check_not_configured(lease)", "pass"),
    ),
    caught_by_tests(
        "spare addresses",
        "restart-ends-the-use",
        "A daemon that has not looked yet counts as one that saw no socket.",
        Edit(Spares._advance, "not is_used and seen.used is not None", "not is_used"),
    ),
    caught_by_tests(
        "spare addresses",
        "surplus-at-once",
        "An address too many is given up without waiting.",
        Edit(Spares._end_surplus, "+ 1000 * patience_s", ""),
        Edit(Spares._end_surplus, "if self._age_s(lease) >= patience_s", ""),
    ),
    caught_by_tests(
        "spare addresses",
        "released-while-configured",
        "An address is free for other hosts while it is still configured here.",
        Edit(Spares._advance, "if self._rules.may_end(lease, seen.configured):", "if True:"),
    ),
    caught_by_tests(
        "spare addresses",
        "removed-host-brings-addresses-back",
        "A host that was removed while it was off configures addresses that others have now.",
        Edit(Spares._keep, "(is_up(lease) or ", "(True or "),
    ),
    caught_by_tests(
        "spare addresses",
        "restarting-service-loses-its-address",
        "An address is given up as soon as its service ends.",
        Edit(Spares._end_surplus, "if self._age_s(lease) >= patience_s", ""),
    ),
    caught_by_tests(
        "spare addresses",
        "reservation-without-end",
        "An address that never works is kept.",
        Edit(Spares._advance, ">= CONFIRM_S", ">= 1_000_000_000"),
    ),
    caught_by_tests(
        "spare addresses",
        "stranger-is-ignored",
        "An address that another machine uses is tried again and again.",
        Edit(Spares._advance, "state == RESERVED and address in seen.foreign", "False"),
    ),
)
