"""Tells whether a peer's data wakes up after a restart of the daemon, after a reboot, or on another machine.

A restored snapshot begins with a reboot, and a clone has other network cards. The data stores the boot and the cards
with which it was last confirmed. So a restart during the wait for the members does not shorten that wait.
"""

from ringipam.core import keys
from ringipam.core.durable import Stored
from ringipam.core.effects import Effects


class Machine:
    def __init__(self, stored: Stored, effects: Effects) -> None:
        self._effects = effects
        self._stored = tuple(keys.MACHINE.read(stored.meta))
        self._confirmed = self._stored or tuple(keys.BOOT_ID.read(stored.meta).split())  # data of 0.6 have only that
        self._current: tuple[str, ...] = ()
        self.has_rebooted = False
        self.has_moved = False
        """After a reboot, none of the former network cards is left."""

    def start(self, boot_id: str, hardware: tuple[str, ...]) -> None:
        """Compare this machine with the stored one. What is unknown counts as unchanged."""
        if not boot_id:
            return
        last_boot, *cards = self._confirmed or (boot_id,)
        self._current = (boot_id, *(hardware or cards))
        self.has_rebooted = boot_id != last_boot
        self.has_moved = self.has_rebooted and bool(cards and hardware) and set(cards).isdisjoint(hardware)
        self._store(self._confirmed if self.has_rebooted else self._current)

    def confirm(self) -> None:
        """The data belongs to this machine and this boot from now on."""
        self.has_rebooted = False
        self.has_moved = False
        self._store(self._current or self._stored)

    def _store(self, machine: tuple[str, ...]) -> None:
        if machine != self._stored:
            self._stored = machine
            self._effects.put(keys.MACHINE, machine)
