"""Mutants of the rules for gateways that CNI names. Unit tests catch them, as no simulated host takes one."""

from __future__ import annotations

from ringipam.core.leases.explaining import Explaining
from ringipam.core.space.gateways import Gateways
from ringipam.core.space.planner import Planner
from sim.mutants.mutant import Edit, caught_by_tests

TESTED = (
    caught_by_tests(
        "S37",
        "gateway-in-conflict",
        "A host takes an address in conflict as its gateway.",
        Edit(Gateways.doubts_gateway, "address in self._possession.in_conflict", "False"),
    ),
    caught_by_tests(
        "S37",
        "gateway-over-a-lost-lease",
        "A host takes the address of a container whose lease by routes was lost.",
        Edit(Gateways.doubts_gateway, "address in self._strangers.lost_leases", "False"),
    ),
    caught_by_tests(
        "S37",
        "gateway-over-a-ticket",
        "A host takes an address that a silent member has by routes.",
        Edit(Gateways.against_gateway, "verb.has_ticket", "False"),
    ),
    caught_by_tests(
        "S37",
        "gateway-overtakes-a-plan",
        "A host takes the address of a group of which it has not heard yet.",
        Edit(Gateways.against_gateway, "answer.is_of_group", "False"),
    ),
    caught_by_tests(
        "S37",
        "plan-overtakes-a-gateway",
        "A group gets an address that a host is about to take as its gateway.",
        Edit(Planner._finish, "self.use.check_no_new_gateway(address)", "pass"),
    ),
    caught_by_tests(
        "S37",
        "gateway-by-an-old-disk",
        "An owner that may have forgotten a lease allows a gateway.",
        Edit(Explaining._check_gateway, "answer.may_have_forgotten", "False"),
    ),
    caught_by_tests(
        "S37",
        "gateway-by-a-former-owner",
        "A host that has missed a grant asks only the former owner.",
        Edit(Explaining.asked, "self.effects.send(sender, page)", "pass"),
    ),
    caught_by_tests(
        "S37",
        "gateway-of-a-fenced-host",
        "A fenced host takes a new gateway, and tells nobody.",
        Edit(Gateways.against_gateway, "if is_new and", "if False and"),
    ),
)
