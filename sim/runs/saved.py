"""Reads and writes runs as JSON files: the plan with all its faults and requests."""

import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from ringipam.api.leases import Allocate, AllocateAll, AllocateBlock, ClaimAddress, Leases, Reconcile, Release, Source
from ringipam.api.request import Verb
from ringipam.errors import RequestError
from ringipam.model.address import Cidr, Range, family_of, parse_address, parse_cidr, to_address
from sim.actors.workload import Ask
from sim.faults.fault import Fault
from sim.runs import profiles
from sim.runs.faults import KINDS
from sim.runs.run import Plan, Result, Run

VERSION = 1

SEED_MAX = 1 << 64
HOSTS_MAX = 10_000
SECONDS_MAX = 1_000_000
TIME_MAX_MS = 1_000 * SECONDS_MAX
FOR_MAX_MS = 12_000
STRENGTH_MAX = 30
"""The limit that `sim.faults.draw` keeps too, as no fault may last into the healing."""


def save(path: Path, run: Run, result: Result) -> None:
    """Save the input of this run. Raises OSError."""
    path.write_text(dump(run, result))


def dump(run: Run, result: Result) -> str:
    """The input of this run as JSON, with all faults and requests."""
    plan = run.plan
    data = {
        "ringipam_run": VERSION,
        "seed": plan.seed,
        "hosts": plan.hosts,
        "seconds": plan.seconds,
        "copies": plan.copies,
        **({"released": plan.released} if plan.released else {}),
        **({"features": True, "swarm": plan.faults == "swarm"} if plan.features else {}),
        **({"strict": True} if plan.strict else {}),
        **({"forgetting": True} if plan.forgetting else {}),
        **({"damage": plan.damage} if plan.damage else {}),
        **({"calm": True} if plan.calm else {}),
        "mutant": plan.mutant or None,
        "without": list(plan.without),
        "violation": result.violation,
        "digest": result.digest,
        "faults": [fault.as_json() for fault in run.faults],
        "requests": None if plan.asks is None else [_ask_as_json(ask) for ask in run.users.asked],
    }
    return json.dumps(data, indent=1) + "\n"


def load(path: Path) -> Plan:
    """The plan of a saved run. Raises RequestError that says in one line what is wrong with the file."""
    try:
        data = json.loads(path.read_text())
    except OSError as error:
        raise RequestError(f"{path}: {error.strerror}") from None
    except ValueError, RecursionError:
        raise RequestError(f"{path} is not a saved run: not JSON") from None
    try:
        return _plan(data)
    except KeyError as error:
        raise RequestError(f"{path} is not a saved run: {error} is missing") from None
    except RequestError as error:
        raise RequestError(f"{path} is not a saved run: {error}") from None


def _plan(data: object) -> Plan:
    if not isinstance(data, dict) or data.get("ringipam_run") != VERSION:
        raise RequestError(f"not one of this version ({VERSION})")
    requests = data["requests"]
    plan = Plan(
        seed=_number(data, "seed", SEED_MAX, least=-SEED_MAX),
        hosts=_number(data, "hosts", HOSTS_MAX, least=1),
        seconds=_number(data, "seconds", SECONDS_MAX, least=2),
        copies=_number(data, "copies", HOSTS_MAX, least=0) if "copies" in data else 0,
        faults="swarm" if "swarm" in data and _flag(data, "swarm") else "saved",  # which adds regrets.py
        only=tuple(_fault(fault) for fault in _list(data["faults"], "faults", dict)),
        asks=None if requests is None else tuple(_ask(ask) for ask in _list(requests, "requests", dict)),
        without=_names(data, "without"),
        released=_text(data, "released") if "released" in data else "",
        features=_flag(data, "features") if "features" in data else False,
        mutant=_text(data, "mutant") if data.get("mutant") is not None else "",
        strict=_flag(data, "strict") if "strict" in data else False,
        forgetting=_flag(data, "forgetting") if "forgetting" in data else False,
        damage=_text(data, "damage") if "damage" in data else "",
        calm=_flag(data, "calm") if "calm" in data else False,
    )
    profiles.check(plan)
    late = [fault for fault in plan.only or () if fault.at_ms >= plan.faults_end_ms]
    if late:
        raise RequestError(f"{late[0].kind} at {late[0].at_ms} ms: faults end at {plan.faults_end_ms} ms")
    if not {f"h{number}" for number in range(1, plan.hosts + 1)} > {*plan.without}:
        raise RequestError("without lists all hosts, or an unknown one")
    return plan


