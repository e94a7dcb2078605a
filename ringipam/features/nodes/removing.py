"""Decides which peers are removed because their Nodes were deleted, and which host removes them.

    heard ── unheard for two minutes ──▶ silent ── a new list lacks its UID ──▶ deleted ──┬─▶ due
                                                                                          └─▶ left to the operator

Only a peer with a declaration becomes silent (declarations.py). The host that acts is the reachable member with a
declaration and the lowest id. It lists the Nodes only while a peer is silent, and at most once a minute.

The result is the ordinary request `RemovePeers`, with `off` and never with `force`. So every remaining member must
agree, and any member that has a link to a target prevents the removal (safety.md S24). Two hosts that both believe
that they act are as harmless as two operators.
"""

from typing import override

from ringipam.api.cluster import RemovePeers
from ringipam.core.members.unheard import unheard_ms
from ringipam.core.part import Part, Verbs
from ringipam.core.rounds.pledges import TARGETS_MAX
from ringipam.core.settings import name_of
from ringipam.core.state import State
from ringipam.core.wire.members import Health
from ringipam.features.nodes.declarations import Declaration, Declarations
from ringipam.features.nodes.requests import AreNodesWanted, JudgeNodes, Verdict, Wanted
from ringipam.model.names import names_text

SILENT_MS = 120_000
INTERVAL_MS = 60_000
TIMEOUT_MS = 30_000
WARNING = "deleted-node"
"""The keys of this part's warnings begin with it."""


class Removing(Part):
    def __init__(self, state: State, declarations: Declarations) -> None:
        super().__init__(state)
        self._declarations = declarations
        self._next_ms = 0
        """When the Nodes may be judged again."""

    @override
    def verbs(self) -> Verbs:
        return {AreNodesWanted: self._answer_wanted, JudgeNodes: self._answer_verdict}

    def _silent(self) -> dict[str, Declaration]:
        """Return the silent peers that were Nodes of this host's cluster, if this host is the one that acts."""
        members = self.members
        silent = [peer for peer in members.others() if unheard_ms(self, peer) >= SILENT_MS]
        declared = self._declarations.all() if silent else {}
        if self.me not in declared:
            return {}
        # One ring can span several clusters. An API server knows nothing about the Nodes of another cluster.
        declared = {peer: node for peer, node in declared.items() if node.cluster == declared[self.me].cluster}
        if min((peer for peer in declared if members.reachable(peer) and members.stays(peer)), default="") != self.me:
            return {}
        return {peer: declared[peer] for peer in sorted(silent) if peer in declared and declared[peer].uid}

    def _answer_wanted(self, request: int, verb: AreNodesWanted) -> None:
        silent = self._silent()
        self._end_warnings(but=[*silent, "waits"] if silent else [])
        self.effects.reply(request, Wanted(bool(silent) and self.effects.now >= self._next_ms))

    def _answer_verdict(self, request: int, verb: JudgeNodes) -> None:
        due: tuple[str, ...] = ()
        if verb.uids and self.effects.now >= self._next_ms:
            self._next_ms = self.effects.now + INTERVAL_MS
            due = self._judge(verb)
        if due:
            self.effects.log("info", f"removing {', '.join(due)}: deleted in Kubernetes")
        self.effects.reply(request, Verdict(RemovePeers(due, TIMEOUT_MS, off=True) if due else None))

    def _judge(self, verb: JudgeNodes) -> tuple[str, ...]:
        """Return the peers to remove now, and warn of the others whose Nodes were deleted."""
        existing = set(verb.uids.values())
        silent = self._silent().items()
        deleted = {peer: node for peer, node in silent if node.cluster == verb.cluster and node.uid not in existing}
        left = {peer: why for peer, node in deleted.items() if (why := self._why_by_hand(peer, node, verb))}
        for peer, why in left.items():
            self.effects.warn(
                f"{WARNING} {peer}",
                f"the Node of {peer} was deleted, but only an operator can remove this peer, as {why}. Other removals"
                " wait for it. Check that its machine is off. Then remove the peer",
            )
        due = tuple(peer for peer in deleted if peer not in left)[:TARGETS_MAX]
        unheard = (
            member.peer
            for member in self.members.all()
            if member.health is not Health.ALIVE and not member.standing.gone
        )
        missing = sorted(set(unheard).difference(due)) if due else []
        if missing:
            self.effects.warn(
                f"{WARNING} waits",
                f"the Nodes of {_names(due)} were deleted, but their removal waits for {_names(missing)}, which cannot"
                " be reached",
            )
        self._end_warnings(but=[*left, "waits"] if missing else [*left])
        return () if missing else due

    def _why_by_hand(self, peer: str, declared: Declaration, verb: JudgeNodes) -> str:
        """Return why a deleted Node does not show that the addresses of its peer are unused, or ""."""
        name = name_of(peer)
        if name == self.settings.name or any(map(self.members.reachable, self.members.called(name))):
            return "a living peer has its name"
        if name in verb.uids:
            return "another Node has its name"
        return "it has claims or blocks that were made by hand" if declared.by_hand else ""

    def _end_warnings(self, but: list[str]) -> None:
        for key in list(self.effects.warnings):
            kind, _, subject = key.partition(" ")
            if kind == WARNING and subject not in but:
                del self.effects.warnings[key]


def _names(peers: list[str] | tuple[str, ...]) -> str:
    return names_text([name_of(peer) for peer in peers])
