"""Mutants of `core/unleased`: gateways, probes, and addresses in use without a lease."""

from ringipam.core.unleased.addresses import UnleasedAddresses
from ringipam.core.unleased.gateways import Gateways
from ringipam.core.unleased.probes import ProbeExchange
from ringipam.core.unleased.routers import Routers
from sim.mutation import Edit, Mutant, caught_by_tests, one_user

MUTANTS = (
    Mutant(
        "answers-of-devices-ignored",
        "S37",
        "Addresses are issued although something answers for them.",
        ("NobodyGetsTheAddressOfADevice",),
        (
            Edit(UnleasedAddresses.heard, "if answer:\n            self.taken", "if False:\n            self.taken"),
            Edit(UnleasedAddresses.heard, "if not answer or ", "if True or "),
        ),
        features=True,
    ),
    one_user(
        "S37",
        "gateway-over-a-lease",
        1,
        "A host takes a gateway that somebody has leased on another host.",
        Edit(Gateways.why_not_gateway, "self.holder_of_gateway(address, leases)", "self._holders.holder(address)"),
    ),
    one_user(
        "S37",
        "gateway-of-a-silent-owner",
        15,
        "A host takes a new gateway although the owner of the address has not answered.",
        Edit(Gateways.why_not_gateway, "if owner in silent and", "if False and"),
    ),
    one_user(
        "S37",
        "gateway-over-a-ticket",
        52,
        "A host takes an address that a silent member has by routes.",
        Edit(Gateways.why_not_gateway, "verb.has_ticket", "False"),
    ),
)

TESTED = (
    caught_by_tests(
        "S37",
        "next-hop-becomes-a-gateway",
        "A host takes the address of its own router as a gateway.",
        Edit(Gateways._router_at, "if verb.is_next_hop:", "if False:"),
    ),
    caught_by_tests(
        "S37",
        "router-of-a-pool-becomes-a-gateway",
        "A host takes the address of a LAN's router as a gateway.",
        Edit(Gateways._router_at, "if pool else", "if False else"),
    ),
    caught_by_tests(
        "S37",
        "named-router-is-issued",
        "A host issues the gateway that its CNI network names.",
        Edit(UnleasedAddresses._update_needed, "in self.routers.items()}", "in ()}"),
    ),
    caught_by_tests(
        "S37",
        "named-router-is-not-reported",
        "Other hosts do not learn of the gateway that a CNI network names.",
        Edit(
            Routers._read,
            "ROUTERS.subject(version.name):",
            "version.writer == self.me and ROUTERS.subject(version.name):",
        ),
    ),
    caught_by_tests(
        "S37",
        "departed-host-has-the-gateway",
        "What a departed host has told lets others take a gateway while its owner is silent.",
        Edit(UnleasedAddresses.peers_with, "or not self._members.gone(peer)", "or True"),
    ),
    caught_by_tests(
        "S32",
        "local-address-is-the-gateway",
        "CNI takes an address for its gateway because it is on the host, although a group or user has it.",
        Edit(Gateways.may_keep_gateway, "return holder is None or ", "return True or "),
    ),
    caught_by_tests(
        "S38",
        "gateway-takes-what-is-offered",
        "A named gateway gets the address of a removed machine that is still running.",
        Edit(Gateways.offered_to_machine, 'self._holders.offered_to_another(address, "")', "None"),
    ),
    caught_by_tests(
        "S38",
        "owner-does-not-name-the-removed-machine",
        "A host that does not know that a pool had DHCP takes the address of a removed machine as its gateway.",
        Edit(Gateways.further_holders, "if query.is_wanted and", "if False and"),
    ),
    caught_by_tests(
        "S37",
        "gateway-in-conflict",
        "A host takes an address in conflict as its gateway.",
        Edit(Gateways.withholds, "address in self._possession.in_conflict", "False"),
    ),
    caught_by_tests(
        "S37",
        "gateway-in-a-withheld-takeover",
        "A coordinator that comes back cut off takes an address of the removed host as its gateway.",
        Edit(Gateways.withholds, "address in self._possession.suspended", "False"),
    ),
    caught_by_tests(
        "S26",
        "gateway-in-a-promised-range",
        "A member that has missed the outcome of a new range takes a gateway in it.",
        Edit(Gateways.why_not_gateway, "self._ranges.may_contain(address)", "False"),
    ),
    caught_by_tests(
        "S37",
        "gateway-over-a-lost-lease",
        "A host takes the address of a container or service whose lease was lost.",
        Edit(Gateways.doubts_gateway, "address in self._unleased.lost_leases", "False"),
    ),
    caught_by_tests(
        "S37",
        "gateway-overtakes-a-plan",
        "A host takes the address of a group of which it has not heard yet.",
        Edit(Gateways.why_not_gateway, "answer.is_of_group", "False"),
    ),
    caught_by_tests(
        "S37",
        "gateway-of-a-fenced-host",
        "A fenced host takes a new gateway, and tells nobody.",
        Edit(Gateways.why_not_gateway, "is_new and self._history.fenced", "False"),
    ),
    caught_by_tests(
        "S37",
        "gateway-is-free-between-containers",
        "A gateway of ptp is issued after its last container has ended, while the next one starts.",
        Edit(ProbeExchange._gateways, "if self.effects.now < until_ms", "if False"),
    ),
    caught_by_tests(
        "S37",
        "block-covers-its-host",
        "A container of a block gets the address that its host has there.",
        Edit(ProbeExchange._is_in_block, "return lease is not None and", "return False and"),
    ),
    caught_by_tests(
        "S37",
        "lost-lease-by-routes-is-not-told",
        "An address by routes whose lease was lost is issued once its network is a range.",
        Edit(ProbeExchange._look, "for at in verb.kept", "for at in ()"),
    ),
)
