"""Tells an operator at once which silent members a command would wait for, and which of them may be dead."""

__lazy_modules__ = ["ringipam"]

from collections.abc import Collection, Sequence
from typing import NamedTuple

from ringipam import Client
from ringipam.errors import RequestError, RequestTimeoutError
from ringipam.model.counts import count_text
from ringipam.model.names import names_text
from ringipam.model.peers import GONE
from ringipam.model.times import DEAD_S, SILENT_S, age_text
from ringipam.terminal.output import warn

CUT_OFF = "this host may be the one that is cut off: check its network, and look from another host"


class Silent(NamedTuple):
    peer: str
    """`NAME.UID`."""
    silent_s: float
    is_back: bool
    """A running peer has the same name. Its machine may still have containers of this peer."""

    @property
    def name(self) -> str:
        return self.peer.rpartition(".")[0]


class Members(NamedTuple):
    silent: list[Silent]
    """All silent members, even those that fell silent just now. A host that is cut off loses them one by one."""
    total: int
    """All members, with this host."""

    def silent_for(self, seconds: float) -> list[Silent]:
        return [member for member in self.silent if member.silent_s >= seconds]

    @property
    def doubt(self) -> str:
        """Why this host may be cut off, or "". A peer whose host is back proves nothing about the network."""
        missing = sum(not member.is_back for member in self.silent)
        replaced = len(self.silent) - missing
        is_half_missing = missing > 0 and 2 * missing >= self.total - replaced
        silent = count_text(len(self.silent), f"of {self.total} members is", f"of {self.total} members are")
        return f"{silent} silent, so {CUT_OFF}" if is_half_missing else ""


def _members(daemon: Client) -> Members:
    status = daemon.status()
    if status["state"] in ("left", "fenced"):
        return Members([], 1)  # the command's own answer says more
    others = [peer for peer in daemon.peers()["peers"] if peer["state"] not in GONE]
    running = {status["peer"]["name"], *(peer["name"] for peer in others if peer["last_seen_s"] == 0)}
    silent = [
        Silent(f"{peer['name']}.{peer['uid']}", peer["last_seen_s"], peer["name"] in running)
        for peer in others
        if peer["last_seen_s"] is not None and peer["last_seen_s"] > 0
    ]
    return Members(silent, len(others) + 1)


def _removal(peers: Sequence[str]) -> str:
    return f"ringipam remove-peer {' '.join(peers)} --off"


def _caution(silent: Sequence[Silent]) -> str:
    back = [member.name for member in silent if member.is_back]
    return f"{names_text(back)} came back as a new peer: first do what `ringipam status` says" if back else ""


def refuse_if_silent(daemon: Client, targets: Collection[str] = ()) -> None:
    """Raise the error that a change of the ring would get after its time-out. `targets` need not answer."""
    members = _members(daemon)
    if not (needed := [member for member in members.silent_for(SILENT_S) if member.peer not in targets]):
        return
    names = names_text([member.name for member in needed])
    since = age_text(min(member.silent_s for member in needed))
    cautions = "".join(f"; {text}" for text in (members.doubt, _caution(needed)) if text)
    step = f"run `{_removal([*targets, *(member.peer for member in needed)])}`"
    if members.doubt:  # a command to copy would invite the removal of a healthy majority
        step = "name all silent hosts in one `remove-peer`"
    raise RequestTimeoutError(
        f"every member must agree, and {names} cannot be reached (for {since}){cautions}."
        f" If {'they are' if len(needed) > 1 else 'it is'} off for good, {step}. To wait instead, give --timeout"
    )


def warn_if_cut_off(daemon: Client) -> None:
    if doubt := _members(daemon).doubt:
        warn(f"warning: {doubt}")


def dead_peers(daemon: Client) -> tuple[list[str], str, list[str]]:
    """Return the peers that were not heard for long, the command that removes them, and notes.

    Raises RequestError if this host may be the one that is cut off.
    """
    members = _members(daemon)
    dead = members.silent_for(DEAD_S)
    notes = []
    if recent := [member for member in members.silent if member not in dead]:
        wait = age_text(DEAD_S - min(member.silent_s for member in recent))
        names = names_text([member.name for member in recent])
        notes.append(f"silent for less than {age_text(DEAD_S)}: {names}. Ask again in {wait}")
    if not dead:
        return [], "", notes or ["no member is silent"]
    if members.doubt:
        raise RequestError(members.doubt)
    peers = [member.peer for member in dead]
    check = "nothing was removed: make sure that these machines are off for good, then run"
    if caution := _caution(dead):
        notes.append(caution)
    return peers, _removal(peers), [*notes, check]
