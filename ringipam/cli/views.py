"""The commands status, ring, peers and conflicts."""

from __future__ import annotations

import argparse
from collections.abc import Callable
from typing import Any, cast

from ringipam.address import parse_address, parse_span
from ringipam.cli.arguments import (
    Commands,
    Parser,
    add_command,
    add_json,
    add_socket,
    add_yes,
    checked,
    client,
    confirm,
)
from ringipam.cli.output import count_text, print_json, print_table, size_text
from ringipam.errors import RequestError
from ringipam.lease import age_text
from ringipam.legacy import add_family_option, shown

View = dict[str, Any]
"""The daemon's JSON (docs/http.md)."""

NEXT_STEP = {
    "no_space": "release what is not needed (`ringipam list --cluster`), bring back hosts that cannot be reached, or"
    " give the cluster one more range (`ringipam range add`)",
    "left": "stop this daemon, unless the host should rejoin",
    "electing": "start the hosts that are missing; if a name or an option is wrong, correct it and restart the daemon",
    "refusing": "do what the reason says; the leases of this host are kept",
    "fenced": "see `ringipam conflicts`, then `ringipam rejoin` makes it a new peer; if this host runs from a copy of"
    " another's data, stop the daemon and move the data directory away instead",
}


def add_commands(commands: Commands[argparse.ArgumentParser]) -> None:
    _add_view(commands, "status", "show the state of this host, and what to do", _status)
    add_family_option(_add_view(commands, "ring", "show which host owns which addresses", _ring))
    add_family_option(_add_view(commands, "peers", "show the other hosts", _peers))
    why = add_command(commands, "why", "show who has an address, who had it, and which host may issue it", _why)
    why.add_argument("address", metavar="ADDRESS", type=checked(parse_address))
    add_socket(why)
    add_json(why)
    conflicts = _add_view(commands, "conflicts", "show addresses that more than one host may use", _conflicts)
    add_family_option(conflicts)
    _add_resolve(conflicts)


def _add_resolve(parser: argparse.ArgumentParser) -> None:
    actions = parser.add_subparsers(metavar="resolve", parser_class=Parser, prog="ringipam conflicts")
    about = "confirm that only the owner uses these addresses, so that they can be issued again"
    resolve = add_command(actions, "resolve", about, _resolve)
    resolve.add_argument("first", metavar="ADDRESS|CIDR", help="the addresses, or the first of them")
    resolve.add_argument("last", metavar="LAST", nargs="?", help="the last of them")
    resolve.add_argument("--take", action="store_true", help="make this host the owner")
    resolve.set_defaults(wrong=resolve.error)
    add_yes(resolve)
    # Without a default of their own, these options keep the values given before `resolve`.
    resolve.add_argument("--socket", metavar="PATH", default=argparse.SUPPRESS, help="where the daemon listens")
    resolve.add_argument("--json", action="store_true", default=argparse.SUPPRESS, help="print JSON")


def _resolve(options: argparse.Namespace) -> None:
    try:
        parse_span(options.first, options.last)
    except RequestError as error:
        options.wrong(error.message)
    span = options.first if options.last is None else f"{options.first} to {options.last}"
    owner = "make this host the owner of" if options.take else "leave to their owner"
    question = f"{owner} {span}: no container elsewhere uses them"
    is_one = options.last is None and not options.take
    if not options.yes and is_one and (user := _other_user(client(options).conflicts(), options.first)):
        question = f"let others have {span}, although {user} answers for it"
    confirm(options, question)
    done = client(options).resolve(options.first, options.last, options.take)
    if options.json:
        print_json(done)
        return
    addresses = " to ".join(dict.fromkeys(map(str, cast("list[str]", done["resolved"]))))
    if waits_for := cast("list[str]", done.get("waits_for", [])):
        print(f"{addresses} stays in doubt until {' and '.join(waits_for)} was heard again: see `ringipam conflicts`")
    else:
        print(f"no longer in doubt: {addresses}")


def _other_user(conflicts: View, address: str) -> str:
    """Return what uses an address without a lease, if nothing else is in doubt there."""
    found = [shown for shown in conflicts["conflicts"] if shown["first"] == shown["last"] == address]
    return "" if len(found) != 1 or found[0]["leases"] else found[0].get("used_by", "")


def _add_view(
    commands: Commands[argparse.ArgumentParser], name: str, about: str, show: Callable[[View], None]
) -> argparse.ArgumentParser:
    def run(options: argparse.Namespace) -> None:
        data: View = shown(getattr(client(options), name)(), options)
        if options.json:
            print_json(data)
        else:
            show(data)

    parser = add_command(commands, name, about, run)
    add_socket(parser)
    add_json(parser)
    return parser


