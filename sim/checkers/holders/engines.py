"""Nobody gets an address of a block in which a container engine issues addresses by itself (safety.md S42)."""

from typing import override

from ringipam.model.lease import Lease
from sim.checkers.base import Checker, answers
from sim.world.cluster import BareWorld
from sim.world.requests import Request


class EnginesKeepTheirBlocks(Checker):
    """Only the host of the block is checked. For other hosts, the block is a lease like any other."""

    def __init__(self, world: BareWorld) -> None:
        super().__init__(world)
        self._blocks: list[Lease] = []

    @override
    def answered(self, request: Request) -> None:
        host = self.world.hosts[request.host]
        if host.core is not None:  # the release before issues these addresses
            return
        for new in (leased.lease for _, leased in answers(request) if leased.new):
            if new.returned_by:
                self._blocks.append(new)
                continue
            for block in self._blocks:
                if new.at in block.span and block.lease < new.lease and block.lease in host.disk.durable.leases:
                    self.fail(f"{host.name} gave {new.address} to {new.id}, and the engine of {block.id} issues it")
