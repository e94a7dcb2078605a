"""Mutants of the one place that decides who uses an address. Runs with all features catch them (sim/features.py)."""

from __future__ import annotations

from ringipam.core.confirmations import Confirmations
from ringipam.core.pools import Pools
from ringipam.core.resolutions import Resolutions
from ringipam.core.strangers import Strangers
from ringipam.core.use import Use
from ringipam.core.virtual import VirtualAddresses
from sim.mutants.mutant import Edit, Mutant, Shown


def _mutant(name: str, seed: int, does: str, *edits: Edit) -> Mutant:
    return Mutant(
        name, "one user", does, ("EachAddressHasOneUser",), edits, shown=Shown(seed, seconds=80), features=True
    )


MUTANTS = (
    _mutant(
        "group-without-a-lease",
        1,
        "A group uses an address that is not leased to it.",
        Edit(
            VirtualAddresses._may_use,
            "return address in self.use.configured and self.leases.at(address) is None",
            "return True",
        ),
    ),
    _mutant(
        "free-before-it-is-down",
        43,
        "An address that left its group is free although members may still have it up.",
        Edit(VirtualAddresses.must_stop, "ENDING in labels or", "False and"),
    ),
    _mutant(
        "block-told-by-its-first-address",
        32,
        "The owner of a leased block learns only of its first address.",
        Edit(
            Use.leased_not_owned,
            "self._possession.ring.segments(*lease.span)",
            "self._possession.ring.segments(lease.at, lease.at + 1)",
        ),
    ),
    _mutant(
        "conflict-ends-unheard",
        19,
        "A conflict ends although the host that reported it was not heard since.",
        Edit(Resolutions._agrees, "return not speakers or any(", "return True or any("),
    ),
    _mutant(
        "no-time-to-object",
        7,
        "A group or a fixed container gets an address whose former holder was not heard yet.",
        Edit(Use.must_rest, "return self.space.has_strict_rest(start, end)", "return False"),
    ),
    _mutant(
        "free-before-the-release-is-confirmed",
        22,
        "The address of a user is free as soon as somebody asks for its release.",
        Edit(
            Confirmations._collect, "if is_stored and not unready:", "if task.release or (is_stored and not unready):"
        ),
    ),
    Mutant(
        "answers-of-devices-ignored",
        "S37",
        "Addresses are issued although something answers for them.",
        ("NobodyGetsTheAddressOfADevice",),
        (
            Edit(Strangers.heard, "if answer:\n            self.taken", "if False:\n            self.taken"),
            Edit(Strangers.heard, "if not answer or ", "if True or "),
        ),
        features=True,
    ),
    _mutant(
        "containers-get-virtual-addresses",
        16,
        "Addresses of groups are issued like all others.",
        Edit(Pools.set, "list(to_ranges(sorted(virtual)))", "[]"),
        Edit(Use._held_at, ", *self._register.held_within(start, end)", ""),
    ),
)
