"""The commands apply, export and usage, about the address plan that all hosts share."""

__lazy_modules__ = ["ringipam", "ringipam.cli.exclusions", "ringipam.cli.surprises", "ringipam.results", "tomli_w"]

import sys
import tomllib
from argparse import Namespace
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from functools import cache
from io import TextIOWrapper
from typing import Any

import tomli_w

from ringipam import Client
from ringipam.cli.exclusions import warnings_of_holders
from ringipam.cli.names import patterns_of_pools, planned_networks, tenants_of_pools
from ringipam.cli.surprises import surprises
from ringipam.errors import RequestError
from ringipam.model.address import Range, parse_cidr
from ringipam.model.apart import TENANT
from ringipam.model.counts import count_text
from ringipam.model.lease import Lease, with_helpers
from ringipam.model.networks import Networks
from ringipam.model.plan import KEEP, POOL_PREFIX
from ringipam.model.text import place_in_toml, read_argument
from ringipam.model.times import age_text
from ringipam.results import ChangeDict, GroupDict, PlanDict
from ringipam.terminal import progress
from ringipam.terminal.arguments import (
    DAEMON,
    YES,
    Commands,
    add_command,
    argument,
    ask,
    client,
    confirm,
    flag,
)
from ringipam.terminal.output import (
    print_change,
    print_json,
    print_table,
    size_text,
    warn,
)

HOURS_SHOWN_MAX = 24 * 365


def add_commands(commands: Commands) -> None:
    add_command(
        commands,
        "apply",
        "replace the address plan of all hosts with the one in a file",
        _apply,
        argument("file", "FILE", "as `ringipam export` writes it; - for standard input"),
        flag("--merge", "keep the pools, groups and other tables that the file does not name"),
        flag("--dry-run", "only show what would change"),
        YES,
        *DAEMON,
    )
    add_command(commands, "export", "print the address plan", _export, *DAEMON)
    add_command(commands, "usage", "show how full the ranges and pools are", _usage, *DAEMON)


def _print_warnings(warnings: list[str]) -> None:
    for warning in warnings:
        warn(f"warning: {warning}")


def _apply(options: Namespace) -> None:
    text, plan = _read_plan(options.file)
    daemon = client(options)
    if not options.dry_run:
        daemon.prime()  # without a ring there is nobody to share a plan with
    current = daemon.plan()
    seen = current["version"]
    if options.merge:
        plan = _merged(current["plan"], plan)
    with _placing_errors(text, options.file):
        planned = daemon.apply(plan, based_on=seen, dry_run=True)
    if not options.json:
        for line in _differences(planned["changes"]):
            print(line)
        for note in planned["notes"]:
            print(f"note: {note}")
    leases = cache(lambda: with_helpers(daemon.leases(cluster=True)))
    changes = planned["changes"]
    groups = daemon.groups()["groups"] if changes and hasattr(daemon, "groups") else []  # a feature adds that method
    warnings = list(surprises(current["plan"], changes, leases))
    losses = [*_losses(changes, groups), *_used_pools(changes, leases), *_kept(changes), *_tokens(changes, daemon)]
    _print_warnings(warnings)
    if options.dry_run:
        _print_warnings(losses)
    if changes and not options.dry_run:
        _confirm(options, losses)
        planned = daemon.apply(plan, based_on=seen)
    if planned.get("unheard") and not (options.dry_run or options.merge):
        daemon.apply(plan)  # without `based_on`, the whole file wins against the plan of a silent host (S40)
        warn(f"the whole plan was written again: it replaces earlier changes on {', '.join(planned['unheard'])}")
    of_holders = list(warnings_of_holders(planned["changes"], daemon))
    _print_warnings(of_holders)
    if options.json:
        shown = {**planned, "warnings": [*warnings, *losses, *of_holders]}
        print_change(options, shown, changed=bool(planned["changes"]) and not options.dry_run)
    elif not planned["changes"]:
        print("no changes")


@contextmanager
def _placing_errors(text: str, file: str) -> Iterator[None]:
    """Add the file and the line to an error that names keys of the plan."""
    try:
        yield
    except RequestError as error:
        keys = error.details.get("keys")
        if not isinstance(keys, list) or not keys:
            raise
        name = "standard input" if file == "-" else file
        raise RequestError(f"{place_in_toml(text, name, keys)}: {error.message}", **error.details) from None


