"""In the world with all features, a use begins only if core/holders says yes, and a lease ends only so or by its
holder.

`tests/core/holders/test_one_place.py` shows that only that place writes. This compares its answers with what then
happens.
"""

from collections import Counter
from collections.abc import Callable, Iterable
from pkgutil import resolve_name

import pytest

from ringipam.api.cluster import Leave
from ringipam.api.leases import Leased, Release
from ringipam.core.holders.admission import Admission
from ringipam.core.holders.holders import Holders
from ringipam.core.holders.kinds.spare import SpareUse
from ringipam.core.holders.kinds.virtual import GroupUse
from ringipam.core.holders.release_rules import ReleaseRules
from ringipam.core.holders.table import AddressTable
from ringipam.core.lasting.confirmations import Confirmations
from ringipam.core.lasting.lasting import Lasting
from ringipam.core.lasting.rules import LastingRules
from ringipam.core.leases.issuer import Issuer
from ringipam.core.recovery.replica_merge import ReplicaMerge
from ringipam.core.rounds.adoption import Adoption
from ringipam.core.settings import name_of
from ringipam.core.unleased.gateways import Gateways
from ringipam.model.address import address_text
from ringipam.model.lease import BLOCK
from sim.actors.gateways import GATEWAY
from sim.checkers.base import Checker
from sim.checkers.holders.use import OFFER
from sim.mutation import Edit, edited
from sim.plan import Plan
from sim.runs.run import Run

pytestmark = [pytest.mark.long, pytest.mark.feature("virtual", "spares", "machines", "by_routes")]

LEASE, REPEAT, END, GROUP, SPARE = "lease", "repeated answer", "end", "group", "spare address"
CONFIRMED = "answer or end of a lasting lease"
RULES: list[tuple[str, type, str, Callable[..., Iterable[int]]]] = [
    (LEASE, AddressTable, "choose", lambda found, *_: found[:1]),
    (LEASE, Admission, "may_claim", lambda yes, verb: [verb.address] * yes),
    (LEASE, Admission, "may_begin_block", lambda yes, span: [span.start] * yes),
    (LEASE, Admission, "may_bring", lambda yes, lease: [lease.at] * yes),
    (LEASE, Admission, "must_insist", lambda yes, lease, _: [lease.at] * yes),
    (LEASE, Admission, "may_claim_outside", lambda yes, address: [address] * yes),
    (LEASE, Admission, "must_keep_again", lambda yes, lease, *_: [lease.at] * yes),
    (LEASE, Admission, "may_begin_by_routes", lambda yes, address: [address] * yes),
    (LEASE, ReplicaMerge, "restorable", lambda found, _: [lease.at for lease in found[0]]),
    (LEASE, Adoption, "_has_ended", lambda has_ended, lease: [lease.at] * (not has_ended)),
    (LEASE, GroupUse, "heir_of", lambda heir, lease: [lease.at] * bool(heir)),
    (REPEAT, Admission, "may_repeat", lambda yes, lease: [lease.at] * yes),
    (END, ReleaseRules, "without_holder", lambda leases, _: [lease.at for lease in leases]),
    (END, SpareUse, "may_end", lambda yes, lease, _: [lease.at] * yes),
    (END, GroupUse, "due_to_end", lambda addresses, _: addresses),
    (CONFIRMED, LastingRules, "is_confirmed", lambda yes, _, change: [change.address] * yes),
    (GROUP, GroupUse, "may_use", lambda yes, _, __, address: [address] * yes),
    (SPARE, SpareUse, "may_resume", lambda yes, lease: range(*lease.span) if yes else ()),
    (SPARE, SpareUse, "is_up", lambda yes, lease, *_: range(*lease.span) if yes else ()),
    (OFFER, Holders, "why_not_offer", lambda no, address: [address] * (not no)),
    (GATEWAY, Gateways, "why_not_gateway", lambda no, verb, *_: [verb.address] * (not no)),
    (GATEWAY, Gateways, "may_keep_gateway", lambda yes, address: [address] * yes),
]
"""What a rule permits, where it is, and to which addresses it has said yes, by its result and arguments."""
VALID_MS = {LEASE: 0, REPEAT: 0, END: 0, CONFIRMED: 0, GROUP: 20_000, SPARE: 20_000, GATEWAY: 20_000, OFFER: 10**9}
"""A daemon acts after a commit or a pause. A DHCP server that restarts goes on with its offers."""


