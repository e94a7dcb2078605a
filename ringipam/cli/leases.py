"""The commands allocate, claim, lookup, release, reconcile and list."""

from __future__ import annotations

import argparse
import json
import re
import sys
from collections.abc import Callable, Iterable
from datetime import UTC, datetime
from pathlib import Path

from ringipam.address import parse_address, parse_interface, parse_subnet
from ringipam.cli.arguments import (
    Commands,
    add_command,
    add_json,
    add_socket,
    add_timeout,
    add_yes,
    checked,
    client,
    confirm,
)
from ringipam.cli.output import print_csv, print_json, print_table
from ringipam.config import OLDER_THAN_S, check_age
from ringipam.errors import NotFoundError, RequestError
from ringipam.lease import SHORT_ID_LENGTH, Lease, age_text, check_id, lasting_class, machine_id, user_id
from ringipam.overview import GROUPED

CLASSES = ("container", "static", "block", "user", "machine", "group", "spare")
CONTAINER_ID = re.compile(r"[0-9a-f]{64}")
SORTED_BY: dict[str, Callable[[Lease], tuple[object, ...] | str]] = {
    "address": lambda lease: (lease.address.version, lease.address.packed),
    "id": lambda lease: lease.id,
    "host": lambda lease: (lease.host, lease.lease),
    "since": lambda lease: lease.lease,
}


def add_commands(commands: Commands[argparse.ArgumentParser]) -> None:
    allocate = add_command(commands, "allocate", "allocate an address for ID; repeated, it is the same", _allocate)
    claim = add_command(commands, "claim", "claim exactly this address for ID", _claim)
    lookup = add_command(commands, "lookup", "print the addresses that ID has", _lookup)
    release = add_command(commands, "release", "release the addresses of ID, or one of them", _release)
    for parser in (allocate, claim, lookup, release):
        _add_holder(parser)
    allocate.add_argument(
        "--subnet",
        metavar="CIDR",
        type=checked(parse_subnet),
        action="append",
        default=[],
        help="the subnet of the address; repeat it for an address of each subnet",
    )
    allocate.add_argument("--pool", metavar="NAME", default="", help="the pool of the address, instead of a subnet")
    allocate.add_argument("--block", metavar="LEN", type=int, help="allocate a whole block with this prefix length")
    claim.add_argument("interface", metavar="ADDRESS/LEN", type=checked(parse_interface))
    release.add_argument("address", metavar="ADDRESS", nargs="?")
    add_timeout(allocate)
    add_timeout(claim)

    reconcile = add_command(commands, "reconcile", "release the leases of containers that are gone", _reconcile)
    reconcile.add_argument(
        "--live-ids", metavar="FILE", required=True, help="the ids of all running containers, one per line; - for stdin"
    )
    reconcile.add_argument(
        "--older-than",
        metavar="S",
        type=checked(check_age, float),
        default=OLDER_THAN_S,
        help=f"keep leases younger than this, whose containers may be newer than the list ({OLDER_THAN_S:.0f})",
    )
    reconcile.add_argument(
        "--label", metavar="KEY=VALUE", action="append", default=[], type=_label, help="only leases with this label"
    )
    reconcile.add_argument("--dry-run", action="store_true", help="only print what would be released")
    add_yes(reconcile)

    show = add_command(commands, "list", "list the leases of this host", _list)
    show.add_argument("--cluster", action="store_true", help="list the leases of all hosts")
    show.add_argument("--by", choices=tuple(GROUPED), help="sum up the leases of all hosts, to find unused ones")
    show.add_argument("--id", metavar="PATTERN", default="", help="only ids that match, such as 'web-*'")
    show.add_argument("--host", metavar="NAME", default="", help="only leases that this host issued")
    show.add_argument("--pool", metavar="NAME", default="", help="only addresses of this pool")
    show.add_argument(
        "--class", dest="class_", metavar="CLASS", default="", help="only leases of this class", choices=CLASSES
    )
    show.add_argument(
        "--label", metavar="KEY=VALUE", action="append", default=[], type=_label, help="only leases with this label"
    )
    show.add_argument(
        "--older-than",
        metavar="S",
        type=checked(check_age, float),
        default=0.0,
        help="only leases that are at least S seconds old",
    )
    show.add_argument("--sort", choices=tuple(SORTED_BY), default="address", help="sort by this column (address)")
    show.set_defaults(wrong_usage=show.error)
    show.add_argument("--csv", action="store_true", help="print comma-separated values, with all columns")

    for parser in (allocate, claim, lookup, release, reconcile, show):
        add_socket(parser)
        add_json(parser)


