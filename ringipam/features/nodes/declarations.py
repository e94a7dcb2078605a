"""Each peer with --kubernetes-remove-deleted declares in a shared document which Node it is.

A deleted document can stay for long, so documents are not named after peers or Nodes. They are numbered slots, such as
`node/17`. A slot belongs to the writer of the version in effect, and is free again once that peer is gone. If two peers
take one slot at the same time, the loser sees that and takes another slot. A lost declaration removes nobody.

A peer also declares whether it has leases that were made by hand. Replicas could not tell that reliably: an autoscaler
often deletes a host together with the hosts that have its replicas.
"""

from contextlib import suppress
from typing import override

from msgspec import Struct, json

from ringipam.core.documents.kinds import NODE_SLOTS, as_json
from ringipam.core.part import Part, Verbs
from ringipam.core.peer import Peer
from ringipam.errors import RequestError
from ringipam.features.nodes.requests import DeclareNode
from ringipam.model.lease import is_made_by_hand

SLOTS_MAX = 1_500
CHECK_MS = 1_000


class Declaration(Struct, frozen=True):
    cluster: str
    uid: str
    """Empty if the peer has never been a Node."""
    by_hand: bool
    """Whether the peer has claims or blocks that were made by hand."""


class Declarations(Part):
    def __init__(self, peer: Peer) -> None:
        super().__init__(peer.state)
        self._from_daemon: DeclareNode | None = None
        self._slots = self.shared.of(NODE_SLOTS.read_by(as_json(Declaration)))

    @override
    def verbs(self) -> Verbs:
        return {DeclareNode: self._note}

    def _note(self, request: int, verb: DeclareNode) -> None:
        if verb != self._from_daemon:
            self._from_daemon = verb
            self.timers.stir()
        self.effects.reply(request, None)

    @override
    def enter(self) -> None:
        if self.settings.kubernetes_remove_deleted or self._own_slots():
            self.timers.every(CHECK_MS, self._publish, slows=True)

    def all(self) -> dict[str, Declaration]:
        """Return the declaration of each member that has one."""
        found = {peer: self._slots.get(slot) for slot, peer in self._owners().items()}
        return {peer: declared for peer, declared in found.items() if declared is not None}

    def _owners(self) -> dict[str, str]:
        """Slot → its peer, for the slots that are not free."""
        writers = ((slot, self._slots.versions(slot)[0].writer) for slot in self._slots)
        return {slot: peer for slot, peer in writers if not self.members.gone(peer)}

    def _own_slots(self) -> list[str]:
        return [slot for slot, peer in self._owners().items() if peer == self.me]

    def _publish(self) -> None:
        if self.history.on_hold:  # its leases may be incomplete, or it was removed and has no slot any more
            return
        slots = self._own_slots()
        text = self._text(self._slots.get(slots[0]) if slots else None)
        if text and not slots and (self.shared.compared or not self.members.others()):
            slots = self._free_slot()
        with suppress(RequestError):  # there are too many documents
            self._slots.update(dict.fromkeys(slots, text))
        if text and self.shared.compared and not any(slot in self._slots for slot in slots):
            self.effects.warn(
                "node slot", "there is no room to declare which Node this host is, so only an operator can remove it"
            )
        else:
            self.effects.warnings.pop("node slot", None)

    def _text(self, before: Declaration | None) -> str:
        """Return what to declare. Until the API server names a UID, the peer stays the Node that it was."""
        node: Declaration | DeclareNode | None = before
        if self._from_daemon is not None and (self._from_daemon.uid or before is None):
            node = self._from_daemon
        if node is None or not self.settings.kubernetes_remove_deleted:
            return ""
        return json.encode(Declaration(node.cluster, node.uid, any(map(is_made_by_hand, self.leases)))).decode()

    def _free_slot(self) -> list[str]:
        """Return one free slot, or none. The choice is random, as many hosts may start together."""
        taken = self._owners()
        free = [slot for slot in map(str, range(SLOTS_MAX)) if slot not in taken]
        used_before = [slot for slot in free if self._slots.versions(slot)]
        choices = used_before or free
        return [self.rng.pick(choices)] if choices else []
