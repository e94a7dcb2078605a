"""Reads the zones from a peer's state, for the features that follow them. The core itself does not."""

from ringipam.core.documents.kinds import TENANT_SETTINGS, TENANTS
from ringipam.core.documents.told import told
from ringipam.core.plan.apart import DOCKER_NETWORKS, apart_version, closes_docker
from ringipam.core.plan.networks import CurrentNetworks
from ringipam.core.state import State
from ringipam.model.apart import OF_TENANTS, Setting, docker_names
from ringipam.model.networks import Network, Networks
from ringipam.model.zones import Zones, projects_of


class CurrentZones:
    """A call reads only what has changed, so it is cheap enough for each question.

    The result lacks `unrouted` and `hosts`, which only the routes know.
    """

    def __init__(self) -> None:
        self._networks = CurrentNetworks()
        self._apart = Zones()
        self._version: object = None

    def __call__(self, state: State) -> Zones:
        version = state, apart_version(state)
        if version != self._version:
            projects = projects_of(map(docker_names, told(state, DOCKER_NETWORKS).values()))
            is_apart = closes_docker(state.shared)
            self._apart = Zones(tenants=_tenants(state), projects=projects, are_projects_apart=is_apart)
            self._version = version
        networks = self._networks(state.shared)
        return self._apart._replace(ranges=state.ranges.all, networks=networks, virtual=state.planned.group_at)


def _tenants(state: State) -> Networks:
    """A pool that is withheld from its tenant counts too, as its containers still run."""
    if TENANT_SETTINGS.value(state.shared.contents.get(OF_TENANTS, "")) == Setting(apart=False):
        return Networks()
    pools = state.planned.plan.pool
    tables = {
        name: Network(tuple(pools[pool].cidr for pool in tenant.pools if pool in pools))
        for name, tenant in state.shared.of(TENANTS).items()
    }
    return Networks(tables)
