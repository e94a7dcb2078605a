"""A program that adds and revokes tokens on all hosts, so that there are always deletions to forget."""

from ringipam.core.documents.kinds import TOKENS
from ringipam.features.tenants.requests import AddToken, RevokeToken, StoreToken
from ringipam.features.tenants.tokens import digest
from sim.assembly import World

PAUSE_MS = 100, 3_000
IDS = 12
"""There are few ids, so that a forgotten name is used again, also on two hosts at once."""


class Deleter:
    def __init__(self, world: World, until_ms: int) -> None:
        self._world = world
        self._until_ms = until_ms
        self._rng = world.stream("tokens")
        self._pause()

    def _pause(self) -> None:
        if self._world.loop.now < self._until_ms:
            self._world.act_after(self._rng.between(*PAUSE_MS), self._change)

    def _change(self) -> None:
        host = self._rng.pick(list(self._world.hosts.values()))
        token_id = f"{self._rng.below(IDS):012x}"
        if host.peer is not None and TOKENS.name(token_id) in host.peer.shared.contents:
            self._world.ask(host.name, RevokeToken(token_id))
        elif host.peer is not None:
            self._world.ask(host.name, StoreToken(AddToken("ci", "read"), token_id, digest(token_id.encode())))
        self._pause()
