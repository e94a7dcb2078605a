"""Runs a node with all features in the process of a program."""

from __future__ import annotations

from contextlib import AbstractAsyncContextManager

from ringipam import features
from ringipam.model.config import Config
from ringipam.node import node
from ringipam.node.environment import Environment
from ringipam.node.ratelimit import Log


def open_node(
    config: Config, environment: Environment = node.DEFAULT_ENVIRONMENT, log: Log = node.logger
) -> AbstractAsyncContextManager[node.Node]:
    """Run a node during the `async with` block.

    Raises RequestError if it cannot listen or its credentials cannot be used, and StoreError if the data directory
    cannot be used or belongs to another peer. At the end of the block, all decisions are made durable, and pending
    requests get NotReadyError.
    """
    return node.open_node(config, environment, log, features.rules())
