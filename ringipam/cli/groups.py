"""The commands about virtual addresses: `groups`, `move` and `drain`."""

from __future__ import annotations

import argparse
import time
from collections.abc import Mapping

from ringipam.cli.arguments import Commands, add_command, add_json, add_socket, client
from ringipam.cli.output import print_json, print_table
from ringipam.errors import RequestTimeoutError

LEAVE_S, LOOK_S = 15.0, 0.2
"""How long `drain` waits until the addresses have left, and how often it looks."""


def add_commands(commands: Commands[argparse.ArgumentParser]) -> None:
    shown = add_command(commands, "groups", "show where the groups of virtual addresses are, and why", _groups)
    move = add_command(commands, "move", "move a group of virtual addresses to another host", _move)
    move.add_argument("group", metavar="GROUP")
    move.add_argument("host", metavar="HOST", nargs="?", default="", help="by default, where the group belongs")
    drain = add_command(commands, "drain", "move all virtual addresses away from this host", _drain)
    drain.add_argument("--off", action="store_true", help="let them come back")
    for parser in (shown, move, drain):
        add_socket(parser)
        add_json(parser)


def _groups(options: argparse.Namespace) -> None:
    found = client(options).groups()
    if options.json:
        print_json(found)
        return
    if not found["groups"]:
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
        )
        for group in found["groups"]
    ]
    print_table(("GROUP", "ADDRESSES", "HOST", "SINCE", "WHY", "COULD TAKE OVER", "MODE"), rows)
    for group in found["groups"]:
        for host, why in group["problems"].items():
            print(f"{host} cannot have {group['group']} now, or not all of it: {why}")
    voters = [one["host"] if one["reachable"] else f"{one['host']} (out of reach)" for one in found["voters"]]
    print(f"voters: {', '.join(voters)}")
    if 2 * sum(one["reachable"] for one in found["voters"]) <= len(voters):
        down = "most voters are out of reach, so groups in mode majority are down"
        print(f"{down}: bring them back, or see `ringipam status`")
    if found["drained"]:
        print(f"drained: {', '.join(found['drained'])} (run `ringipam drain --off` there to end that)")


def _move(options: argparse.Namespace) -> None:
    client(options).move(options.group, options.host)
    where = f"moves to {options.host}" if options.host else "goes where it belongs"
    _done(options, f"{options.group} {where}", {})


def _drain(options: argparse.Namespace) -> None:
    daemon = client(options)
    here = daemon.status()["peer"]["name"]
    mine = {group["group"] for group in daemon.groups()["groups"] if group["host"] == here}
    found = daemon.drain(not options.off)
    for _ in range(0 if options.off else round(LEAVE_S / LOOK_S)):
        # If the daemon ends before another host has a group, the voters go on waiting for it.
        moving = (group for group in daemon.groups()["groups"] if group["group"] not in found["nowhere"])
        if all(group["host"] != here and (group["host"] or group["group"] not in mine) for group in moving):
            break
        time.sleep(LOOK_S)
    else:
        if not options.off:
            raise RequestTimeoutError("some virtual addresses have not moved yet: see `ringipam groups`, and repeat it")
    leave = "no virtual address is left on this host"
    if found["nowhere"]:
        leave = f"down now, as no other host can take over: {', '.join(found['nowhere'])} (`ringipam drain --off`)"
    _done(options, "virtual addresses may come back" if options.off else leave, found)


def _done(options: argparse.Namespace, text: str, found: Mapping[str, object]) -> None:
    if options.json:
        print_json(found)
    else:
        print(text)
