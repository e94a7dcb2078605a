"""`open_node`: a member of the ring in the process of a program. It hands out addresses, and does nothing else."""

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import replace

from ringipam import features
from ringipam.api.node import Node
from ringipam.host import open_network
from ringipam.host.moves import following_moves
from ringipam.model.arguments import wrong_type
from ringipam.model.config import ARGUMENTS, Config
from ringipam.model.flags import naming_arguments
from ringipam.model.networks import TAG
from ringipam.model.options import FOR_WHOLE_HOSTS, options_in_use
from ringipam.node import node
from ringipam.node.environment import Environment
from ringipam.node.ratelimit import Log
from ringipam.node.thread import is_under_trio
from ringipam.node.threaded import in_thread

BLIND = "this process cannot read the addresses of its host, and may issue them or those of other devices"


@asynccontextmanager
async def open_node(
    config: Config, environment: Environment = node.DEFAULT_ENVIRONMENT, log: Log = node.logger
) -> AsyncIterator[Node]:
    """Hand out addresses in this process during the `async with` block, under asyncio or trio. It needs no root.

    Like a daemon, the node joins the ring of its `peers`, and looks for other users of addresses. It has no routes,
    tunnels, networks, names or socket, and warns of options that ask for them: `open_host` has those. Under asyncio it
    runs in a thread of its own. In a forked child, its methods raise NotReadyError.

    Raises RequestError if it cannot listen or its credentials cannot be used, and StoreError if the data directory
    cannot be used or belongs to another peer. At the end of the block, all decisions are made durable, and pending
    requests get NotReadyError.
    """
    if not isinstance(config, Config):
        raise wrong_type("config", "a Config", config)
    opened = node.ungrouped(_looking_around(config, environment, log))
    if not is_under_trio():
        opened = in_thread(opened)
    async with opened as running:
        yield running


@asynccontextmanager
async def _looking_around(config: Config, environment: Environment, log: Log) -> AsyncIterator[node.Node]:
    opened = node.open_node(_for_addresses_only(config), environment, log, features.rules())
    async with AsyncExitStack() as stack:
        with naming_arguments(ARGUMENTS):
            running = await stack.enter_async_context(opened)
        running.restrict = _for_addresses_only
        ignored = options_in_use(config, FOR_WHOLE_HOSTS)
        if TAG in config.tags:
            ignored.append(f"the tag {TAG}")
        if ignored:
            warning = _ignoring(ignored)
            log.warning("%s", warning)
            running.warning_sources.append(lambda: [warning])
        try:
            await stack.enter_async_context(open_network(running, only_looks=True))
        except* OSError:  # a sandbox may forbid netlink
            log.warning("%s", BLIND)
            running.warning_sources.append(lambda: [BLIND])
        await stack.enter_async_context(following_moves(running))
        yield running


def _for_addresses_only(config: Config) -> Config:
    """The node must not tell other hosts or `status` of work that it does not do.

    Without the tag of the networks, it gets no address of a network. `tunnels` stays: a ring that it founds has tunnels
    between its whole hosts.
    """
    return replace(
        config,
        routes=config.routes and "off",
        tags=tuple(tag for tag in config.tags if tag != TAG),
        kubernetes_peers=False,
        kubernetes_remove_deleted=False,
    )


def _ignoring(options: list[str]) -> str:
    unencrypted = ", and encrypts no packet of a guest" if "tunnels" in options else ""
    return f"open_node only hands out addresses, so it ignores {', '.join(options)}{unencrypted}: use open_host"