def _fault(data: Mapping[str, Any]) -> Fault:
    kind = _text(data, "kind")
    if kind not in KINDS:
        raise RequestError(f"there is no fault {kind!r}")
    return Fault(
        _number(data, "at_ms", TIME_MAX_MS),
        kind,
        _names(data, "hosts"),
        _number(data, "for_ms", FOR_MAX_MS),
        _number(data, "strength", STRENGTH_MAX),
    )


def _ask_as_json(ask: Ask) -> dict[str, object]:
    data: dict[str, object] = {"at_ms": ask.at_ms, "host": ask.host, **_verb_as_json(ask.verb)}
    if isinstance(ask.verb, Release):
        data |= {"named": ask.named, "late": ask.late}
    if ask.cancel_ms is not None:
        data["cancel_ms"] = ask.cancel_ms
    return data


def _verb_as_json(verb: Verb) -> dict[str, object]:
    data: dict[str, object] = {}
    match verb:
        case Allocate(holder, subnet, timeout_ms):
            data |= {"verb": "allocate", "id": holder, "subnet": str(subnet or ""), "timeout_ms": timeout_ms}
            data |= _narrowing_as_json(verb)
        case AllocateBlock(holder, prefix_len, subnet, timeout_ms):
            data |= {"verb": "block", "id": holder, "len": prefix_len}
            data |= {"subnet": str(subnet or ""), "timeout_ms": timeout_ms}
        case Reconcile(live, older_than_ms, labels, dry_run):
            data |= {"verb": "reconcile", "live": sorted(live), "older_than_ms": older_than_ms}
            data |= {"labels": dict(labels), "dry_run": dry_run}
        case ClaimAddress(holder, address, prefix_len, timeout_ms):
            shown = f"{to_address(address)}"
            data |= {"verb": "claim", "id": holder, "address": shown, "len": prefix_len, "timeout_ms": timeout_ms}
            data |= {"labels": dict(verb.labels)} if verb.labels else {}
        case AllocateAll(requests, timeout_ms):
            data |= {"verb": "allocate-all", "requests": list(map(_verb_as_json, requests)), "timeout_ms": timeout_ms}
        case Release(holder):
            data |= {"verb": "release", "id": holder}
        case Leases(_, cluster):
            data |= {"verb": "list", "cluster": cluster}
        case _:
            raise TypeError(f"users do not ask {verb}")
    return data


def _narrowing_as_json(verb: Allocate) -> dict[str, object]:
    """The options of a request, without those at their default."""
    data: dict[str, object] = {}
    if verb.span is not None:
        data["span"] = list(map(str, verb.span))  # many JSON readers have no 128-bit integers
    if verb.avoid:
        data["avoid"] = list(map(str, verb.avoid))
    if verb.labels:
        data |= {"labels": dict(verb.labels), "same": list(verb.same)}
    if verb.instead:
        data["instead"] = [str(source.subnet) for source in verb.instead]
    return data


def _ask(data: Mapping[str, Any]) -> Ask:
    return Ask(
        _number(data, "at_ms", TIME_MAX_MS),
        _text(data, "host"),
        _verb(data),
        _flag(data, "named") if data["verb"] == "release" else False,
        _number(data, "cancel_ms", TIME_MAX_MS) if data.get("cancel_ms") is not None else None,
        _flag(data, "late") if "late" in data else False,
    )


