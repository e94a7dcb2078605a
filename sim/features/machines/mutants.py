"""Mutants of the rules for machines with DHCP. Unit tests and simulated servers catch them."""

from ringipam.core.holders.holders import Holders
from ringipam.core.holders.machines import KnownMachines
from ringipam.core.holders.table import AddressTable
from ringipam.core.identity.rejoin import Rejoins
from ringipam.core.lasting.confirmations import Confirmations
from ringipam.core.lasting.dhcp_servers import Servers
from ringipam.core.lasting.lasting import Lasting
from ringipam.core.lasting.rules import LastingRules
from ringipam.core.ownership.possession import Possession
from ringipam.core.plan.current import CurrentPlan
from ringipam.core.rounds.outcomes import Outcomes
from ringipam.core.unleased.addresses import UnleasedAddresses
from ringipam.features.machines.dhcp import Dhcp
from ringipam.features.machines.notice import Notice
from ringipam.features.machines.rules import Machines
from sim.mutation import Edit, Mutant, Shown, caught_by_tests, one_user

_HARDWARE = (
    caught_by_tests(
        "S30",
        "asker-chooses-the-hardware",
        "The owner of an address takes the MAC address from a host that has an outdated lease.",
        Edit(Servers.labels_for, "if is_checked else", "if False else"),
    ),
    caught_by_tests(
        "S30",
        "unknown-hardware-is-replaced",
        "A machine gets the address of hardware that the host which has added it did not know.",
        Edit(KnownMachines.mac_for, "is_unknown or ", ""),
    ),
    caught_by_tests(
        "S30",
        "lease-overtakes-its-machine",
        "Hosts hear that a lease has other hardware before they hear that of its machine.",
        Edit(KnownMachines.of_machine, "if name else", "if False else"),
    ),
    caught_by_tests(
        "S30",
        "undoing-ignores-the-leases",
        "A failed change of hardware also undoes one that another host has made.",
        Edit(Machines._undo, " and holders == {before.mac}", ""),
    ),
)
"""These rules back each other up, so a run breaks only without several of them."""
MUTANTS = (
    Mutant(
        "offered-beside-a-container-elsewhere",
        "S30",
        "A server begins to offer an address that a container on another host has.",
        ("DhcpServers",),
        (Edit(Holders.why_not_offer, "if address in addresses", "if False and address in addresses"),),
        shown=Shown(117, seconds=80),
        features=True,
    ),
    Mutant(
        "replaced-hardware-comes-back",
        "S30",
        "A host that has missed a change of hardware gives the address back to the old one.",
        ("RunningHardwareKeepsItsAddress",),
        tuple(edit for mutant in _HARDWARE for edit in mutant.edits),
        shown=Shown(287, seconds=80),
        features=True,
    ),
    one_user(
        "S30",
        "another-mac-at-once",
        16,
        "An address gets another MAC address while a server may still offer it to the former one.",
        Edit(Lasting.confirm, "if mac and mac not in known and self._servers.of(lease):", "if False:"),
        Edit(LastingRules._why_not_request, "if mac and mac != known.lease.mac", "if False"),
    ),
    one_user(
        "S30",
        "late-second-step",
        81,
        "The owner carries out a second step although the lease was changed after the first one.",
        Edit(LastingRules._why_not_request, "self._stopped.get(known.address) == known.number", "not known.lease.mac"),
    ),
    one_user(
        "S30",
        "absent-server-is-ignored",
        81,
        "An address is taken from an interface although a server that cannot be reached may still offer it.",
        Edit(LastingRules.unready, "if not task.withdraws:", "if True:"),
        Edit(Lasting.check_servers, "self._servers.unreached(lease)", "()"),
    ),
    one_user(
        "S30",
        "answer-before-the-server-offers",
        50,
        "A host confirms a lease before its DHCP server offers the address.",
        Edit(Confirmations.store, "self._when_done_here(message.changes, answer)", "answer('')"),
    ),
)
TESTED = (
    *_HARDWARE,
    caught_by_tests(
        "S30",
        "repetition-leaves-no-version",
        "An unconfirmed change of hardware replaces what an operator has chosen later.",
        Edit(Machines._await_leases, "if not is_stored and", "if False and"),
    ),
    caught_by_tests(
        "S30",
        "other-hardware-is-confirmed",
        "An address is confirmed to an operator who means other hardware than has it.",
        Edit(Servers.is_contested, "return lease", "return False and lease"),
    ),
    caught_by_tests(
        "S37",
        "released-while-it-is-on-a-host",
        "The address of a released user or machine gets a new holder while it is still on a member.",
        Edit(UnleasedAddresses.reports_as_own, "use == LENT", "False"),
    ),
    caught_by_tests(
        "S30",
        "new-hardware-counts-as-stored",
        "A repeated change of hardware succeeds although only its host has stored it.",
        Edit(Confirmations._decide, "self.register.note_only_here(address)", "pass"),
    ),
    caught_by_tests(
        "S38",
        "rest-ends-with-its-ring",
        "The ring that stays issues the address of a machine that the other one has just removed.",
        Edit(Rejoins._offered, "self.holders.still_offered(ALL_ADDRESSES)", "()"),
    ),
    caught_by_tests(
        "S38",
        "brought-machine-does-not-rest",
        "The address of a brought machine is issued right after its removal, as the ring lacks its pool.",
        Edit(Rejoins._offered, "*held, ", ""),
    ),
    caught_by_tests(
        "S38",
        "newcomer-trusts-the-plan-of-today",
        "A newcomer issues the address of a machine that was just removed, as its pool has no DHCP any more.",
        Edit(AddressTable._note_offer, " and self._register.compared", ""),
    ),
    caught_by_tests(
        "S30",
        "offered-before-it-is-copied",
        "A server offers a new address that only its own host has stored.",
        Edit(Lasting.issue, "self.register.note_only_here(lease.at)", "pass"),
    ),
    caught_by_tests(
        "S30",
        "offered-beside-a-container",
        "A server begins to offer an address that a container on its own host has.",
        Edit(Holders.why_not_offer, "self._leases.covering(address)", "None"),
    ),
    caught_by_tests(
        "S30",
        "offered-for-a-removed-host",
        "A server begins to offer an address that a host has issued after its removal.",
        Edit(Holders.why_not_offer, "if change.claim.epoch <", "if False and change.claim.epoch <"),
    ),
    caught_by_tests(
        "S30",
        "takeover-overtakes-its-leases",
        "A server doubts a confirmed lease, as it has heard only of the takeover that has found it.",
        Edit(Outcomes._tell, "if peer in self.holders.machines.dhcp:", "if False:"),
    ),
    caught_by_tests(
        "S30",
        "second-takeover-confirms",
        "A lease that one takeover has missed is offered after the next one.",
        Edit(Possession._apply_change, "and change.claim.epoch < old.epoch", "and False"),
    ),
    caught_by_tests(
        "S30",
        "released-while-it-is-offered",
        "An address is free while a server may still offer it.",
        Edit(Lasting._end, "known is not None and known.lease == lease.lease", "False"),
    ),
    caught_by_tests(
        "S30",
        "server-begins-during-a-release",
        "An address is free while a server offers it that has begun during the release.",
        Edit(LastingRules.why_not_end, "if task.ends(change) and change.lease.mac", "if False"),
    ),
    caught_by_tests(
        "S30",
        "server-begins-with-old-leases",
        "A server begins although it has missed a change that was made just before the owner knew of it.",
        Edit(Notice._compared, "if not message.prints:", "if True:"),
        Edit(Notice.missing, "self._equal", "self._informed"),
    ),
    caught_by_tests(
        "S30",
        "server-begins-alone",
        "A server is announced while its host may lack leases that others know.",
        Edit(Dhcp._publish, "if not self._servers.may_begin_here():", "if False:"),
    ),
    caught_by_tests(
        "S30",
        "server-begins-unconfirmed",
        "A server begins although a host that was cut off a moment ago has not heard of it.",
        Edit(Notice.publish, "set(new) if self.members.others() else set()", "set()"),
    ),
    caught_by_tests(
        "S30",
        "server-ends-with-its-peer",
        "After a rejoin, nobody asks a server that still offers its former entries.",
        Edit(Rejoins._begin_anew, "self.holders.machines.pass_server_on(successor)", "pass"),
    ),
    caught_by_tests(
        "S30",
        "server-goes-on-in-another-ring",
        "After a rejoin, a server offers addresses before all members know of it.",
        Edit(Dhcp._wanted, " or self.holders.machines.has_former_server", ""),
        Edit(Dhcp._publish, "if self.holders.machines.has_former_server:", "if False:"),
    ),
    caught_by_tests(
        "S38",
        "former-pools-are-forgotten",
        "After a restart, the address of a machine whose pool has lost DHCP is free at once.",
        Edit(CurrentPlan.store_had_dhcp, "if self.pools.had_dhcp:", "if False:"),
    ),
)
