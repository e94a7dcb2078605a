"""Reads which Docker networks and tenants are apart, for the features that follow that. The core itself does not."""

from __future__ import annotations

from ringipam.core.members.told import told, told_version
from ringipam.core.state import State
from ringipam.model.apart import DOCUMENTS, OF_DOCKER, Apart, docker_names, is_apart, subnets_of_tenants

DOCKER_NETWORKS = "docker-networks"
"""The kind of list in which each host tells `SUBNET=NAME`."""


def apart_version(state: State) -> object:
    return state.shared.hash_of(DOCUMENTS), told_version(state, DOCKER_NETWORKS)


class CurrentApart:
    """A call returns the same object until one of its documents changes."""

    def __init__(self) -> None:
        self._apart = Apart()
        self._version: object = None

    def __call__(self, state: State) -> Apart:
        if self._version != (version := apart_version(state)):
            contents = state.shared.contents
            closes_docker = is_apart(contents, OF_DOCKER)
            lists = told(state, DOCKER_NETWORKS) if closes_docker else {}
            docker = {peer: docker_names(words) for peer, words in lists.items()}
            self._apart = Apart(subnets_of_tenants(contents, state.planned.plan.pool), docker, closes_docker)
            self._version = version
        return self._apart
