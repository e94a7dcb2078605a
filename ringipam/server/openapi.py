"""Generates the OpenAPI 3.1 document from the routes."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from http import HTTPStatus
from typing import Any

from msgspec.json import schema_components

from ringipam.legacy import with_old_fields
from ringipam.server.routes import Route
from ringipam.server.v1 import STATUS_OF_ERROR, refusal

Schema = dict[str, Any]

_STRING: Schema = {"type": "string"}
_INTEGER: Schema = {"type": "integer"}
_NUMBER: Schema = {"type": "number"}
_BOOLEAN: Schema = {"type": "boolean"}
_STRINGS: Schema = {"type": "array", "items": _STRING}
_LEASES: Schema = {"type": "array", "items": {"$ref": "#/components/schemas/Lease"}}


def _nullable(schema: Schema) -> Schema:
    return {**schema, "type": [schema["type"], "null"]}


def _object(optional: Mapping[str, Schema] | None = None, /, **required: Schema) -> Schema:
    return {"type": "object", "properties": {**required, **(optional or {})}, "required": list(required)}


def _list_of(item: Schema) -> Schema:
    return {"type": "array", "items": item}


_PLAN: Schema = {"type": "object", "description": "The documents of the file, as JSON."}
_COUNTS: dict[str, Schema] = {"leased": _INTEGER, "resting": _INTEGER, "free": _INTEGER}

SCHEMAS: dict[str, Schema] = {
    "Lease": _object(
        {
            "unreached": {
                **_STRINGS,
                "description": "Hosts whose DHCP server does not know the address yet, as they cannot be reached.",
            }
        },
        lease={**_STRING, "description": "Never reused."},
        id=_STRING,
        address=_STRING,
        prefix_len=_INTEGER,
        subnet=_STRING,
        **{"class": _STRING},
        host=_STRING,
        since={**_STRING, "format": "date-time"},
        labels={"type": "object", "additionalProperties": _STRING},
    ),
    "Leases": _object(
        {
            "unreachable": {**_STRINGS, "description": "Hosts whose leases are missing, as they cannot be reached."},
            "copied": {
                **_list_of(_object(host=_STRING, age_s=_INTEGER)),
                "description": "Hosts that cannot be reached, whose leases are listed from a copy of that age.",
            },
        },
        leases=_LEASES,
    ),
    "Status": _object(
        peer=_object(name=_STRING, uid=_STRING),
        ranges=_list_of(_object(range=_STRING, owned=_INTEGER, free=_INTEGER, range_free=_INTEGER)),
        subnet={**_STRING, "description": "The default subnet of a request."},
        cluster=_nullable(_STRING),
        serving={**_BOOLEAN, "description": "Whether an allocation would succeed now."},
        state={**_STRING, "enum": ["ready", "idle", "electing", "no_space", "left", "fenced", "refusing"]},
        reason=_nullable(_STRING),
        leases=_INTEGER,
        routes={**_STRING, "enum": ["direct", "export", "off"]},
        copies=_object(wanted=_INTEGER, hosts={**_STRINGS, "description": "Hosts with a copy of these leases."}),
        owned=_INTEGER,
        free=_INTEGER,
        range_free={**_INTEGER, "description": "On all reachable hosts, including this one."},
        peers=_object(alive=_INTEGER, suspect=_INTEGER, dead=_INTEGER),
        pending=_list_of(_object(id=_STRING, subnet=_STRING, waiting_for=_STRING)),
        warnings=_STRINGS,
    ),
    "Ring": _object(
        ranges=_STRINGS,
        cluster=_nullable(_STRING),
        tokens=_list_of(
            _object(
                first=_STRING,
                last=_STRING,
                size=_INTEGER,
                owner=_STRING,
                epoch=_INTEGER,
                version=_INTEGER,
                writer=_STRING,
            )
        ),
    ),
    "Peers": _object(
        peers=_list_of(
            _object(
                name=_STRING,
                uid=_STRING,
                address=_STRING,
                state=_STRING,
                ranges=_list_of(_object(range=_STRING, owned=_INTEGER, free=_INTEGER)),
                owned=_INTEGER,
                free=_INTEGER,
                last_seen_s=_nullable(_NUMBER),
                linked=_BOOLEAN,
                protocol={**_nullable(_INTEGER), "description": "Version of the protocol on the link; null if none."},
                ignored={**_INTEGER, "description": "Its messages that this release does not know."},
            )
        )
    ),
    "Conflicts": _object(
        conflicts=_list_of(
            _object(first=_STRING, last=_STRING, peers=_STRINGS, leases=_LEASES, since=_STRING, advice=_STRING)
        )
    ),
    "Removal": _object(
        {
            "removed": _STRINGS,
            "taken": {**_INTEGER, "description": "Addresses that were taken over."},
            "without": {**_STRINGS, "description": "With `force`: hosts that did not answer."},
            "also": {**_STRINGS, "description": "Hosts that coordinated a removal at the same time."},
            "would_remove": _STRINGS,
            "would_take": _INTEGER,
            "in_use": _INTEGER,
            "hosts": _list_of(
                _object(peer=_STRING, last_heard_s=_nullable(_INTEGER), leases=_nullable(_INTEGER)),
            ),
            "must_answer": _STRINGS,
            "unreachable": _STRINGS,
        }
    ),
    "Heirs": _object(heirs={"type": "object", "additionalProperties": _INTEGER}),
    "Rejoin": _object(
        **{"from": _STRING},
        to=_nullable(_STRING),
        leases=_LEASES,
        becomes=_STRING,
        next=_STRING,
        once={**_STRING, "description": "The condition under which `next` is safe."},
    ),
    "Explanation": _object(
        address=_STRING,
        range={**_nullable(_STRING), "description": "null outside the cluster's ranges."},
        pool=_nullable(_STRING),
        owner={**_nullable(_STRING), "description": "The host that owns it in the ring."},
        leases={**_LEASES, "description": "Who has it. Several if it is in doubt."},
        free={**_nullable(_STRING), "description": "Without a lease: what becomes of the address."},
        past=_list_of(_object(lease=_STRING, id=_STRING, host=_STRING, since=_STRING, until=_STRING)),
        missing={**_STRINGS, "description": "Hosts that did not answer."},
        waits_for={**_STRINGS, "description": "A lease is ending, and these hosts have not confirmed that yet."},
    ),
    "Plan": _object(plan=_PLAN, version=_STRING),
    "Changes": _object(
        changes=_list_of(_object(name=_STRING, before=_nullable(_PLAN), after=_nullable(_PLAN))),
        notes={**_STRINGS, "description": "What the operator should know about the changes."},
        version=_STRING,
    ),
    "Usage": _object(
        usage=_list_of(
            _object(
                pool={**_STRING, "description": "Empty for the part of a range that belongs to no pool."},
                cidr=_STRING,
                managed=_BOOLEAN,
                **_COUNTS,
                leased_per_hour=_nullable(_NUMBER),
                full_in_hours=_nullable(_NUMBER),
                hosts=_list_of(_object(host=_STRING, reachable=_BOOLEAN, **_COUNTS)),
            )
        )
    ),
    "Groups": _object(
        groups=_list_of(
            _object(
                group=_STRING,
                addresses=_STRINGS,
                mode={**_STRING, "enum": ["majority", "available"]},
                host={**_STRING, "description": "Empty if it is on no host."},
                since=_nullable(_STRING),
                why=_STRING,
                others={**_STRINGS, "description": "Hosts that could take it over."},
            )
        ),
        voters=_list_of(_object(host=_STRING, reachable=_BOOLEAN)),
        drained={**_STRINGS, "description": "Hosts that have no groups until `ringipam drain --off`."},
    ),
    "Drained": _object(nowhere={**_STRINGS, "description": "Groups that no other host can have now."}),
    "Routes": _object(
        mode={**_STRING, "enum": ["direct", "export", "off"]},
        routes=_list_of(
            _object(
                prefix=_STRING,
                host={**_STRING, "description": "The host that has these addresses."},
                via={**_STRING, "description": "The address of that host; empty if there is none."},
                device=_STRING,
                problem={**_STRING, "description": "Why the route is missing; empty if it is installed."},
            )
        ),
        problems={**_STRINGS, "description": "What the daemon cannot change on its host, and what to do."},
    ),
    "Addresses": _object(
        addresses=_list_of(
            _object(
                address={**_STRING, "description": "An address, or a block as a CIDR."},
                pool=_STRING,
                state={**_STRING, "enum": ["reserved", "standby", "active", "unmanaged"]},
                since=_STRING,
                used_by={**_STRINGS, "description": "Processes, `by hand`, or the MAC address of another host."},
                problem={**_STRING, "description": "Why it is not ready; empty if it is."},
            )
        )
    ),
    "Overview": _object(
        rows=_list_of(
            _object(
                dict.fromkeys(("user", "machine", "class", "host"), _STRING),
                addresses=_INTEGER,
                oldest={**_STRING, "format": "date-time"},
                least_used={**_STRING, "description": "The address that was not used for the longest time, if any."},
                last_use={**_STRING, "description": "The day on which that was last seen on its network."},
            )
        ),
        unreachable={**_STRINGS, "description": "Hosts whose leases are missing, as they cannot be reached."},
    ),
    "Machines": _object(
        machines=_list_of(
            _object(
                machine=_STRING,
                mac=_STRING,
                addresses=_STRINGS,
                floating={**_STRINGS, "description": "Addresses of users that it also uses."},
            )
        ),
        servers={
            "type": "object",
            "additionalProperties": _STRINGS,
            "description": "Each host with a DHCP server, with the subnets that it serves.",
        },
    ),
    "Added": _object(added=_STRING, ranges=_STRINGS),
    "Resolved": _object(
        {"waits_for": {**_STRINGS, "description": "Hosts that have to be heard first, as they may have the address."}},
        resolved=_STRINGS,
    ),
    "History": _object(
        address=_STRING,
        history=_list_of(
            _object(
                at_ms={**_INTEGER, "description": "Milliseconds since 1970, by this host's clock."},
                first=_STRING,
                last=_STRING,
                before={**_STRING, "description": "The previous owner; empty if none."},
                owner=_STRING,
                epoch=_INTEGER,
                version=_INTEGER,
                writer=_STRING,
                source={**_STRING, "description": "The peer that reported the change, or this one."},
            )
        ),
    ),
    "Ready": _object(state=_STRING, reason=_nullable(_STRING)),
    "Done": _object(),
    "Error": _object(
        error=_object(
            {
                "holder": _object(id=_STRING, host=_STRING),
                "holders": _list_of(_object(host=_STRING, owned=_INTEGER, state=_STRING)),
            },
            code={**_STRING, "enum": sorted(STATUS_OF_ERROR)},
            message={**_STRING, "description": "One line that says what to do."},
        )
    ),
}


def document(routes: Iterable[Route], version: str) -> Schema:
    """Return the OpenAPI document for `routes`."""
    paths: dict[str, dict[str, Schema]] = {}
    for route in routes:
        paths.setdefault(route.path, {})[route.method.lower()] = _operation(route)
    return {
        "openapi": "3.1.0",
        "info": {"title": "ringipam", "version": version},
        "paths": paths,
        "components": {"schemas": with_old_fields(SCHEMAS)},
    }


def _operation(route: Route) -> Schema:
    in_path = re.findall(r"{(\w+)}", route.path)
    schema: Schema = {"properties": {}}
    if route.call is not None:
        (_,), found = schema_components([route.call])
        schema = found[route.call.__name__]
    properties: dict[str, Schema] = {**dict.fromkeys(in_path, _STRING), **schema["properties"]}
    others = {name: about for name, about in properties.items() if name not in in_path}
    required = [name for name in schema.get("required", ()) if name not in in_path]
    operation: Schema = {
        "operationId": "-".join([route.method.lower(), *re.findall(r"\w+", route.path)]),
        "summary": route.summary,
        "parameters": [_parameter(name, "path", properties[name], True) for name in in_path],
        "responses": {
            **{str(code): _answer(code, what) for code, what in route.answers.items()},
            "default": _refusal(route),
        },
    }
    if route.raw:
        operation["requestBody"] = {"required": True, "content": {"application/octet-stream": {}}}
    elif route.method in ("GET", "DELETE"):
        operation["parameters"] += [_parameter(name, "query", others[name], name in required) for name in others]
    elif others:
        body = {"type": "object", "properties": others, "required": required, "additionalProperties": False}
        operation["requestBody"] = {"required": bool(required), "content": _json(body)}
        if route.method == "PUT" and "timeout_s" in others:  # all fields can be in the query, but clients use this one
            operation["parameters"].append(_parameter("timeout_s", "query", others["timeout_s"], False))
    return operation


def _parameter(name: str, where: str, schema: Schema, required: bool) -> Schema:
    return {"name": name, "in": where, "required": required, "schema": schema}


def _answer(status: int, what: str) -> Schema:
    answer: Schema = {"description": HTTPStatus(status).phrase}
    if what:
        answer["content"] = {what: {}} if "/" in what else _json({"$ref": f"#/components/schemas/{what}"})
    return answer


def _refusal(route: Route) -> Schema:
    if route.raw:
        return {"description": "An error in the caller's own protocol.", "content": {"application/json": {}}}
    if route.refuse is refusal:
        return {"description": "An error.", "content": _json({"$ref": "#/components/schemas/Error"})}
    return {"description": "An error as one line of text.", "content": {"text/plain": {}}}


def _json(schema: Schema) -> Schema:
    return {"application/json": {"schema": schema}}
