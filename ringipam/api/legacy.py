"""The old names that programs and pickles of earlier releases use. Nothing in ringipam imports this file."""

from __future__ import annotations

from contextlib import AbstractAsyncContextManager

from ringipam.api.config import Config
from ringipam.api.families import IPV6, WITH_OLD_FIELDS, add_old_fields, of_family
from ringipam.api.interface import Interface
from ringipam.api.node import Node, OneFamily
from ringipam.model.config import Config as BaseConfig

__all__ = [
    "IPV6",
    "WITH_OLD_FIELDS",
    "Config",
    "DualStack",
    "Interface",
    "OneFamily",
    "add_old_fields",
    "of_family",
    "open_dual_stack",
]

DualStack = Node


def open_dual_stack(config: BaseConfig) -> AbstractAsyncContextManager[Node]:
    """Old: the same as `open_node`."""
    from ringipam.library import open_node  # here, as a program that only loads a pickle needs no node

    return open_node(config)