def _merged(current: dict[str, Any], plan: dict[str, Any]) -> dict[str, Any]:
    """The current plan with the pools and groups of another one."""
    tables = [kind for kind, named in plan.items() if isinstance(named, dict)]
    return {**current, **plan, **{kind: {**current.get(kind, {}), **plan[kind]} for kind in tables}}


def _losses(changes: list[ChangeDict], groups: list[GroupDict]) -> list[str]:
    """What clients use now and lose by these changes."""
    hosts = {group["group"]: group["host"] for group in groups}
    problems = {group["group"]: group.get("problems", {}).get(group["host"]) for group in groups}
    lost = []
    for change in changes:
        kind, _, name = change["name"].partition("/")
        if kind == "group" and change["before"] and (host := hosts.get(name)):
            kept = {address.partition("/")[0] for address in (change["after"] or {}).get("addresses", ())}
            gone = [address for address in change["before"]["addresses"] if address.partition("/")[0] not in kept]
            if gone and (problem := problems[name]):
                lost.append(f"{name} is on {host} with a problem ({problem}): clients may lose {' '.join(gone)}")
            elif gone:
                lost.append(f"{name} is up on {host}: clients lose {' '.join(gone)}")
    return lost


def _used_pools(changes: list[ChangeDict], leases: Callable[[], list[Lease]]) -> Iterator[str]:
    """The pools whose leases are left without a pool or without DHCP by these changes."""
    pools = (change["after"] or {} for change in changes if change["name"].startswith(POOL_PREFIX))
    served = [parse_cidr(pool["cidr"]).range for pool in pools if "dhcp" in pool.get("announce", ())]
    for change in changes:
        (kind, _, name) = change["name"].partition("/")
        before = change["before"]
        after = change["after"]
        if kind != "pool" or before is None:
            continue
        had_dhcp = "dhcp" in before.get("announce", ())
        is_continued = after is not None and (not had_dhcp or "dhcp" in after.get("announce", ()))
        old = parse_cidr(before["cidr"]).range
        new = parse_cidr(after["cidr"]).range if after and is_continued else Range(0, 0)
        if not new.covers(old) and (count := sum(lease.at in old and lease.at not in new for lease in leases())):
            loses_dhcp = had_dhcp and not any(span.covers(old) for span in served)
            loss = "DHCP ends for them" if loses_dhcp else "they stay, but requests that name the pool do not get them"
            yield f"the pool {name} loses {count_text(count, 'lease')}: {loss}"


def _kept(changes: list[ChangeDict]) -> Iterator[str]:
    """The pods whose kept addresses may be given up by these changes."""
    changed = [change for change in changes if change["name"].startswith(f"{KEEP}/")]
    after = {pattern for change in changed for pattern in (change["after"] or {}).get("pods", ())}
    for change in changed:
        if gone := [pattern for pattern in (change["before"] or {}).get("pods", ()) if pattern not in after]:
            yield f"the kept addresses of {' '.join(gone)} are given up, unless another pattern matches these pods"


def _tokens(changes: list[ChangeDict], daemon: Client) -> Iterator[str]:
    """The tenants whose tokens end with these changes."""
    deleted = {change["name"] for change in changes if not change["after"]}
    tokens = daemon.tokens()["tokens"] if any(name.startswith(f"{TENANT}/") for name in deleted) else []
    for tenant in sorted({token["tenant"] or "" for token in tokens}):
        if f"{TENANT}/{tenant}" in deleted:
            yield f"all tokens of the tenant {tenant} end for good"


def _confirm(options: Namespace, losses: list[str]) -> None:
    """Ask on a terminal before something that is in use is lost, even with --yes. Scripts go on with a warning."""
    if losses and sys.stdin.isatty():
        print(*losses, sep="\n", file=sys.stderr)
        ask("Apply these changes all the same")
    else:
        confirm(options, "apply these changes to all hosts")
        for loss in losses:
            warn(f"warning: {loss}")


