"""Warns of the removals and new ranges that wait for an operator."""

from collections.abc import Iterator
from typing import override

from ringipam.core.part import Part
from ringipam.core.settings import name_of


class OwedRounds(Part):
    @override
    def warnings(self) -> Iterator[str]:
        successors = {peer: after for peer in self.members.others() if (after := self.former.successor_of(peer))}
        if successors:
            # One command for all, as a removal waits for every member that it does not name.
            peers = " ".join(successors)
            hosts = dict.fromkeys(map(name_of, successors))
            came_back = ", ".join(f"{peer} came back as {after}" for peer, after in successors.items())
            yield (
                f"{came_back} and may have lost leases. Check that `ringipam list` on {' and on '.join(hosts)} shows"
                " every address in use there, with the right holder. Stop any holder whose address is not listed under"
                " its id, or claim its address right after the removal if no other holder has it. Switch off any other"
                f" machine called {' or '.join(hosts)}. Then free the old ranges: `ringipam remove-peer {peers} --off`"
            )
        for peer in filter(self.members.gone, self.possession.ring.owners()):
            yield (
                f"{peer} is gone and still owns addresses. Check that its machine is off for good. If the machine is a"
                " member again, check instead that `ringipam list` there shows every address in use there. Then run"
                f" `ringipam remove-peer {peer} --off` again"
            )
        not_upgraded = (name_of(peer) for peer in self.members.not_upgraded if peer not in successors)
        if names := ", ".join(dict.fromkeys(not_upgraded)):
            yield (
                f"this host has not heard from {names} since its own upgrade: upgrade {names} too. Until then, no host"
                " can remove a peer, whether that host is upgraded or not"
            )
        if self.ranges.not_added:
            yield (
                f"{self.ranges.not_added} had no ring before the upgrade, so no addresses are issued there: once all"
                f" hosts are upgraded, run ringipam range add {self.ranges.not_added}"
            )
