"""Says which foreign prefixes end when hosts leave the ring (docs/foreign-prefixes.md)."""

__lazy_modules__ = ["ringipam"]

from collections.abc import Collection, Iterator

from ringipam import Client
from ringipam.model.peers import GONE

NAMED_MAX = 10
OUTLASTING = "excluded", "covered"


def notices(daemon: Client, removed: Collection[str] | None = None) -> Iterator[str]:
    """Yield a warning if only the `removed` peers report a prefix. Without `removed`, this host is about to leave."""
    if prefixes := "; ".join(_ending(daemon, removed)):
        yield (
            f"these foreign prefixes end with their host's membership, and are then issued and routed: {prefixes}. If"
            " devices stay there, give --exclude to a host that stays"
        )


def _ending(daemon: Client, removed: Collection[str] | None) -> list[str]:
    """A whole range is left out, as it is foreign only for the host that reaches it."""
    status = daemon.status()
    if status["state"] == "left" or not status.get("foreign"):
        return []
    hosts = {status["peer"]["name"]} if removed is None else _hosts_that_end(daemon, removed)
    ranges = {shown["range"] for shown in status["ranges"]}
    ending = [
        f"{shown['prefix']} is {shown['why']}"
        for shown in status["foreign"]
        if shown["reason"] not in OUTLASTING and shown["prefix"] not in ranges and hosts.issuperset(shown["hosts"])
    ]
    if len(ending) > NAMED_MAX:
        return [*ending[:NAMED_MAX], f"`ringipam status` has {len(ending) - NAMED_MAX} more"]
    return ending


def _hosts_that_end(daemon: Client, removed: Collection[str]) -> set[str]:
    """A host that has come back as a new peer goes on reporting its prefixes."""
    members = [peer for peer in daemon.peers()["peers"] if peer["state"] not in GONE]
    staying = {peer["name"] for peer in members if f"{peer['name']}.{peer['uid']}" not in removed}
    return {peer["name"] for peer in members} - staying
