"""What the world takes from above: listeners, such as checkers, and the orders of operators."""

from ringipam.core.durable import Change
from ringipam.core.events import Effect, Event
from sim.world.host import Host
from sim.world.requests import Request

HOOKS = (
    "stepped",
    "acted",
    "changed",
    "committed",
    "restarted",
    "crashed",
    "rebooted",
    "wiped",
    "asked",
    "answered",
    "healed",
    "settled",
    "finished",
)
"""The methods of a listener that the world calls."""


class WorldListener:
    """The world calls the methods that a subclass overrides."""

    def overrides(self, hook: str) -> bool:
        return getattr(type(self), hook) is not getattr(WorldListener, hook)

    def stepped(self, host: Host, event: Event | None, effects: list[Effect]) -> None:
        """After every step of a peer; `event` is None for its start."""

    def acted(self, host: Host, event: Event | None, effects: list[Effect]) -> None:
        """After a step that has effects, or in which a user asked or cancelled."""

    def changed(self, host: Host, event: Event | None, effects: list[Effect], changes: tuple[Change, ...]) -> None:
        """After a step with `changes` for the disk."""

    def committed(self, host: Host, changes: tuple[Change, ...]) -> None: ...

    def restarted(self, host: Host) -> None:
        """A new process has its peer, which has done nothing yet."""

    def crashed(self, host: Host) -> None: ...

    def rebooted(self, host: Host) -> None:
        """The machine of a host that has just crashed has lost power."""

    def wiped(self, host: Host) -> None:
        """The disk of a host that is down was emptied or put back to an earlier state."""

    def asked(self, request: Request) -> None: ...

    def answered(self, request: Request) -> None: ...

    def healed(self) -> None:
        """All faults have ended."""

    def settled(self) -> None:
        """All rings are equal, all orders are carried out, and every host has noticed its mistakes."""

    def finished(self) -> None: ...


class NoOrders:
    """What the world asks of its operators. These order nothing; the real ones are in sim/orders.py."""

    def __init__(self) -> None:
        self.dead: dict[str, None] = {}
        """Peers to be removed."""

    @property
    def content(self) -> bool:
        """Whether all orders are carried out, as every member sees it."""
        return True

    def missing(self) -> str:
        """The orders that are not carried out, in words."""
        return ""

    def renewed(self, host: Host, former: str) -> None:
        """A host has a new identity."""

    def begin(self) -> None:
        """Faults have ended."""
