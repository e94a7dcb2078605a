"""Bounds for the explorations of the tests."""

from dataclasses import replace

from sim.explore.worlds import BY_NAME, World

STATES_MAX = 300_000


def bounded(name: str, **limits: object) -> World:
    """A world with fewer possible events."""
    world = BY_NAME[name]
    waits = limits.pop("waits", None)
    world = replace(world, **limits)  # type: ignore[arg-type]
    if waits is not None:
        world = replace(world, parts=tuple(replace(part, waits=waits) for part in world.parts))  # type: ignore[arg-type]
    return world
