"""The list of features. Each is a folder here, which nothing else imports by name (CONTRIBUTING.md)."""

from importlib import import_module
from importlib.util import find_spec
from types import ModuleType
from typing import Any, Literal

FEATURES = (
    "by_routes",
    "routes",
    "networks",
    "sources",
    "virtual",
    "spares",
    "machines",
    "importing",
    "podman",
    "dns",
    "pods",
    "guests",
    "nodes",
    "retiring",
    "tenants",
    "names",
    "setup",
    "page",
)


def modules(kind: Literal["requests", "messages", "rules", "host", "cli"]) -> list[ModuleType]:
    """Import the file of this kind from each feature that has one."""
    names = (f"{__name__}.{feature}.{kind}" for feature in FEATURES)
    return [import_module(name) for name in names if find_spec(name)]


def rules() -> list[Any]:
    """What a `Peer` is handed to run all features."""
    return [module.add_parts for module in modules("rules")]