def _read_plan(name: str) -> tuple[str, dict[str, Any]]:
    """Return the text of a file, and the plan in it."""
    text = read_argument(name, f"the plan in {name}")
    try:
        return text, tomllib.loads(text)
    except ValueError as error:
        raise RequestError(f"cannot read the plan in {name}: {error}") from None
    except RecursionError:
        raise RequestError(f"cannot read the plan in {name}: it is nested too deeply") from None


def _differences(changes: list[ChangeDict]) -> list[str]:
    """One line for each document that is added, removed or changed."""
    lines = []
    for change in changes:
        name = change["name"].replace("/", " ")
        before = change["before"]
        after = change["after"]
        if before is None:
            lines.append(f"+ {name}: {_values(after or {})}")
        elif after is None:
            lines.append(f"- {name}: {_values(before)}")
        elif before == after:
            lines.append(f"= {name}: stays as it is, although it was changed on several hosts at the same time")
        else:
            keys = [key for key in {**before, **after} if before.get(key) != after.get(key)]
            changed = (f"{key}: {_shown(before.get(key))} -> {_shown(after.get(key))}" for key in keys)
            lines.append(f"~ {name}: {', '.join(changed)}")
    return lines


def _values(document: dict[str, Any]) -> str:
    return ", ".join(f"{key}: {_shown(value)}" for key, value in document.items())


def _shown(value: object) -> str:
    if value is None:
        return "not set"
    if isinstance(value, dict):
        return "{" + _values(value) + "}"
    if isinstance(value, bool):
        return str(value).lower()
    return " ".join(map(str, value)) if isinstance(value, list) else str(value)


def _export(options: Namespace) -> None:
    daemon = client(options)
    found = daemon.plan()
    (print_json if options.json else _print_plan)(found)
    if not found["plan"] and not daemon.status()["cluster"]:
        warn("this host is in no ring yet, so its plan is empty: if the cluster has one, export it on a member")


def _print_plan(found: PlanDict) -> None:
    progress.hide()  # it wraps the stream
    if isinstance(sys.stdout, TextIOWrapper):
        sys.stdout.reconfigure(encoding="utf-8")  # that is the encoding of TOML under any locale
    print(tomli_w.dumps(found["plan"]), end="")


def _usage(options: Namespace) -> None:
    found = client(options).usage()
    if options.json:
        print_json(found)
        return
    has_pools = any(area["pool"] for area in found["usage"])
    tenants, patterns = (tenants_of_pools(options), patterns_of_pools(options)) if has_pools else ({}, {})
    networks = planned_networks(options) if has_pools else Networks()
    rows: list[tuple[object, ...]] = []
    for area in found["usage"]:
        name = area["pool"] or "(no pool)"
        if not area["managed"]:
            name += " (unmanaged)"
        if "state" in area:
            name += f" ({area['state']})"
        counts = (size_text(area[key]) for key in ("leased", "resting", "free"))
        trend = _rate(area["leased_per_hour"]), _forecast(area["full_in_hours"])
        purpose = tenants.get(area["pool"], ""), " ".join(patterns.get(area["pool"], ()))
        network = networks.of(parse_cidr(area["cidr"]).start) if area["pool"] else ""
        rows.append((name, area["cidr"], "all", *counts, *trend, _age(area), *purpose, network))
        for host in area["hosts"]:
            counts = (size_text(host[key]) for key in ("leased", "resting", "free"))
            title = host["host"] + ("" if host["reachable"] else " (unreachable)")
            rows.append(("", "", title, *counts, "", "", _age(host), "", "", ""))
    titles = "POOL", "CIDR", "HOST", "LEASED", "RESTING", "FREE", "PER HOUR", "FULL IN", "AGE", "TENANT", "NAMES"
    print_table((*titles, "NETWORK"), rows, optional=3)


def _age(counted: Mapping[str, Any]) -> str:
    age_s = counted["age_s"]
    return "not known" if age_s is None else age_text(age_s)


def _rate(per_hour: float | None) -> str:
    return "not known yet" if per_hour is None else f"{per_hour:+,.0f}"


def _forecast(hours: float | None) -> str:
    if hours is None or hours > HOURS_SHOWN_MAX:
        return ""
    if hours < 1.5:
        return f"{max(1, hours * 60):.0f} min"
    return f"{hours:.0f} h" if hours < 48 else f"{hours / 24:.0f} days"
