"""Lets simulated hosts lose their data."""

from collections.abc import Callable
from dataclasses import replace

from ringipam.model.forming import parse_init
from sim.assembly import World
from support.late_replicas import lose


def backup_returns_after_a_lost_disk(world: World) -> Callable[[], None]:
    """Take a backup of h2 now. The result puts it back, whichever peer h2 is by then."""
    host = world.hosts["h2"]
    settings, backup = host.settings, host.disk.read()

    def put_back() -> None:
        world.crash("h2")
        world.lost_peers.add(host.settings.peer)
        host.settings = replace(settings, boot_id=host.settings.boot_id)
        lose(world, "old", backup)

    return put_back


def reboot_without_data(world: World, *, clock_ms: int = 0) -> None:
    """h2 gets no leases back, as its containers have ended."""
    host = world.hosts["h2"]
    world.crash("h2")
    world.lose_disk(host, parse_init("observer", host.settings.dial))
    host.settings = replace(host.settings, boot_id="next")
    host.clock.set(world.loop.now, step_ms=clock_ms)
    world.restart("h2")
    world.run_for(20_000)
