"""Network faults: cuts, congestion, loss, reordering, damage."""

from sim.assembly import World
from sim.faults.fault import A, Fault, Kind, cut_for
from sim.world.network import CALM_DELAY_MS


def _split(world: World, fault: Fault) -> bool:
    for name in fault.hosts:
        for other in list(world.hosts):
            if other not in fault.hosts:
                cut_for(world, name, other, fault.for_ms)
    return True


def isolate(world: World, fault: Fault) -> bool:
    for other in list(world.hosts):
        if other != fault.hosts[0]:
            cut_for(world, fault.hosts[0], other, fault.for_ms)
    return True


def _one_way(world: World, fault: Fault) -> bool:
    for other in list(world.hosts):
        if other != fault.hosts[0]:
            cut_for(world, fault.hosts[0], other, fault.for_ms, both=False)
    return True


def _pair(world: World, fault: Fault) -> bool:
    cut_for(world, fault.hosts[0], fault.hosts[1], fault.for_ms)
    return True


def _bridge(world: World, fault: Fault) -> bool:
    """Split the hosts into two halves that are connected only through one host."""
    between = fault.hosts[0]
    rest = [host for host in world.hosts if host != fault.hosts[0]]
    half = len(rest) // 2
    for name in rest[:half]:
        for other in rest[half:]:
            cut_for(world, name, other, fault.for_ms)
    return half > 0 and between in world.hosts


def _flap(world: World, fault: Fault) -> bool:
    for number in range(4):
        world.loop.after(number * fault.for_ms // 2, cut_for, world, fault.hosts[0], fault.hosts[1], fault.for_ms // 4)
    return True


def _clog(world: World, fault: Fault) -> bool:
    """Hold back everything that one host sends, then deliver it at once."""
    for other in world.hosts:
        world.network.clog(fault.hosts[0], other, world.loop.now + min(fault.for_ms, 4_000))
    return True


def _swizzle_clog(world: World, fault: Fault) -> bool:
    """Clog hosts one by one and release them in another order (FoundationDB's RandomClogging)."""
    step = max(1, min(fault.for_ms, 4_000) // (2 * len(fault.hosts)))
    released = fault.hosts[fault.strength % len(fault.hosts) :] + fault.hosts[: fault.strength % len(fault.hosts)]
    for order, host in enumerate(fault.hosts):
        until = world.loop.now + (len(fault.hosts) + released.index(host) + 1) * step
        world.loop.after(order * step, _clog_until, world, host, until)
    return True


def _clog_until(world: World, host: str, until: int) -> None:
    for other in world.hosts:
        if other != host and not world.healing:
            world.network.clog(host, other, until)
            world.network.clog(other, host, until)


def _reset(world: World, fault: Fault) -> bool:
    return world.network.reset(fault.hosts[0], fault.hosts[1]) > 0


def _slow_link(world: World, fault: Fault) -> bool:
    world.network.slow(fault.hosts[0], fault.hosts[1], 40 + fault.strength * 40)
    world.loop.after(fault.for_ms, world.network.slow, fault.hosts[0], fault.hosts[1], 0)
    return True


WEATHER = {
    "loss": ("loss", 10),
    "delay-tail": ("tail", 3),
    "disorder": ("disorder", 10),
    "copies": ("copies", 10),
    "stale-copies": ("stale", 3),
    "corrupt": ("corrupt", 1),
    "refused-dials": ("refused_dials", 30),
}
"""The attribute of `Weather` for each fault, and its value per degree of strength."""


def _weather(world: World, fault: Fault) -> bool:
    attribute, degree = WEATHER[fault.kind]
    return _set_weather(world, fault, attribute, (1 + fault.strength) * degree, 0)


def _queue_overflow(world: World, fault: Fault) -> bool:
    return _set_weather(world, fault, "queue", 1 + fault.strength // 4, 0)


def _half_open(world: World, fault: Fault) -> bool:
    return _set_weather(world, fault, "half_open", True, False)


def _slow_network(world: World, fault: Fault) -> bool:
    """Slow down all messages, so that other faults can strike in between."""
    return _set_weather(world, fault, "delay_ms", (10, 10 + fault.strength * 20), CALM_DELAY_MS)


def _set_weather(world: World, fault: Fault, attribute: str, bad: object, good: object) -> bool:
    setattr(world.network.weather, attribute, bad)
    world.loop.after(fault.for_ms, setattr, world.network.weather, attribute, good)
    return True


KINDS: dict[str, Kind] = {
    "split": Kind(A, _split, "some hosts are cut off from the rest", None),
    "isolate": Kind(A, isolate, "one host is cut off from all others"),
    "one-way": Kind(A, _one_way, "one host hears the others, but they do not hear it"),
    "pair": Kind(A, _pair, "two hosts lose sight of each other, the rest see both", 2),
    "bridge": Kind(A, _bridge, "two halves are connected only through one host", 0),
    "flap": Kind(A, _flap, "a link goes down and up several times", 2),
    "clog": Kind(A, _clog, "messages of one host are held back and arrive all at once"),
    "swizzle-clog": Kind(A, _swizzle_clog, "hosts are clogged one by one and unclogged in another order", None),
    "loss": Kind(A, _weather, "messages are lost", 0),
    "delay-tail": Kind(A, _weather, "a few messages take seconds, and later ones wait for them", 0),
    "disorder": Kind(A, _weather, "messages overtake each other", 0),
    "copies": Kind(A, _weather, "messages come twice", 0),
    "stale-copies": Kind(A, _weather, "old messages come again, many seconds later, over new links too", 0),
    "corrupt": Kind(A, _weather, "frames are damaged or cut short; the link is closed", 0),
    "queue-overflow": Kind(A, _queue_overflow, "links hold few messages and lose the rest", 0),
    "reset": Kind(A, _reset, "connections between two hosts are torn", 2),
    "refused-dials": Kind(A, _weather, "connections cannot be made", 0),
    "half-open": Kind(A, _half_open, "dead connections are noticed only after 10 to 20 s", 0),
    "slow-link": Kind(A, _slow_link, "one direction of a link is slow", 2),
    "slow-network": Kind(A, _slow_network, "every message takes long", 0),
}
