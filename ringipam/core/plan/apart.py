"""Reads which Docker networks and tenants are apart, for the features that follow that. The core itself does not."""

from ringipam.core.members.told import told, told_version
from ringipam.core.state import State
from ringipam.model.apart import DOCUMENTS, OF_DOCKER, TENANTS, Apart, docker_names, is_apart, subnets_of_tenants
from ringipam.model.plan import POOL_PREFIX

DOCKER_NETWORKS = "docker-networks"
"""The kind of list in which each host tells `SUBNET=NAME`."""


def apart_version(state: State) -> object:
    pools = state.shared.changes((POOL_PREFIX,)) if state.shared.live(TENANTS) else 0
    return state.shared.changes(DOCUMENTS), pools, told_version(state, DOCKER_NETWORKS)


class CurrentApart:
    """A call returns the same object until one of its documents changes."""

    def __init__(self) -> None:
        self._apart = Apart()
        self._version: object = None

    def __call__(self, state: State) -> Apart:
        if self._version != (version := (state, apart_version(state))):
            kinds = (state.shared.live(kind) for kind in DOCUMENTS)
            contents = {name: text for kind in kinds for name, text in kind.items()}
            closes_docker = is_apart(contents, OF_DOCKER)
            lists = told(state, DOCKER_NETWORKS) if closes_docker else {}
            docker = {peer: docker_names(words) for peer, words in lists.items()}
            self._apart = Apart(subnets_of_tenants(contents, state.planned.plan.pool), docker, closes_docker)
            self._version = version
        return self._apart
