"""The commands `range drain`, `range retire`, `range restore` and `range list CIDR`."""

__lazy_modules__ = ["ringipam.results"]

from argparse import Namespace
from collections.abc import Callable
from functools import partial

from ringipam.model.address import parse_range
from ringipam.model.lease import BLOCK, Lease, holder_text, is_cni_gateway, is_gateway_id
from ringipam.results import LeftDict, RangeStateDict
from ringipam.terminal.arguments import (
    DAEMON,
    IF_NEEDED,
    YES,
    Commands,
    Run,
    add_command,
    add_group,
    argument,
    checked,
    client,
    confirm,
    watching,
)
from ringipam.terminal.output import print_change, print_json, print_table, warn

DRAIN = "Leases and routes stay. Claims, and requests for a smaller subnet or pool inside the range, are still served."
RETIRE = "It refuses while anything lies there, or a host does not answer. It can be repeated."


def add_commands(commands: Commands) -> None:
    actions = add_group(commands, "range", "", "drain|retire|restore")
    whole = argument("range", "CIDR", type=checked(parse_range))
    about = "let new containers get their addresses from other ranges"
    add_command(actions, "drain", about, _drain, whole, IF_NEEDED, *DAEMON, epilog=DRAIN)
    about = "stop issuing and routing an empty range, so that another network can have it"
    add_command(actions, "retire", about, _retire, whole, *DAEMON, epilog=RETIRE)
    add_command(actions, "restore", "issue and route a draining or retired range again", _restore, whole, YES, *DAEMON)
    commands.choices["range"].instead = {"undrain": "ringipam range restore", "remove": "ringipam range drain"}
    listing = actions.choices["list"]
    about = "show what is left in this range"
    listing.add_argument("range", metavar="CIDR", help=about, nargs="?", type=checked(parse_range))
    listing.set_defaults(run=partial(_list, listing.get_default("run")))


def _drain(options: Namespace) -> None:
    consequence = f"`ringipam range list {parse_range(options.range)}` shows what is left there"
    _change(options, client(options).drain_range, consequence)


def _retire(options: Namespace) -> None:
    _change(options, client(options).retire_range, "its addresses are free for other use")


def _restore(options: Namespace) -> None:
    daemon = client(options)
    if daemon.left_in_range(options.range)["state"] != "in use":
        confirm(options, f"let all hosts issue and route {options.range} again, which no other network may use now")
    _change(options, daemon.restore_range, "its addresses are issued and routed")


def _change(options: Namespace, change: Callable[[str], RangeStateDict], consequence: str) -> None:
    daemon = client(options)
    has_changed = watching(options, lambda: [shown.get("state") for shown in daemon.status()["ranges"]])
    done = change(options.range)
    if done["unconfirmed"]:
        warn(f"note: not every host acts on this yet: {done['reason']}")
    print_change(options, done, f"{done['range']} is {done['state']}: {consequence}", changed=has_changed())


def _list(list_all: Run, options: Namespace) -> int | None:
    if options.range is None:
        return list_all(options)
    left = client(options).left_in_range(options.range)
    if options.json:
        print_json(left)
    else:
        _print_left(left)
    return None


def _print_left(left: LeftDict) -> None:
    leases = list(map(Lease.from_json, left["leases"]))
    rows = [(lease.host, _kind(lease), f"{lease.address}/{lease.prefix_len}", holder_text(lease)) for lease in leases]
    rows += [("all", kind, "", name) for kind, name in map(str.split, left["plan"])]
    is_empty = not rows and not left["unreachable"]
    ending = ", and nothing is left there" if is_empty else ""
    print(f"{left['range']} is {left['state']}{ending}")
    if rows:
        print_table(("HOST", "KIND", "ADDRESS", "NAME"), rows)
    if left["state"] == "draining" and any(map(is_cni_gateway, leases)):
        print("a host releases its CNI gateway once its containers there have ended, and no interface has the address")
    for host in left["unreachable"]:
        warn(f"{host} did not answer, and may have more leases there")


def _kind(lease: Lease) -> str:
    if lease.class_ == BLOCK:
        return "block"
    return "gateway" if is_gateway_id(lease.id) else "lease"