def _status(status: View) -> None:
    peer, state, peers, copies = status["peer"], status["state"], status["peers"], status["copies"]
    ranges = {shown["range"]: (size_text(shown["owned"]), size_text(shown["free"])) for shown in status["ranges"]}
    lines = [
        ("peer", f"{peer['name']} (uid {peer['uid']})"),
        ("state", f"{state}: {status['reason']}" if status["reason"] else state),
        *(
            ("range", f"{cidr}: {owned} addresses owned here, {free} of them free")
            for cidr, (owned, free) in ranges.items()
        ),
        *(() if status["subnet"] in ("", " ".join(ranges)) else [("subnet", f"{status['subnet']} by default")]),
        ("cluster", status["cluster"] or "none yet"),
        ("leases", str(status["leases"])),
        ("copies", f"{len(copies['hosts'])} of {copies['wanted']}: {', '.join(copies['hosts']) or 'on no other host'}"),
        ("peers", f"{peers['alive']} alive, {peers['suspect']} suspect, {peers['dead']} dead"),
    ]
    for waiting in status["pending"]:
        lines.append(("waiting", f"{waiting['id']} in {waiting['subnet']}, for {waiting['waiting_for']}"))
    lines += [("warning", warning) for warning in status["warnings"]]
    if state in NEXT_STEP:
        lines.append(("next", NEXT_STEP[state]))
    for title, text in lines:
        print(f"{title:<8} {text}".rstrip())


def _why(options: argparse.Namespace) -> None:
    found: View = client(options).why(options.address)
    if options.json:
        print_json(found)
        return
    held = [f"{lease['id']} ({lease['class']}) on {lease['host']} since {lease['since']}" for lease in found["leases"]]
    lines = [
        ("address", found["address"]),
        *(("holder", text) for text in held or [f"nobody: {found['free']}"]),
        ("pool", found["pool"] or "none"),
        ("owner", found["owner"] or "no host"),
        *(("before", f"{one['id']} on {one['host']}, {one['since']} to {one['until']}") for one in found["past"][::-1]),
        *(("ending", f"{host} has not confirmed yet that it does not use the address") for host in found["waits_for"]),
        *(("missing", f"{host} did not answer, and may know more") for host in found["missing"]),
    ]
    for title, text in lines:
        print(f"{title:<8} {text}")


def _ring(ring: View) -> None:
    if not ring["tokens"]:
        print("no ring yet")
        return
    print(f"{', '.join(ring['ranges'])}, cluster {ring['cluster']}, {count_text(len(ring['tokens']), 'token')}")
    print_table(
        ("FIRST", "LAST", "SIZE", "OWNER", "EPOCH", "VERSION", "WRITER"),
        [
            (
                token["first"],
                token["last"],
                size_text(token["size"]),
                token["owner"],
                token["epoch"],
                token["version"],
                token["writer"],
            )
            for token in ring["tokens"]
        ],
    )


def _peers(peers: View) -> None:
    if not peers["peers"]:
        print("no other peers")
        return
    print_table(
        ("NAME", "UID", "ADDRESS", "STATE", "OWNED", "FREE", "LAST SEEN"),
        [
            (
                peer["name"],
                peer["uid"],
                peer["address"],
                peer["state"],
                _by_range(peer, "owned"),
                _by_range(peer, "free"),
                "never" if peer["last_seen_s"] is None else f"{age_text(peer['last_seen_s'])} ago",
            )
            for peer in peers["peers"]
        ],
    )


def _by_range(peer: View, figure: str) -> str:
    return " + ".join(size_text(shown[figure]) for shown in peer["ranges"])


def _conflicts(conflicts: View) -> None:
    if not conflicts["conflicts"]:
        print("no conflicts")
        return
    print_table(
        ("FIRST", "LAST", "PEERS", "LEASES", "SINCE"),
        [
            (
                conflict["first"],
                conflict["last"],
                ", ".join(conflict["peers"]),
                ", ".join(f"{lease['id']} {lease['address']}" for lease in conflict["leases"])
                or conflict.get("used_by", "none here"),
                conflict["since"],
            )
            for conflict in conflicts["conflicts"]
        ],
    )
    for advice in dict.fromkeys(conflict["advice"] for conflict in conflicts["conflicts"]):
        print(advice)
