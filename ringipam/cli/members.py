"""The commands that change the ring: connect, forget, prime, leave, remove-peer, rejoin and range."""

from __future__ import annotations

import argparse
import sys
from typing import Any

from ringipam.address import parse_range
from ringipam.cli.arguments import (
    Commands,
    Parser,
    add_command,
    add_json,
    add_socket,
    add_timeout,
    add_yes,
    checked,
    client,
    confirm,
    require_yes,
)
from ringipam.cli.output import count_text, print_json, print_table, size_text
from ringipam.lease import age_text


def add_commands(commands: Commands[argparse.ArgumentParser]) -> None:
    connect = add_command(commands, "connect", "connect to another host, and again whenever it is lost", _connect)
    connect.add_argument("peer", metavar="PEER", help="HOST or HOST:PORT")
    forget = add_command(commands, "forget", "stop connecting to another host, which stays a member", _forget)
    forget.add_argument("peer", metavar="PEER", help="its name or its HOST:PORT")
    prime = add_command(commands, "prime", "form the ring now if there is none, and wait for it", _prime)
    leave = add_command(commands, "leave", "give this host's ranges to the others and leave the ring", _leave)

    about = "remove hosts that are switched off for good, and take over their addresses; every other host must agree"
    remove = add_command(commands, "remove-peer", about, _remove)
    remove.add_argument("peers", metavar="NAME", nargs="+", help="a name, or NAME.UID if the name is not unique")
    remove.add_argument("--off", action="store_true", help="their machines are switched off or destroyed for good")
    remove.add_argument("--force", action="store_true", help="continue without hosts that do not answer")
    remove.add_argument("--dry-run", action="store_true", help="only show which hosts must answer, and what is taken")

    about = "make this host a new peer, if it is fenced or belongs to another ring"
    rejoin = add_command(commands, "rejoin", about, _rejoin)
    rejoin.add_argument("--dry-run", action="store_true", help="only show what would become of the leases")

    about = "list the cluster's address ranges, or add one"
    ranges = commands.add_parser("range", help=about, description=about)
    actions = ranges.add_subparsers(metavar="add|list", required=True, parser_class=Parser, prog="ringipam range")
    add = add_command(actions, "add", "add a range to the cluster, for good; every host must agree", _add_range)
    add.add_argument("range", metavar="CIDR", type=checked(parse_range))
    show = add_command(actions, "list", "list the ranges, and how many addresses are free", _list_ranges)

    for parser in (leave, rejoin):
        about = "release all leases, as their containers are gone"
        parser.add_argument("--drop-leases", action="store_true", help=about)
    for parser in (leave, remove, rejoin, add):
        add_yes(parser)
    for parser in (prime, leave, remove, rejoin, add):
        add_timeout(parser)
    for parser in (connect, forget, prime, leave, remove, rejoin, add, show):
        add_socket(parser)
    for parser in (leave, remove, rejoin, add, show):
        add_json(parser)


def _connect(options: argparse.Namespace) -> None:
    client(options).connect(options.peer)


def _forget(options: argparse.Namespace) -> None:
    client(options).forget(options.peer)


def _prime(options: argparse.Namespace) -> None:
    client(options).prime(options.timeout)


def _leave(options: argparse.Namespace) -> None:
    dropped = ", and drop all leases" if options.drop_leases else ""
    confirm(options, f"leave the ring for good{dropped}")
    heirs: Any = client(options).leave(options.drop_leases, options.timeout)
    if options.json:
        print_json(heirs)
        return
    if heirs["heirs"]:
        print_table(("HEIR", "ADDRESSES"), [(heir, size_text(size)) for heir, size in heirs["heirs"].items()])
    print("this host has left the ring: its daemon can be stopped")