class OnePlaceAgrees(Checker):
    def __init__(self, run: Run, patch: pytest.MonkeyPatch) -> None:
        super().__init__(run.world)
        self.compared: Counter[str] = Counter()
        self._patch = patch
        self._yes_ms: dict[tuple[str, str, int], int] = {}
        self._ended: list[int] = []
        for rule in RULES:
            self._listen(*rule)
        self._before(AddressTable, "begin", self._leases)
        self._before(AddressTable, "begin_lasting", lambda use, change: self._leases(use, change.lease))
        self._before(run.features.uses, "begins", self._uses)
        self._before(Issuer, "store", self._repeats)
        self._before(AddressTable, "end", lambda _, lease: self._ended.append(lease.at))
        self._before(Lasting, "end", self._ends_groups)
        self._before(AddressTable, "end_lasting", lambda use, change: self._compare(CONFIRMED, use._me, change.address))
        self._before(Confirmations, "_finish", self._answers)
        # This decides and writes in one call.
        self._before(AddressTable, "end", lambda use, _: self._note(LEASE, use, [one.at for one in use._displaced]))
        run.world.watch(self)

    def _before(self, owner, name, action) -> None:
        function = getattr(owner, name)
        self._patch.setattr(owner, name, lambda *args, **options: action(*args) or function(*args, **options))

    def _listen(self, kind, owner, name, permitted) -> None:
        rule = getattr(owner, name)

        def asked(part, *arguments, **options):
            result = rule(part, *arguments, **options)
            self._note(kind, part, permitted(result, *arguments))
            return result

        self._patch.setattr(owner, name, asked)

    def _note(self, kind, part, addresses) -> None:
        host = name_of(getattr(part, "table", part)._me)
        self._yes_ms.update(((kind, host, address), self.world.loop.now) for address in addresses)

    def _leases(self, use, lease) -> None:
        known = use._register.at(lease.at)
        if known is None or known.lease != lease.lease:
            self._compare(LEASE, use._me, lease.at)

    def _repeats(self, part, _, found) -> None:
        if isinstance(found, Leased) and found.lease.lease in part.leases.by_number:
            self._compare(REPEAT, part.me, found.lease.at)

    def _answers(self, part, task, error=None) -> None:
        """Only the owner has a change. Other hosts pass its answer on."""
        if error is None and task.change is not None:
            self._compare(CONFIRMED, part.me, task.lease.at)

    def _ends_groups(self, _, leases, *__) -> None:
        """`LastingLeasesLast` watches the other lasting leases."""
        self._ended += [lease.at for lease in leases if lease.class_ == "group"]

    def stepped(self, host, event, effects) -> None:
        ended, self._ended = self._ended, []
        if not isinstance(getattr(event, "verb", None), Release | Leave):
            for address in ended:
                self._compare(END, host.settings.peer, address)

    def _uses(self, use) -> None:
        if use.lease is None:
            self._compare(use.kind, self.world.hosts[use.host].settings.peer, use.span.start)

    def _compare(self, kind, peer, address) -> None:
        self.compared[kind] += 1
        yes_ms = self._yes_ms.get((kind, name_of(peer), address))
        if yes_ms is None or yes_ms + VALID_MS[kind] < self.world.loop.now:
            self.fail(f"{kind} of {address_text(address)} on {peer} without a yes")

    def changed(self, host, event, effects, changes) -> None:
        """No address is free while it has a holder. Those of a block are free for its containers."""
        state = host.peer.state
        for lease in (*state.leases, *state.register.held_within()) if not state.history.fenced else ():
            if lease.class_ != BLOCK and state.table.space.count(*lease.span):
                self.fail(f"{lease.address} is free on {host.name}, although {lease.id} has it")


def compared(seed: int) -> tuple[str, Counter[str]]:
    """The violation of a run, or "", and how many uses of each kind have begun."""
    with pytest.MonkeyPatch.context() as patch:
        run = Run(Plan(seed, copies=2, features=True))
        checker = OnePlaceAgrees(run, patch)
        return run.complete().violation or "", checker.compared


def test_uses_begin_and_end_with_a_yes_of_the_one_place() -> None:
    kinds = set()
    for seed in range(1, 7):
        if kinds != VALID_MS.keys():
            violation, counts = compared(seed)
            assert not violation
            kinds |= counts.keys()

    assert kinds == VALID_MS.keys()


@pytest.mark.parametrize(
    ("function", "question", "own_answer"),
    [
        ("core.leases.finding.claims:ClaimFinder._find_possessed", "self._rules.may_claim(verb)", "True"),
        ("features.virtual.addresses:VirtualAddresses.usable", "self.rules.may_use(name, group, address)", "True"),
        ("features.machines.dhcp:Dhcp._doubt", "self.holders.why_not_offer(address)", '""'),
        ("features.spares.rules:Spares._keep", "self._may_resume(lease)", "True"),
        ("core.leases.finding.common:BaseFinder._existing", "self._rules.may_repeat(lease)", "True"),
        ("features.spares.rules:Spares._advance", "self._rules.may_end(lease, seen.configured)", "True"),
        ("features.virtual.leases:GroupLeases._check", "self._rules.due_to_end(unused)", "unused"),
        ("core.lasting.confirmations:Confirmations._collect", "self.rules.is_confirmed(task, change)", "not unready"),
    ],
)
def test_a_feature_that_decides_by_itself_is_noticed(function: str, question: str, own_answer: str) -> None:
    with edited([Edit(resolve_name(f"ringipam.{function}"), question, own_answer)]):
        assert any("without a yes" in compared(seed)[0] for seed in range(1, 7))
