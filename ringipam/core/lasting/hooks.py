"""What a feature adds to the lasting leases of one class, such as the leases of machines or groups."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field

from ringipam.core.part import Part
from ringipam.core.timers import Timer
from ringipam.model.address import Cidr
from ringipam.model.lease import Lease


@dataclass(slots=True, eq=False)
class Wait:
    """A caller of `when_done`, which waits until this host uses these addresses as their leases say."""

    addresses: frozenset[int]
    on_result: Callable[[str], None]
    timer: Timer = field(init=False)
    number: int = 0
    """The answer to the daemon that contains the addresses, if the feature numbers its answers; 0 before it is sent."""

    def end(self, waits: list[Wait], problem: str) -> None:
        if self in waits:  # the end of another wait can have ended this wait
            waits.remove(self)
            self.timer.stop()
            self.on_result(problem)


class LastingHooks(Part):
    """A feature overrides the methods that it needs, and puts its hooks into `LastingRules.users`."""

    def when_done(self, leases: Sequence[Lease], on_result: Callable[[str], None]) -> None:
        """Call `on_result` with "" once this host uses these addresses as their leases say, or with the reason why not.

        This host confirms the change to the owner only after that call.
        """
        on_result("")

    def must_stop(self, lease: Lease) -> list[str]:
        """The members that have to confirm that they use an address only as this change of its lease allows."""
        return []

    def labels(self, lease: Lease) -> dict[str, str]:
        """The label changes that a lease needs. An empty value deletes a label."""
        return {}

    def first_labels(self, lease: Lease) -> dict[str, str]:
        """The label changes that have to be confirmed first, before `labels`."""
        return {}

    def is_second_step(self, lease: Lease, labels: Mapping[str, str]) -> bool:
        """Whether a lease may get these labels only after all members have confirmed its `first_labels`."""
        return False

    def why_unserved(self, subnet: Cidr) -> str:
        """Why no host serves a pool by DHCP, and what to do."""
        return "this build of ringipam has no DHCP server"

    def note_changes(self, addresses: set[int]) -> None:
        """Called after each step in which lasting leases of any class changed."""
