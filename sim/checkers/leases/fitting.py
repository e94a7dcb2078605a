"""Every lease fits its request: id, subnet, span, labels, block, address. Excluded addresses are not allocated."""

from typing import override

from ringipam.api.leases import Allocate, AllocateBlock, ClaimAddress, Leased
from ringipam.model.lease import BLOCK, LASTING, Lease, network
from sim.checkers.base import Checker, answers
from sim.checkers.offered import sources
from sim.world.requests import Request


class AnswersFitTheQuestion(Checker):
    @override
    def answered(self, request: Request) -> None:
        for verb, leased in answers(request):
            lease = leased.lease
            if isinstance(verb, Allocate | AllocateBlock | ClaimAddress) and lease.id != verb.id:
                self.fail(f"{request.host} gave {verb.id} the lease of {lease.id}")
            match verb:
                case ClaimAddress() if lease.at != verb.address:
                    self.fail(f"{request.host} gave {lease.address} to {verb.id}, who claimed another address")
                case Allocate():
                    self._allocated(request.host, verb, leased)
                case AllocateBlock():
                    self._block(request.host, verb, lease)
                case _:
                    pass

    def _allocated(self, host: str, verb: Allocate, leased: Leased) -> None:
        lease = leased.lease
        address = leased.lease.at
        asked = self.world.hosts[host]
        # There may have been no IPv4 range when the address was requested.
        wanted = [*sources(verb, self.world.ranges, asked), *sources(verb, self.world.founded, asked)]
        source = next((candidate for candidate in wanted if network(candidate.subnet) == lease.subnet), None)
        if verb.pool and not leased.new and wanted[0].subnet.range.covers(lease.block.range):
            source = wanted[0]  # the pool has grown since
        subnet = verb.subnet or " or ".join(map(str, self.world.ranges))
        excluded = any(address in some for some in self.world.hosts[host].settings.excluded)
        # A repeated request also returns a claimed address.
        claimed = lease.class_ == "static" or lease.class_ in LASTING
        if source is None or address not in source.subnet.range:
            self.fail(f"{host} gave {lease.address} of {lease.subnet} to {verb.id}, who asked for {subnet}")
        usable = address in source.subnet.issuable or address in (source.span or ())
        if (excluded or not usable) and not claimed:
            self.fail(f"{host} gave {lease.address} to {verb.id}, which is kept out of {subnet}")
        outside = source.span is not None and address not in source.span
        if leased.new and (outside or address in source.avoid):
            self.fail(f"{host} gave {lease.address} to {verb.id}, who asked for another part of {subnet}")
        if verb.same and lease.labels != verb.labels:
            self.fail(f"{host} gave {verb.id} the lease of {lease.labels}, who asked for {verb.labels}")

    def _block(self, host: str, verb: AllocateBlock, lease: Lease) -> None:
        within = [verb.subnet] if verb.subnet else self.world.ranges
        block = lease.block.range
        whole = lease.class_ == BLOCK and lease.prefix_len == lease.subnet.prefixlen == verb.prefix_len
        if not whole or not any(cidr.range.covers(block) for cidr in within) or lease.at != block.start:
            self.fail(f"{host} gave {lease.subnet} to {verb.id}, who asked for a /{verb.prefix_len}")
