"""Notices that a member without a link may have restarted. A member with a link shows that by a new link."""

from collections.abc import Callable
from typing import override

from ringipam.core.part import Messages, Part
from ringipam.core.peer import Peer
from ringipam.core.wire.links import RecallQuery
from ringipam.core.wire.members import Ack, Ping


class Restarts(Part):
    """A restarted member asks all hosts about its history, except those with which it has exchanged a probe."""

    def __init__(self, peer: Peer, *listeners: Callable[[str], None]) -> None:
        super().__init__(peer.state)
        self._links = peer.links
        self._listeners = listeners
        self._processes: dict[str, str] = {}
        """Member → the nonce of its process, as its last probe or answer to a probe has shown it."""

    @override
    def messages(self) -> Messages:
        return {RecallQuery: self._tell, Ping: self._probed, Ack: self._probed}

    def _probed(self, sender: str, probe: Ping | Ack) -> None:
        position = probe.position
        if position is not None and position.nonce != self._processes.get(sender) and sender in self.members:
            self._drop_departed()
            self._processes[sender] = position.nonce
            self._tell(sender, probe)

    def _drop_departed(self) -> None:
        if len(self._processes) >= self.members.size:
            self._processes = {peer: nonce for peer, nonce in self._processes.items() if not self.members.gone(peer)}

    def _tell(self, sender: str, sign: object) -> None:
        if not self._links.has_link(sender):
            for listener in self._listeners:
                listener(sender)
