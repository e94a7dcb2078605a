"""Reads which Docker networks and tenants are apart, for the features that follow that. The core itself does not."""

from ringipam.core.documents.kinds import DOCKER_SETTINGS, TENANT_SETTINGS, TENANTS
from ringipam.core.documents.shared import SharedDocuments
from ringipam.core.documents.told import told, told_version
from ringipam.core.state import State
from ringipam.model.apart import OF_DOCKER, OF_TENANTS, Apart, Setting, docker_names, subnets_of_tenants
from ringipam.model.plan import POOL_PREFIX

DOCKER_NETWORKS = "docker-networks"
"""The kind of list in which each host tells `SUBNET=NAME`."""
DOCUMENTS = DOCKER_SETTINGS.prefix, TENANT_SETTINGS.prefix, TENANTS.prefix
"""The documents of the plan that decide what is apart, beside the pools of tenants."""


def closes_docker(shared: SharedDocuments) -> bool:
    return DOCKER_SETTINGS.value(shared.contents.get(OF_DOCKER, "")) != Setting(apart=False)


def apart_version(state: State) -> object:
    pools = state.shared.changes((POOL_PREFIX,)) if state.shared.live(TENANTS.prefix) else 0
    return state.shared.changes(DOCUMENTS), pools, told_version(state, DOCKER_NETWORKS)


class CurrentApart:
    """A call returns the same object until one of its documents changes."""

    def __init__(self) -> None:
        self._apart = Apart()
        self._version: object = None

    def __call__(self, state: State) -> Apart:
        if self._version != (version := (state, apart_version(state))):
            shared = state.shared
            is_open = TENANT_SETTINGS.value(shared.contents.get(OF_TENANTS, "")) == Setting(apart=False)
            tenants = {} if is_open else dict(shared.of(TENANTS).items())
            lists = told(state, DOCKER_NETWORKS) if closes_docker(shared) else {}
            docker = {peer: docker_names(words) for peer, words in lists.items()}
            self._apart = Apart(subnets_of_tenants(tenants, state.planned.plan.pool), docker)
            self._version = version
        return self._apart
