"""Decides which Nodes this host dials, and when it lists them again.

A seed without a ring dials all Nodes: any of them may have an older ring, and the seed must not form a second one
(safety.md S25). Any other host needs only some links, as gossip then names the members.
"""

from typing import override

from ringipam.core.part import Part, Verbs
from ringipam.core.peer import Peer
from ringipam.core.settings import name_of
from ringipam.features.nodes.requests import DialNodes, Pause

SEARCHING_MS, SEARCHING_PER_NODE_MS = 5_000, 100
"""The pause between two lists while this host looks for its ring."""
SETTLED_MS, SETTLED_PER_NODE_MS = 60_000, 1_000
"""The pause afterwards. It grows with the cluster, so that all hosts together read at most one list a second."""


class Dialling(Part):
    def __init__(self, peer: Peer) -> None:
        super().__init__(peer.state)
        self._links = peer.links
        self._election = peer.election
        self._election.postpone("this host waits for the Kubernetes API server, as other Nodes may have a ring")

    @override
    def verbs(self) -> Verbs:
        return {DialNodes: self._dial}

    def _dial(self, request: int, verb: DialNodes) -> None:
        linked = self._links.linked()
        met = set(map(name_of, (self.me, *linked, *self.members.in_reach())))
        unmet = [address for name, address in verb.addresses.items() if name not in met]
        if self.possession.cluster:
            most = self.settings.links_dialled_max
        elif self.settings.observes:
            most = max(0, self.settings.links_dialled_max - len(linked))
        else:
            most = len(unmet)
        self._links.dialler.try_addresses(self.rng.shuffled(unmet)[:most])
        self._election.resume()
        self.effects.reply(request, Pause(self._pause_ms(len(verb.addresses))))

    def _pause_ms(self, nodes: int) -> int:
        is_cut_off = bool(self.members.others()) and not self._links.neighbours()
        if not self.possession.cluster or is_cut_off:
            return max(SEARCHING_MS, nodes * SEARCHING_PER_NODE_MS)
        return max(SETTLED_MS, nodes * SETTLED_PER_NODE_MS)
