"""Mutants of the routes between hosts."""

from ringipam.features.routes.view import View
from sim.mutation import Edit, Mutant

MUTANTS = (
    Mutant(
        "routes-lead-to-the-writer",
        "design, routes",
        "Packets are sent to the host that gave a range away, not to the one that has it.",
        ("RoutesLeadToTheContainers",),
        (Edit(View._stretches, "owner = claim.owner", "owner = claim.writer"),),
    ),
)