def _remove(options: argparse.Namespace) -> None:
    daemon = client(options)
    off = options.off or (sys.stdin.isatty() and not options.yes)  # the question below asks for it
    if not (off or options.dry_run):
        daemon.remove_peers(*options.peers)  # raises the error that explains --off
    if not options.dry_run:
        require_yes(options, f"remove {', '.join(options.peers)}")
    plan: Any = daemon.remove_peers(*options.peers, dry_run=True)
    if options.dry_run:
        print_json(plan) if options.json else print(_planned(plan))
        return
    are = "Are" if options.peers[1:] else "Is"
    known = "; ".join(map(_known_of, plan["hosts"]))
    names = " and ".join(options.peers)
    question = f"{known}. {are} {names} switched off for good? The containers there lose their addresses."
    if options.force:
        question += " If not, or if a host that does not answer got space from there, addresses will be used twice."
    confirm(options, f"{question} Continue")
    done: Any = daemon.remove_peers(*options.peers, off=off, force=options.force, timeout=options.timeout)
    if options.json:
        print_json(done)
        return
    print(f"removed {', '.join(done['removed'])}: {size_text(done['taken'])} addresses taken over")
    if done["without"]:
        print(f"no answer from {', '.join(done['without'])}: check `ringipam conflicts` when they are back")
    if done["also"]:
        print(f"hosts that coordinated a removal at the same time: {', '.join(done['also'])}")


def _known_of(host: dict[str, Any]) -> str:
    name = host["peer"].rpartition(".")[0]
    heard = "is connected" if host["last_heard_s"] is None else f"was last heard {age_text(host['last_heard_s'])} ago"
    leases = "an unknown number of leases" if host["leases"] is None else count_text(host["leases"], "lease")
    return f"{name} {heard} and has {leases}"


def _planned(plan: dict[str, Any]) -> str:
    lines = [
        *map(_known_of, plan["hosts"]),
        f"would remove {', '.join(plan['would_remove'])}",
        f"would take over {size_text(plan['would_take'])} addresses, about {size_text(plan['in_use'])} of them in use",
        f"must answer: {', '.join(plan['must_answer']) or 'nobody else'}",
    ]
    if plan["unreachable"]:
        lines.append(f"cannot be reached now: {', '.join(plan['unreachable'])}")
    return "\n".join(lines)


def _rejoin(options: argparse.Namespace) -> None:
    if not options.dry_run:
        require_yes(options, "become a new peer")
    daemon = client(options)
    plan: Any = daemon.rejoin(dry_run=True, drop_leases=options.drop_leases)
    if not options.json:
        _show_rejoin_plan(plan)
    if options.dry_run:
        if options.json:
            print_json(plan)
        return
    confirm(options, f"give up {plan['from']} for good")
    done: Any = daemon.rejoin(drop_leases=options.drop_leases)
    if options.json:
        print_json(done)
        return
    following = f"; next, here, once {done['once']}: {done['next']}" if done["next"] else ""
    print(f"now {done['to']}{following}")


def _show_rejoin_plan(plan: dict[str, Any]) -> None:
    leases = count_text(len(plan["leases"]), "lease")
    print(f"{plan['from']} would become a new peer; {leases}: {plan['becomes']}")
    if plan["leases"]:
        rows = [(lease["id"], lease["address"], lease["since"]) for lease in plan["leases"]]
        print_table(("ID", "ADDRESS", "SINCE"), rows)


def _add_range(options: argparse.Namespace) -> None:
    confirm(options, f"add {options.range} to the ranges of all hosts, which cannot be undone")
    done: Any = client(options).add_range(options.range, options.timeout)
    if options.json:
        print_json(done)
    else:
        print(f"this cluster manages {', '.join(done['ranges'])}")


def _list_ranges(options: argparse.Namespace) -> None:
    status: Any = client(options).status()
    if options.json:
        print_json({"ranges": status["ranges"]})
        return
    rows = [
        (shown["range"], *(size_text(shown[figure]) for figure in ("owned", "free", "range_free")))
        for shown in status["ranges"]
    ]
    print_table(("RANGE", "OWNED HERE", "FREE HERE", "FREE ON ALL"), rows)