def _add_holder(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("id", metavar="ID", nargs="?", help="the id of a container")
    parser.add_argument("--user", metavar="NAME", help="instead of ID: a user, who keeps the address until its release")
    parser.add_argument("--machine", metavar="NAME", help="instead of ID: a machine, which keeps it likewise")
    parser.add_argument("--mac", metavar="MAC", help="with --machine: the interface with this MAC address")
    parser.set_defaults(wrong_usage=parser.error)


def _holder(options: argparse.Namespace) -> str:
    """The id that the command names. Exits with status 2 if there is none, or more than one."""
    if [options.id, options.user, options.machine].count(None) != 2:
        options.wrong_usage("give one of ID, --user NAME and --machine NAME")
    if options.mac is not None and options.machine is None:
        options.wrong_usage("--mac names an interface of a machine: also give --machine NAME")
    try:
        if options.user is not None:
            return user_id(options.user)
        return machine_id(options.machine, options.mac) if options.machine is not None else check_id(options.id)
    except RequestError as error:
        options.wrong_usage(error.message)
        raise


def _allocate(options: argparse.Namespace) -> None:
    holder = _holder(options)
    if options.subnet[1:] and (options.pool or options.block is not None):
        options.wrong_usage("--pool and --block cannot be combined with several --subnet")
    if options.subnet[1:]:
        _print_leases(client(options).allocate_all(holder, options.subnet, options.timeout), options.json)
    else:
        subnet = next(iter(options.subnet), None)
        lease = client(options).allocate(holder, subnet, options.timeout, pool=options.pool, block=options.block)
        _print_lease(lease, options.json)


def _claim(options: argparse.Namespace) -> None:
    lease = client(options).claim(_holder(options), options.interface, options.timeout)
    _print_lease(lease, options.json)
    if answer := lease.foreign:
        print(f"ringipam: {lease.address} is in use already: {answer}", file=sys.stderr)


def _lookup(options: argparse.Namespace) -> int:
    holder = _holder(options)
    leases = client(options).lookup(holder)
    _print_leases(leases, options.json)
    if not leases and (elsewhere := _elsewhere(options, holder)):
        print(f"ringipam: {elsewhere}", file=sys.stderr)
    return 0 if leases else 1


def _release(options: argparse.Namespace) -> None:
    if options.address is None and None not in (options.id, options.user or options.machine):
        options.id, options.address = None, options.id  # `release --user NAME ADDRESS`
    if options.address is not None:
        try:
            parse_address(options.address)
        except RequestError as error:
            options.wrong_usage(error.message)
    holder = _holder(options)
    try:
        released = client(options).release(holder, options.address)
    except NotFoundError as error:
        raise NotFoundError(_elsewhere(options, holder) or error.message) from None
    if options.json:
        _print_leases(released, as_json=True)


def _reconcile(options: argparse.Namespace) -> None:
    live = _read_ids(options.live_ids)
    if not live and not options.dry_run:
        # The list may be empty because the command before the pipe has failed.
        confirm(options, "the list has no id at all: release the leases of all containers of this host")
    found = client(options).reconcile(live, options.older_than, dict(options.label), options.dry_run)
    if options.json:
        _print_leases(found, as_json=True)
    else:
        for lease in found:
            print(f"{'would release' if options.dry_run else 'released'} {lease.interface} of {lease.id}")


def _read_ids(name: str) -> list[str]:
    """Read one id per line, and skip empty lines and comments that start with #. Raises RequestError."""
    try:
        text = sys.stdin.read() if name == "-" else Path(name).read_text()
    except (OSError, ValueError) as error:  # ValueError: not text, or not a valid path
        raise RequestError(f"cannot read the ids in {name}: {getattr(error, 'strerror', None) or 'no text'}") from None
    lines = [line.strip() for line in text.splitlines()]
    return [check_id(line) for line in lines if line and not line.startswith("#")]


def _label(text: str) -> tuple[str, str]:
    key, equals, value = text.partition("=")
    if not (key and equals):
        raise argparse.ArgumentTypeError(f"a label is KEY=VALUE, not {text!r}")
    return key, value


def _overview(options: argparse.Namespace) -> None:
    if options.id or options.host or options.pool or options.class_ or options.label or options.older_than:
        options.wrong_usage("--by sums up all leases, and takes no conditions")
    found = client(options).overview(options.by)
    if options.json:
        print_json(found)
    elif options.csv:
        print_csv(found["rows"])
    elif found["rows"]:
        now = datetime.now(UTC)
        rows = []
        for row in found["rows"]:
            used = f"{row['least_used']}: {row['last_use'] or 'never seen'}" if row["least_used"] else ""
            age_s = (now - datetime.fromisoformat(row["oldest"])).total_seconds()
            rows.append((row[options.by], row["addresses"], age_text(age_s), used))
        print_table((options.by.upper(), "ADDRESSES", "OLDEST", "LEAST RECENTLY USED"), rows)
    _tell_missing(found["unreachable"])


def _list(options: argparse.Namespace) -> None:
    from ringipam.calls import ListLeases

    if options.by:
        _overview(options)
        return
    call = ListLeases(
        cluster=options.cluster,
        match=options.id,
        host=options.host,
        class_=options.class_,
        labels=json.dumps(dict(options.label)) if options.label else "",
        pool=options.pool,
        older_than_s=options.older_than,
    )
    found = client(options).perform(call)
    leases = sorted(found.leases, key=SORTED_BY[options.sort])
    if options.json:
        shown = {**found.as_json(), "leases": [lease.as_json() for lease in leases]}
        print_json(shown if options.cluster else {"leases": shown["leases"]})
    elif options.csv:
        print_csv([lease.as_json() for lease in leases])
    elif leases:
        print_table(
            ("ADDRESS", "ID", "HOST", "SINCE", "CLASS", "SUBNET"),
            [
                (
                    lease.interface,
                    _shown_id(lease.id),
                    lease.host,
                    f"{lease.since:%Y-%m-%d %H:%M:%SZ}",
                    lease.class_,
                    lease.subnet,
                )
                for lease in leases
            ],
        )
    for host, age_s in found.copied:
        print(f"ringipam: {host} cannot be reached: its leases as of {age_text(age_s)} ago", file=sys.stderr)
    _tell_missing(found.unreachable)


def _tell_missing(hosts: Iterable[str]) -> None:
    if missing := ", ".join(hosts):
        print(
            f"ringipam: incomplete: the leases of {missing} are missing, as no host that has them can be reached",
            file=sys.stderr,
        )


def _shown_id(holder: str) -> str:
    """Shorten the id of a container on a terminal, as Docker and Podman do. Programs get all of it."""
    return holder[:SHORT_ID_LENGTH] if sys.stdout.isatty() and CONTAINER_ID.fullmatch(holder) else holder


def _elsewhere(options: argparse.Namespace, holder: str) -> str:
    """Where else a holder has addresses, for the error of a command on the wrong host; "" if nowhere."""
    from ringipam.calls import ListLeases

    if lasting_class(holder):  # all hosts know its addresses
        return ""
    daemon = client(options)
    here = {lease.lease for lease in daemon.lookup(holder)}
    found = [lease for lease in daemon.perform(ListLeases(holder, cluster=True)).leases if lease.lease not in here]
    places = ", ".join(f"{lease.interface} on {lease.host}" for lease in found)
    return f"{holder} has {places}: run this command there" if places else ""


def _print_lease(lease: Lease, as_json: bool) -> None:
    if as_json:
        print_json(lease.as_json())
    else:
        print(lease.interface)


def _print_leases(leases: Iterable[Lease], as_json: bool) -> None:
    if as_json:
        print_json({"leases": [lease.as_json() for lease in leases]})
    else:
        for lease in leases:
            print(lease.interface)
