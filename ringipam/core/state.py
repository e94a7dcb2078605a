"""The state that all parts of the protocol share.

`possession` alone decides which addresses this peer may issue, and `table` decides which of them are free. Beside the
table, `holders` says who has an address, and `gateways` keeps track of gateways. `history` says whether this host's
data is current, and `former` knows the host's former peers.
"""

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING

from ringipam.core.conflicts.displaced import DisplacedLeases
from ringipam.core.documents.shared import SharedDocuments
from ringipam.core.durable import Stored
from ringipam.core.effects import Effects
from ringipam.core.holders.book import LeaseBook
from ringipam.core.holders.holders import Holders
from ringipam.core.holders.table import AddressTable
from ringipam.core.identity.former import FormerPeers
from ringipam.core.identity.history import History
from ringipam.core.lasting.register import Register
from ringipam.core.members.members import Members
from ringipam.core.ownership.possession import Possession
from ringipam.core.ownership.ranges import Ranges
from ringipam.core.passing import Passing
from ringipam.core.plan.current import CurrentPlan
from ringipam.core.recovery.replicas import Replicas
from ringipam.core.rng import Rng
from ringipam.core.rounds.adding import RangesBeingAdded
from ringipam.core.settings import Settings
from ringipam.core.timers import Timers
from ringipam.core.unleased.addresses import UnleasedAddresses
from ringipam.core.unleased.gateways import Gateways
from ringipam.model.address import Range
from ringipam.model.lease import BLOCK, Lease

if TYPE_CHECKING:
    from ringipam.core.part import Part


class AddressNames:
    """The names that a feature gives to addresses, for the parts that show names. Features meet here."""

    def __init__(self) -> None:
        self.at: Callable[[int], str] | None = None
        """Returns the name of an address, or "". None while no address has a name."""
        self.spans: Mapping[str, Range] = {}
        """The addresses of each set of names."""
        self.on_change: list[Callable[[], None]] = []

    def set(self, at: Callable[[int], str], spans: Mapping[str, Range]) -> None:
        """Call this whenever the names of addresses may have changed."""
        self.at = at if spans else None
        self.spans = spans
        for note in self.on_change:
            note()

    def of(self, lease: Lease) -> str:
        """Return the name of a lease's address, or "". A block has none."""
        return self.at(lease.at) if self.at is not None and lease.class_ != BLOCK else ""


class State:
    """The stored state of a peer, in memory. It is ahead of the disk by the changes in `effects`.

    A new state can be read. It follows changes only once its peer has assigned the callbacks (wiring.py).
    """

    def __init__(self, settings: Settings, stored: Stored, rng: Rng, now: int) -> None:
        self.settings = settings
        self.me = settings.peer
        self.rng = rng
        self.effects = Effects(now)
        self.timers = Timers(settings, self.effects)
        self.parts: list[Part] = []
        """The parts that have hooks, in the order of their construction."""
        self.has_all_parts = False
        self.cancellers: list[Callable[[int], None]] = []
        """Each function is called with a request whose caller has gone (core/waiting.py)."""
        self.leases = LeaseBook(stored.leases.values())
        self.history = History(stored, rng.fork().token(12).lower(), self.leases, self.effects)
        self.displaced = DisplacedLeases(stored, self.effects)
        self.members = Members(settings, stored, self.history, self.effects, rng.fork().shuffled)
        self.shared = SharedDocuments(self.me, stored, self.members, self.members.rumours, self.effects)
        self.former = FormerPeers(settings, stored, self.history, self.members, self.shared, self.effects)
        self.planned = CurrentPlan(settings, stored, self.shared, self.effects)
        self.pools = self.planned.pools
        self.address_names = AddressNames()
        self.ranges = Ranges(
            settings, stored, self.pools, self.effects, RangesBeingAdded(self.shared, self.members).covers
        )
        self.replicas = Replicas(stored, self.effects, self.members.gone)
        self.register = Register(stored, self.effects)
        self.possession = Possession(self, stored)
        self.unleased = UnleasedAddresses(self)
        self.holders = Holders(self)
        self.gateways = Gateways(self)
        self.table = AddressTable(self, stored)
        self.passing = Passing(self.history, self.planned, self.holders)

    def add_part(self, part: Part) -> None:
        if self.has_all_parts:
            raise RuntimeError(f"nothing would call the hooks of {type(part).__name__}: construct it with its peer")
        self.parts.append(part)

    def knows_documents(self) -> bool:
        """Whether this host has compared its documents since its start, or has nobody to compare with."""
        return self.shared.compared or (self.possession.complete() and not self.members.others())