def _verb(data: Mapping[str, Any]) -> Verb:
    match data["verb"]:
        case "allocate":
            return Allocate(
                _text(data, "id"),
                _subnet(data),
                _number(data, "timeout_ms", TIME_MAX_MS),
                labels=_labels(data),
                span=_span(data),
                avoid=_addresses(data, "avoid"),
                same=_names(data, "same") if "same" in data else (),
                instead=tuple(Source(parse_cidr(text)) for text in _list(data.get("instead", []), "instead", str)),
            )
        case "allocate-all":
            wanted = [_verb(request) for request in _list(data["requests"], "requests", dict)]
            single = tuple(verb for verb in wanted if isinstance(verb, Allocate | ClaimAddress))
            if not single or len(single) < len(wanted):
                raise RequestError("requests are not allocations and claims")
            return AllocateAll(single, _number(data, "timeout_ms", TIME_MAX_MS))
        case "block":
            timeout_ms = _number(data, "timeout_ms", TIME_MAX_MS)
            return AllocateBlock(_text(data, "id"), _number(data, "len", 128), _subnet(data), timeout_ms)
        case "reconcile":
            live = frozenset(_names(data, "live"))
            older_than_ms = _number(data, "older_than_ms", TIME_MAX_MS)
            return Reconcile(live, older_than_ms, _labels(data), _flag(data, "dry_run"))
        case "claim":
            address = parse_address(_text(data, "address"))
            prefix_len = _number(data, "len", 32 if family_of(address) == 4 else 128)
            timeout_ms = _number(data, "timeout_ms", TIME_MAX_MS)
            return ClaimAddress(_text(data, "id"), address, prefix_len, timeout_ms, labels=_labels(data))
        case "release":
            return Release(_text(data, "id"))
        case "list":
            return Leases(cluster=_flag(data, "cluster"))
        case other:
            raise RequestError(f"there is no verb {other!r}")


def _number(data: Mapping[str, Any], name: str, most: int, *, least: int = 0) -> int:
    value = data[name]
    if type(value) is not int or not least <= value <= most:
        raise RequestError(f"{name} is not a number from {least} to {most}")
    return value


def _text(data: Mapping[str, Any], name: str) -> str:
    value = data[name]
    if not isinstance(value, str) or not value.isprintable():
        raise RequestError(f"{name} is not a line of text")
    return value


def _flag(data: Mapping[str, Any], name: str) -> bool:
    value = data[name]
    if not isinstance(value, bool):
        raise RequestError(f"{name} is neither true nor false")
    return value


def _subnet(data: Mapping[str, Any]) -> Cidr | None:
    return parse_cidr(_text(data, "subnet")) if data["subnet"] else None


def _labels(data: Mapping[str, Any]) -> dict[str, str]:
    labels = data.get("labels", {})
    if not isinstance(labels, dict) or not all(isinstance(text, str) for text in labels.values()):
        raise RequestError("labels are not texts by name")
    return labels


def _addresses(data: Mapping[str, Any], name: str) -> tuple[int, ...]:
    texts = _list(data.get(name, []), name, str)
    if not all(text.isdecimal() and int(text) < 1 << 128 for text in texts):
        raise RequestError(f"{name} is not a list of addresses as numbers")
    return tuple(map(int, texts))


def _span(data: Mapping[str, Any]) -> Range | None:
    if "span" not in data:
        return None
    ends = _addresses(data, "span")
    if len(ends) != 2 or ends[0] >= ends[1]:
        raise RequestError("span is not a pair of first address and end")
    return Range(*ends)


def _names(data: Mapping[str, Any], name: str) -> tuple[str, ...]:
    names = _list(data[name], name, str)
    if len({*names}) < len(names):
        raise RequestError(f"{name} has a name twice")
    return tuple(names)


def _list[T](value: object, name: str, kind: type[T]) -> list[T]:
    if not isinstance(value, list) or not all(isinstance(item, kind) for item in value):
        raise RequestError(f"{name} has a wrong element")
    return value
