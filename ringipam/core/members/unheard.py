"""The clock of silence for removals that no operator watches. It needs no timer, so it also runs on a calm host."""

from ringipam.core.part import Part


def unheard_ms(part: Part, peer: str) -> int:
    """Return for how long no member has heard `peer`, as far as this host can tell; 0 if it can be reached.

    A member that was out of reach may have heard the peer meanwhile, so its return begins the wait anew. So does a
    pause of this host, in which it may have missed such news.
    """
    members = part.members
    if members.reachable(peer) or peer not in members:
        return 0
    return part.effects.now - max(members.since_ms[peer], members.returned_ms, part.timers.resumed_ms)
