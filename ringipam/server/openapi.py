"""Generates the OpenAPI 3.1 document from the routes. msgspec writes the schemas of requests and answers."""

import re
from collections.abc import Sequence
from http import HTTPStatus
from typing import Annotated, Any

from msgspec import UNSET, Meta, UnsetType, json

from ringipam import errors
from ringipam.api.leases import AllLeased, Leased, LeaseList, LeaseReport, LeasesReport
from ringipam.api.request import Report, about, in_path
from ringipam.server.routes import Route
from ringipam.server.v1 import STATUS_OF_ERROR, refusal

Schema = dict[str, Any]

REFERENCE = "#/components/schemas/{name}"
TOKEN = {
    "type": "http",
    "scheme": "bearer",
    "description": (
        "Over TCP, send `Authorization: Bearer TOKEN` with a token of `ringipam token add`, `--http-token-file` or"
        " `--http-read-token-file`. Its role must include the `x-permission` of the operation. The unix socket needs no"
        " token, nor does a daemon that has none. A daemon with `--http-ca` also demands a client certificate."
    ),
}
UNAUTHORIZED = {"description": "The token is missing, wrong, expired or revoked.", "content": {"text/plain": {}}}


class DoneReport(Report):
    pass


class HolderReport(Report):
    id: str
    host: str


class OwnerReport(Report):
    host: str
    owned: int
    state: str


class ReasonReport(Report):
    code: Annotated[str, Meta(extra_json_schema={"enum": sorted(STATUS_OF_ERROR)})]
    message: Annotated[str, about("One line that says what to do.")]
    holder: HolderReport | UnsetType = UNSET
    holders: list[OwnerReport] | UnsetType = UNSET


class ErrorReport(Report):
    error: ReasonReport


REPORTS: dict[type, type] = {
    Leased: LeaseReport,
    AllLeased: LeasesReport,
    LeaseList: LeasesReport,
    type(None): DoneReport,
}
"""The JSON of the answers that are no reports."""


def document(routes: Sequence[Route], version: str) -> Schema:
    """Return the OpenAPI document for `routes`."""
    paths: dict[str, dict[str, Schema]] = {}
    for route in routes:
        paths.setdefault(route.path, {})[route.method.lower()] = _operation(route)
    reports = [REPORTS.get(what, what) for route in routes for what in route.answers.values() if isinstance(what, type)]
    found = {
        "openapi": "3.1.0",
        "info": {"title": "ringipam", "version": version},
        "paths": paths,
        "security": [{"token": []}, {}],  # the empty one stands for the callers that need none
        "components": {
            "schemas": json.schema_components([*reports, ErrorReport], ref_template=REFERENCE)[1],
            "securitySchemes": {"token": TOKEN},
        },
    }
    # The schema of the class `RingReport` is called `Ring`.
    renamed: Schema = json.decode(json.encode(found).replace(b'Report"', b'"'))
    return renamed


def _operation(route: Route) -> Schema:
    named = in_path(route.path)
    schema: Schema = {"properties": {}}
    if route.form is not None:
        (form,), structs = json.schema_components([route.form], ref_template="{name}")
        schema = _inlined(form, structs)
    for field in schema["properties"].values():
        if field.get("default", "") is None:  # it can be left out, but it cannot be null
            del field["default"]
    properties: dict[str, Schema] = {**{name: {"type": "string"} for name in named}, **schema["properties"]}
    others = {name: about for name, about in properties.items() if name not in named}
    required = [name for name in schema.get("required", ()) if name not in named]
    operation: Schema = {
        "operationId": "-".join([route.method.lower(), *re.findall(r"\w+", route.path)]),
        "summary": route.summary,
        "x-permission": route.permission,
        "parameters": [_parameter(name, "path", properties[name], required=True) for name in named],
        "responses": {
            **{str(code): _answer(code, what) for code, what in route.answers.items()},
            **({} if route.permission == "public" else {"401": UNAUTHORIZED}),
            "default": _refusal(route),
        },
        **({"security": []} if route.permission == "public" else {}),
        **({"x-once": True} if route.once else {}),
    }
    if description := _for_http(route.description):
        operation["description"] = description
    if route.raw:
        operation["requestBody"] = {"required": True, "content": {"application/octet-stream": {}}}
    elif route.method in ("GET", "DELETE"):
        operation["parameters"] += [_parameter(name, "query", others[name], name in required) for name in others]
    elif others:
        body = {"type": "object", "properties": others, "required": required, "additionalProperties": False}
        operation["requestBody"] = {"required": bool(required), "content": _json(body)}
        if route.method == "PUT" and "timeout_s" in others:  # all fields can be in the query, but clients use this one
            operation["parameters"].append(_parameter("timeout_s", "query", others["timeout_s"], required=False))
    return operation


def _for_http(docstring: str) -> str:
    """Return the paragraphs of a docstring, with the code and status of each error in place of its class."""

    def code_and_status(name: re.Match[str]) -> str:
        code = getattr(errors, name[0]).code
        return f"`{code}` ({STATUS_OF_ERROR[code].value})"

    paragraphs = (" ".join(paragraph.split()) for paragraph in docstring.strip().split("\n\n"))
    return re.sub(r"\b[A-Z]\w+Error\b", code_and_status, "\n\n".join(paragraphs))


def _inlined(schema: Any, structs: dict[str, Schema]) -> Any:
    """Return a schema with the structs in place of the references to them."""
    if isinstance(schema, list):
        return [_inlined(subschema, structs) for subschema in schema]
    if not isinstance(schema, dict):
        return schema
    whole = structs[schema["$ref"]] if "$ref" in schema else schema
    return {key: _inlined(value, structs) for key, value in whole.items()}


def _parameter(name: str, where: str, schema: Schema, required: bool) -> Schema:
    return {"name": name, "in": where, "required": required, "schema": schema}


def _answer(status: int, what: type | str) -> Schema:
    answer: Schema = {"description": HTTPStatus(status).phrase}
    if what:
        answer["content"] = {what: {}} if isinstance(what, str) else _report(REPORTS.get(what, what))
    return answer


def _report(kind: type) -> Schema:
    return _json({"$ref": REFERENCE.format(name=kind.__name__)})


def _refusal(route: Route) -> Schema:
    if route.raw:
        return {"description": "An error in the caller's own protocol.", "content": {"application/json": {}}}
    if route.refuse is refusal:
        return {"description": "An error.", "content": _report(ErrorReport)}
    return {"description": "An error as one line of text.", "content": {"text/plain": {}}}


def _json(schema: Schema) -> Schema:
    return {"application/json": {"schema": schema}}
