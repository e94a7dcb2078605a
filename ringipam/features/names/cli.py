"""The commands `names add`, `names lease`, `names claim`, `names list` and `names remove`."""

__lazy_modules__ = ["ringipam", "ringipam.results"]

from argparse import Namespace
from collections.abc import Callable

from ringipam import Client
from ringipam.features.names.pattern import NAME_LENGTH_MAX, parse_pattern
from ringipam.features.names.requests import check_leased_name, check_set
from ringipam.features.names.sets import SETS_MAX
from ringipam.model.counts import count_text
from ringipam.model.lease import DESCRIPTION, FOREIGN, check_new_holder
from ringipam.model.times import age_text
from ringipam.results import LeasedNameDict
from ringipam.terminal.arguments import (
    DAEMON,
    IF_NEEDED,
    TIMEOUT,
    Commands,
    add_command,
    add_group,
    argument,
    checked,
    client,
    free_text,
    watching,
    watching_leases,
)
from ringipam.terminal.output import print_change, print_json, print_rows, print_table, size_text, warn

ADD = (
    "The n-th address of the pool gets the n-th name. A pattern has lower-case letters, digits, '-', classes such as"
    f" [a-f0-9], and fixed counts such as {{3}}. A name has at most {NAME_LENGTH_MAX} characters, and a cluster at most"
    f" {SETS_MAX} sets. All hosts must answer."
)
LEASE = "`ringipam release ID` ends the lease. With an id such as user:NAME, the name outlives this host."
REMOVE = "All hosts must answer. The pool stays."


def add_commands(commands: Commands) -> None:
    about = "lease names from a pattern such as web-[0-9]{3}"
    actions = add_group(commands, "names", about, "add|lease|claim|list|remove")
    commands.choices["names"].instead = {"release": "ringipam release ID"}
    set_ = argument("set", "SET", "the name of the set", type=checked(check_set))
    pattern = argument("pattern", "PATTERN", "such as 'web-[0-9]{3}'", type=checked(parse_pattern))
    pool = argument("--pool", "NAME", "the pool whose addresses get the names", required=True)
    about = "give the addresses of a pool the names of a pattern"
    add_command(actions, "add", about, _add, set_, pattern, pool, TIMEOUT, *DAEMON, epilog=ADD)
    holder = (
        argument("id", "ID", "the holder, such as user:db7", type=checked(check_new_holder)),
        argument("--description", "TEXT", "a note for people; repeat the command to change it", type=free_text),
    )
    about = "give ID a name and its address; asking again returns the same ones"
    add_command(actions, "lease", about, _lease, set_, *holder, TIMEOUT, *DAEMON, epilog=LEASE)
    name = argument("name", "NAME", "such as web-042", type=checked(check_leased_name))
    about = "claim exactly this name and its address for ID"
    add_command(actions, "claim", about, _claim, name, *holder, TIMEOUT, *DAEMON, epilog=LEASE)
    only = argument("set", "SET", "only this set", nargs="?", type=checked(check_set))
    add_command(actions, "list", "show the sets, and who holds their names on all hosts", _list, only, *DAEMON)
    about = "remove a set of which no name is held"
    add_command(actions, "remove", about, _remove, set_, IF_NEEDED, TIMEOUT, *DAEMON, epilog=REMOVE)


def _add(options: Namespace) -> None:
    def look() -> object:
        sets = daemon.leased_names(own=True)["sets"]
        return [name_set["state"] for name_set in sets if name_set["set"] == options.set.lower()]

    daemon = client(options)
    has_changed = watching(options, look)
    added = daemon.add_names(options.set, options.pattern, options.pool, options.timeout)
    names = count_text(added["names"], "name", number=size_text)
    print_change(options, added, f"the set {added['set']} has {names} for {added['cidr']}", changed=has_changed())


def _remove(options: Namespace) -> None:
    removed = client(options).remove_names(options.set, options.timeout)
    print_change(options, removed, f"removed the set {removed['set']}", changed=True)


def _lease(options: Namespace) -> None:
    _show(options, lambda daemon: daemon.lease_name(options.set, options.id, "", _labels(options), options.timeout))


def _claim(options: Namespace) -> None:
    _show(options, lambda daemon: daemon.claim_name(options.name, options.id, _labels(options), options.timeout))


def _labels(options: Namespace) -> dict[str, str]:
    return {} if options.description is None else {DESCRIPTION: options.description}


def _show(options: Namespace, get: Callable[[Client], LeasedNameDict]) -> None:
    daemon = client(options)
    has_changed = watching_leases(options, daemon, options.id)
    leased = get(daemon)
    print_change(options, leased, f"{leased['name']} {_interface(leased)}", changed=has_changed())
    if answer := leased["lease"]["labels"].get(FOREIGN):
        warn(f"{leased['lease']['address']} is in use already: {answer}")


def _interface(leased: LeasedNameDict) -> str:
    return f"{leased['lease']['address']}/{leased['lease']['prefix_len']}"


def _list(options: Namespace) -> None:
    report = client(options).leased_names(options.set or "")
    if options.json:
        print_json(report)
    else:
        sets = [
            (
                name_set["set"],
                name_set["pattern"],
                name_set["pool"] or "none",
                name_set["cidr"],
                name_set["state"],
                size_text(name_set["names"]),
                size_text(name_set["held"]),
            )
            for name_set in report["sets"]
        ]
        print_rows(("SET", "PATTERN", "POOL", "CIDR", "STATE", "NAMES", "HELD"), sets, "no sets of names")
        if report["names"]:
            print()
            print_table(("NAME", "ADDRESS", "ID", "HOST", "DESCRIPTION"), map(_holder_row, report["names"]), optional=1)
    for copy in report["copied"]:
        warn(f"{copy['host']} cannot be reached: its names as of {age_text(copy['age_s'])} ago")
    if missing := ", ".join(report["unreachable"]):
        warn(f"incomplete: the names on {missing} are missing, as no host that has their leases can be reached")


def _holder_row(leased: LeasedNameDict) -> tuple[str, ...]:
    lease = leased["lease"]
    return leased["name"], _interface(leased), lease["id"], lease["host"], lease["labels"].get(DESCRIPTION, "")
