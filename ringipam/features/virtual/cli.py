"""The commands about virtual addresses: `groups`, `move` and `drain`."""

__lazy_modules__ = ["ringipam"]

import time
from argparse import Namespace
from collections.abc import Collection
from typing import Any

from ringipam import Client
from ringipam.errors import RequestTimeoutError
from ringipam.model.processes import Needs, advice_for, needs_in
from ringipam.terminal import progress
from ringipam.terminal.arguments import (
    DAEMON,
    Commands,
    add_command,
    argument,
    client,
    flag,
    view,
    watching,
)
from ringipam.terminal.output import (
    print_change,
    print_table,
)

LEAVE_S, LOOK_S = 15.0, 0.2
"""How long `drain` waits until the addresses have left, and how often it looks."""


def add_commands(commands: Commands) -> None:
    about = "show where the groups of virtual addresses are, and why"
    add_command(commands, "groups", about, view("groups", _groups), *DAEMON)
    add_command(
        commands,
        "move",
        "move a group of virtual addresses to another host",
        _move,
        argument("group", "GROUP"),
        argument("host", "HOST", "by default, where the group belongs", nargs="?", default=""),
        *DAEMON,
    )
    about = "move all virtual addresses away from this host"
    add_command(commands, "drain", about, _drain, flag("--off", "let them come back"), *DAEMON)


def _groups(report: dict[str, Any]) -> None:
    if not report["groups"]:
        print("no groups: `ringipam apply` creates them")
        return
    rows = [
        (
            group["group"],
            " ".join(group["addresses"]),
            group["host"] or "nowhere",
            group["since"] or "",
            group["why"],
            " ".join(group["others"]) or "nobody",
            group["mode"],
            group.get("description", ""),
        )
        for group in report["groups"]
    ]
    print_table(
        ("GROUP", "ADDRESSES", "HOST", "SINCE", "WHY", "COULD TAKE OVER", "MODE", "DESCRIPTION"), rows, optional=1
    )
    needs = Needs.NOTHING
    for group in report["groups"]:
        for host, why in group["problems"].items():
            print(f"{host} cannot have {group['group']} now, or not all of it: {why}")
            needs |= needs_in(why)
    if needs:
        print(f"to let a check look for a process, {advice_for(needs)}")
    voters = [voter["host"] if voter["reachable"] else f"{voter['host']} (out of reach)" for voter in report["voters"]]
    print(f"voters: {', '.join(voters) or 'none'}")
    if voters and 2 * sum(voter["reachable"] for voter in report["voters"]) <= len(voters):
        down = "most voters are out of reach, so groups in mode majority are down"
        print(f"{down}: bring them back, or see `ringipam status`")
    if report["drained"]:
        print(f"drained: {', '.join(report['drained'])} (run `ringipam drain --off` there to end that)")


def _move(options: Namespace) -> None:
    def look() -> object:
        return [group.get("moved_to") for group in daemon.groups()["groups"] if group["group"] == options.group]

    daemon = client(options)
    has_changed = watching(options, look)
    daemon.move(options.group, options.host)
    where = f"moves to {options.host}" if options.host else "goes where it belongs"
    print_change(options, {}, f"{options.group} {where}", changed=has_changed())


def _drain(options: Namespace) -> None:
    daemon = client(options)
    here = daemon.status()["peer"]["name"]
    mine = {group["group"] for group in daemon.groups()["groups"] if group["host"] == here}
    has_changed = watching(options, lambda: here in daemon.groups()["drained"])
    report = daemon.drain(not options.off)
    progress.waits_for(f"other hosts to take over {', '.join(sorted(mine))}")
    if not options.off:
        _wait_until_moved(daemon, here, mine, report["nowhere"])
    leave = "no virtual address is left on this host"
    if report["nowhere"]:
        leave = f"down now, as no other host can take over: {', '.join(report['nowhere'])} (`ringipam drain --off`)"
    print_change(options, report, "virtual addresses may come back" if options.off else leave, changed=has_changed())


def _wait_until_moved(daemon: Client, here: str, mine: Collection[str], nowhere: Collection[str]) -> None:
    """If the daemon ends before another host has a group, the voters go on waiting for it."""
    for _ in range(round(LEAVE_S / LOOK_S)):
        moving = (group for group in daemon.groups()["groups"] if group["group"] not in nowhere)
        if all(group["host"] != here and (group["host"] or group["group"] not in mine) for group in moving):
            return
        time.sleep(LOOK_S)
    raise RequestTimeoutError("some virtual addresses have not moved yet: see `ringipam groups`, and repeat it")
