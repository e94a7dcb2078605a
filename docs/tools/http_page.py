"""Turns the OpenAPI document into the Markdown of the page "HTTP reference"."""

import json
from collections.abc import Iterator
from typing import Any

from ringipam import features
from ringipam.api.request import OPERATIONS
from ringipam.runtimes.cni import service
from ringipam.server import openapi, v1
from ringipam.server.api import Api
from ringipam.server.openapi import Schema
from ringipam.version import __version__

LIMITS = {
    "minimum": "at least {}",
    "exclusiveMinimum": "more than {}",
    "maximum": "at most {}",
    "maxLength": "up to {} characters",
    "maxItems": "up to {} items",
    "default": "default `{}`",
}


def document() -> Schema:
    """Return the document that a daemon serves. No route is called, so none needs a node."""
    features.modules("requests")
    views = [v1.daemon_view(operation.kind, sentinel("show")) for operation in OPERATIONS if operation.daemon]
    api = Api(sentinel("node"), __version__, [service.route(sentinel("plugin")), *views])
    return openapi.document(api.routes, __version__)


def render() -> str:
    found = document()
    blocks = ["## Authentication", found["components"]["securitySchemes"]["token"]["description"]]
    for title, own in (("Requests", True), ("Weave Net's paths", False)):
        blocks.append(f"## {title}")
        for path, operations in sorted(found["paths"].items()):
            if path.startswith(("/v1/", "/healthz", "/readyz", "/metrics")) == own:
                for method, operation in operations.items():
                    blocks += [f"### `{method.upper()} {path}`", *_operation(operation)]
    blocks.append("## Objects")
    for name, schema in sorted(found["components"]["schemas"].items()):
        blocks += [f"### {name}", schema.get("description", ""), _table(_fields(schema))]
    return "".join(f"\n{block}\n" for block in blocks if block)


def _operation(operation: Schema) -> Iterator[str]:
    yield f"{operation['summary']} Permission: `{operation['x-permission']}`."
    yield operation.get("description", "")
    if operation.get("x-once"):
        yield "Do not [repeat it](http.md#repeating-a-request) blindly after a lost answer."
    rows = [_row(one["name"], one["schema"], one["required"], one["in"]) for one in operation["parameters"]]
    for content in operation.get("requestBody", {}).get("content", {}).values():
        rows += _fields(content.get("schema", {}), "body")
    yield _table(rows)
    answers = []
    for status, answer in operation["responses"].items():
        contents = answer.get("content", {}).items()
        kinds = [_type(content["schema"]) if "schema" in content else f"`{kind}`" for kind, content in contents]
        answers.append(" ".join([f"- {'otherwise' if status == 'default' else status}:", *(kinds or ["no body"])]))
    yield "\n".join(answers)


def _fields(schema: Schema, place: str = "", prefix: str = "") -> list[str]:
    """Return a row for each field, and for the fields of the objects in it that have no name."""
    rows = []
    for name, field in schema.get("properties", {}).items():
        rows.append(_row(prefix + name, field, name in schema.get("required", ()), place))
        rows += _fields(field, place, f"{prefix}{name}.") + _fields(_items(field), place, f"{prefix}{name}[].")
    return rows


def _items(schema: Schema) -> Schema:
    return schema.get("items") or {}


def _row(name: str, schema: Schema, required: bool, place: str) -> str:
    limits = [text.format(json.dumps(schema[key])) for key, text in LIMITS.items() if key in schema]
    notes = [f"in the {place}"] * bool(place) + ["optional"] * (not required) + limits
    about = " ".join(schema.get("description", "").split()).replace("|", "\\|")
    return f"| `{name}` | {'; '.join([_type(schema), *notes])} | {about} |"


def _type(schema: Any) -> str:
    if "$ref" in schema:
        name = schema["$ref"].rpartition("/")[2]
        return f"[{name}](#{name.lower()})"
    if "anyOf" in schema:
        return " or ".join(map(_type, schema["anyOf"]))
    if "enum" in schema:
        return " or ".join(f"`{json.dumps(value)}`" for value in schema["enum"])
    if "prefixItems" in schema:
        return f"list: {', '.join(map(_type, schema['prefixItems']))}"
    if _items(schema):
        return f"list of {_type(schema['items'])}"
    if schema.get("additionalProperties"):
        return f"map to {_type(schema['additionalProperties'])}"
    return str(schema.get("type", "any"))


def _table(rows: list[str]) -> str:
    return "\n".join(["| field | type | |", "|---|---|---|", *rows]) if rows else ""
