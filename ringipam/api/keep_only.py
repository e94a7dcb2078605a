"""Decides which members `keep_only` removes: those whose machines are gone.

    listed ── the machine is deleted ──▶ running ── it falls silent ──▶ waiting ── unheard for a minute ──▶ due

Only the caller knows that a machine is off. These guards catch a list that is wrong, and a host that is cut off. The
removal itself is an ordinary one, which every remaining member must agree to (safety.md S24).
"""

__lazy_modules__ = ["ringipam.results"]

from collections import defaultdict
from collections.abc import Collection, Iterable
from typing import Annotated

from ringipam.api.request import Report, about
from ringipam.errors import RequestError
from ringipam.model.names import may_mean, names_text
from ringipam.model.peers import GONE
from ringipam.model.text import typed
from ringipam.model.times import SILENT_S
from ringipam.results import PeerDict


class KeepOnlyReport(Report):
    """What became of the members that are not listed. Each is named as `NAME.UID`."""

    removed: list[str]
    would_remove: Annotated[list[str], about("Without `off`: those that a call with `off` would remove.")]
    waiting: Annotated[list[str], about("They are silent, but are not removed yet.")]
    running: Annotated[list[str], about("They answer, so their machines are not off.")]
    reason: Annotated[str, about("Why `waiting` are not removed; empty if none wait.")]


class Machines:
    """The names of the machines that exist. A name may have another case or domain than that of its host."""

    def __init__(self, names: Iterable[str]) -> None:
        self._by_first_label: dict[str, list[str]] = defaultdict(list)
        for name in map(typed, names):
            self._by_first_label[_first_label(name)].append(name)

    def __contains__(self, host: str) -> bool:
        return any(may_mean(name, host) for name in self._by_first_label[_first_label(host)])


def _first_label(name: str) -> str:
    return name.lower().partition(".")[0]


def id_of(peer: PeerDict) -> str:
    return f"{peer['name']}.{peer['uid']}"


def _is_silent(peer: PeerDict) -> bool:
    return peer["state"] in ("suspect", "dead") or bool(peer["last_seen_s"])


def judge(own_name: str, machines: Machines, older: Collection[str], peers: Iterable[PeerDict]) -> KeepOnlyReport:
    """Return the members that are due as `would_remove`. Raises RequestError.

    `older` are the peers that were known before the machines were listed. Any other peer may be too new for the list.
    """
    if own_name not in machines:
        raise RequestError(
            f"nothing was removed, as the list lacks this host, {own_name}: list all machines of the cluster, by the"
            " names that `ringipam peers` shows"
        )
    others = [peer for peer in peers if peer["state"] not in GONE]
    unlisted = [peer for peer in others if id_of(peer) in older and peer["name"] not in machines]
    running = [id_of(peer) for peer in unlisted if not _is_silent(peer)]
    targets = [id_of(peer) for peer in unlisted if _is_silent(peer)]
    reason = _why_not_yet(targets, others) if targets else ""
    if reason:
        return KeepOnlyReport(removed=[], would_remove=[], waiting=targets, running=running, reason=reason)
    return KeepOnlyReport(removed=[], would_remove=targets, waiting=[], running=running, reason="")


def _why_not_yet(targets: Collection[str], others: list[PeerDict]) -> str:
    silent = list(filter(_is_silent, others))
    total = len(others) + 1
    if 2 * len(silent) >= total:
        return (
            f"{len(silent)} of {total} members are silent, so this host may be the one that is cut off: look from"
            " another host, and use `remove_peers` for those that are off"
        )
    if needed := [id_of(peer) for peer in silent if id_of(peer) not in targets]:
        return (
            f"every remaining member must agree, and {names_text(needed)} cannot be reached: start it, or delete its"
            " machine. If a new peer has its name, use `remove_peers`"
        )
    if recent := [id_of(peer) for peer in silent if peer["unheard_s"] < SILENT_S]:
        return f"{names_text(recent)} may have been heard in the last {SILENT_S} s"
    return ""
