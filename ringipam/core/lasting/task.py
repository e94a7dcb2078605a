"""A change of a lasting lease that waits for other hosts (confirmations.py)."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

from ringipam.core.wire.leases import Registration
from ringipam.errors import NotReadyError, RingIpamError
from ringipam.model.lease import ENDING, GROUP, MAC_LABEL, USED_BY, Lease
from ringipam.model.public import NO_LABELS

OnResult = Callable[[RingIpamError | None], None]
IsWanted = Callable[[], bool]


def always() -> bool:
    return True


def caller_has_gone() -> NotReadyError:
    return NotReadyError("its caller has gone")


@dataclass(slots=True, eq=False)
class Task:
    """A lease to be confirmed or released. The holder gets the answer once other members have stored the change."""

    lease: Lease
    release: bool
    due_ms: int
    on_result: OnResult
    known: int
    """The number of the latest change at the request. A release must not end a lease that was confirmed since."""
    is_wanted: IsWanted
    """Once the caller of a release has gone, the holder may ask for the lease again. So the task ends then (S29)."""
    labels: Mapping[str, str] = field(default_factory=lambda: NO_LABELS)
    """Labels that the lease gets. An empty value deletes a label."""
    question: tuple[object, ...] = ()
    """If another host has forwarded the task: that host, and what it has asked."""
    number: int = 0
    """The number of the question to other hosts. A repeated question has the same number."""
    ask_ms: int = 0
    refusal: str = ""
    """Why the owner has refused the last attempt."""
    change: Registration | None = None
    """What other members have to store, once this host has decided."""
    has_joined: bool = False
    """Whether this task `keeps_lease`, and shares a `change` that an earlier task has made."""
    confirmed: set[str] = field(default_factory=set)
    refused: dict[str, str] = field(default_factory=dict)
    """Host → why it did not confirm."""
    fenced: set[str] = field(default_factory=set)
    """The hosts in `refused` whose only objection is that they are fenced. They count as out of reach."""

    @property
    def withdraws(self) -> bool:
        """Whether an interface loses the address. Then all DHCP servers must have stopped offering it (S30)."""
        return self.labels.get(MAC_LABEL) == ""

    @property
    def detaches(self) -> bool:
        """Whether a machine stops using the address of a user."""
        return any(key.startswith(USED_BY) and not mark for key, mark in self.labels.items())

    @property
    def keeps_lease(self) -> bool:
        """Whether no earlier release may end the lease afterwards. A group follows its lease by itself."""
        return self.labels.get(ENDING) == "" and not self.withdraws and self.lease.class_ != GROUP

    @property
    def wanted(self) -> Mapping[str, str]:
        """The labels that the others have to store. A lease is marked before it ends."""
        return {ENDING: "1"} if self.release else self.labels

    @property
    def title(self) -> str:
        if self.release or self.withdraws:
            return f"the release of {self.lease.address} by {self.lease.id} is not confirmed"
        if self.detaches:
            return f"the detachment of {self.lease.address} from a machine is not confirmed"
        return f"{self.lease.address} for {self.lease.id} is not confirmed, so it must not be used yet"

    def ends(self, change: Registration) -> bool:
        """Whether this is the release of a lease that is still held."""
        return self.release and change.held and change.lease.lease == self.lease.lease

    def changed_meanwhile(self) -> NotReadyError:
        return NotReadyError(f"{self.lease.id} was changed by another request: repeat yours")

    def released_meanwhile(self) -> NotReadyError:
        return NotReadyError(f"{self.lease.address} of {self.lease.id} was released meanwhile: repeat the request")
