"""Says which peer stands for a host. Routes and tunnels lead to peers, as two hosts may have one name. It does no I/O.

A host that has lost its disk returns as a new peer, and the containers of its former peer still run there. So a silent
peer's containers are with its *successor*: the peer that has restored its leases, or else a reachable peer of its name.
A name that two hosts share shows no successor. If one of them stops its daemon, its containers stay where they are.
"""

from ringipam.core.documents.kinds import FORMER, NAMESAKES
from ringipam.core.settings import name_of
from ringipam.core.state import State
from ringipam.model.names import titles

OF_SUCCESSORS = FORMER.prefix, NAMESAKES.prefix
"""The documents on which the answers depend."""


class Successors:
    def __init__(self, state: State) -> None:
        self._me = state.me
        self._members = state.members
        self._restored_by = state.shared.of(FORMER)
        self._shared_names = state.shared.of(NAMESAKES)

    def host_of(self, peer: str) -> str:
        """Return the peer that has the containers of a peer now, or "" if that is unknown."""
        members = self._members
        if members.reachable(peer):
            return peer
        restorer = self._restored_by.text(peer)
        if members.reachable(restorer):
            return restorer
        if successor := self._reachable_by_name(name_of(peer)):
            return successor
        if restorer in members and not members.gone(restorer):
            return restorer
        return peer if peer in members else ""

    def _reachable_by_name(self, name: str) -> str:
        if name in self._shared_names:
            return ""
        if name == name_of(self._me):
            return self._me
        return next(filter(self._members.reachable, self._members.called(name)), "")

    def other_hosts(self) -> dict[str, tuple[str, ...]]:
        """Return the peer of each other host, in order, with the former peers of that host that are still members."""
        hosts: dict[str, tuple[str, ...]] = {}
        for peer in self._members.others():
            host = self.host_of(peer)
            hosts.setdefault(host, ())
            if peer != host:
                hosts[host] += (peer,)
        hosts.pop(self._me, None)
        return dict(sorted(hosts.items()))

    def titles(self) -> dict[str, str]:
        """Return what reports call the peer of each host, including this one."""
        return titles([self._me, *self.other_hosts()])
