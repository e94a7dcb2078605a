"""Recognises a command that looks for a process, which fails under the service of ringipam, and says what helps."""

import os
import re
import shlex
from enum import Flag, auto

SCRIPT_SIZE_MAX = 64 << 10
WORD = r"""(?:^|[\s/;|&(`'"])(?:{})(?=[\s;|&)`'"]|$)"""
SEEING = re.compile(WORD.format("pidof|pgrep|pkill|killall|ps") + r"|/proc/(\$|`|[0-9])", re.MULTILINE)
SIGNALLING = re.compile(WORD.format(r"(?:pkill|killall|kill)(?: +-[\w-]+)* +(?:-0|-s *0|--signal[ =]0)"), re.MULTILINE)
SHELLS = re.compile(r"(.*/)?(ba|da)?sh")


class Needs(Flag):
    NOTHING = 0
    SEE = auto()
    """It lists the processes of other users, as `pidof haproxy` does."""
    SIGNAL = auto()
    """It sends them the signal 0, as `killall -0 haproxy` does."""


DROP_IN = {
    Needs.SEE: ("ProtectProc=default",),
    Needs.SIGNAL: ("CapabilityBoundingSet=CAP_KILL", "AmbientCapabilities=CAP_KILL"),
}


def needs_of(command: str) -> Needs | None:
    """Return what a command line and its script need. None means that it runs a script that cannot be read here."""
    program, *rest = shlex.split(command) or [""]
    path = rest[0] if rest and SHELLS.fullmatch(program) and not rest[0].startswith("-") else program
    script = _script(path)
    text = re.sub(r"(docker|podman|nerdctl|crictl|compose) +ps\b", "", f"{command}\n{script or ''}")
    needs = Needs.NOTHING
    for pattern, need in ((SEEING, Needs.SEE), (SIGNALLING, Needs.SIGNAL)):
        if pattern.search(text):
            needs |= need
    is_script = path != program or path.endswith(".sh") or path.startswith(("/etc/", "/usr/local/", "/opt/"))
    return None if not needs and script is None and is_script else needs


def _script(path: str) -> str | None:
    """Return a script without its comments, "" for a compiled program, or None."""
    if not os.path.isfile(path):
        return None
    try:
        with open(path, "rb") as file:
            data = file.read(SCRIPT_SIZE_MAX)
    except OSError:
        return None
    return "" if b"\0" in data else re.sub(r"(^|\s)#.*", "", data.decode(errors="replace"))


def lacking(needs: Needs) -> Needs:
    """Return which of these rights this process lacks. Process 1 stands for those of other users."""
    lacks = Needs.NOTHING if os.access("/proc/1/stat", os.R_OK) else Needs.SEE
    if Needs.SIGNAL in needs:
        try:
            os.kill(1, 0)
        except PermissionError:
            lacks |= Needs.SIGNAL
    return needs & lacks


def cause_of(needs: Needs) -> str:
    """Return a few words, as the reason why a host cannot have a group is cut when other hosts are told."""
    verbs = " or ".join(need.name.lower() for need in needs if need.name)
    return f"ringipam cannot {verbs} the processes of other users"


def needs_in(reason: str) -> Needs:
    """Return the rights whose lack a reason names."""
    possible = (Needs.SEE, Needs.SIGNAL, Needs.SEE | Needs.SIGNAL)
    return next((needs for needs in possible if cause_of(needs) in reason), Needs.NOTHING)


def advice_for(needs: Needs) -> str:
    lines = ["[Service]", *(line for need in needs for line in DROP_IN[need])]
    return (
        f"run `systemctl edit ringipam` on each host, add the lines {', '.join(f'`{line}`' for line in lines)}, and"
        " restart ringipam. A check such as `systemctl is-active haproxy` needs none of this"
    )
