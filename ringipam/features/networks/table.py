"""The table that carries out `may_reach` (model/zones.py), in the language of nftables. It does no I/O.

The chain `zones` comes after the translation of published ports, and before routing. A packet between hosts meets it
twice. It tests networks, tenants and projects, in the order of `may_reach`.

Outside networks, answers pass before their source is checked: a container with two interfaces answers by its default
route, from the address of the other interface.
"""

from collections.abc import Collection
from typing import NamedTuple

from ringipam.features.networks.apart_filter import NOT_FORWARDED, ProjectFilter, Rules
from ringipam.features.networks.filter import Filter
from ringipam.features.networks.subnet_sets import SubnetSet
from ringipam.kernel.filter.hooks import Chain
from ringipam.model.address import parse_cidr
from ringipam.model.networks import Network, Networks

OPEN = "ct state established,related accept", "ct status dnat accept"
"""A translated packet is for a published port, or a Service of Kubernetes."""
NO_RULES = Rules([], [], [], [])


class ZonesTable(NamedTuple):
    base: Filter
    tenants: Rules = NO_RULES
    projects: Rules = NO_RULES
    is_needed: bool = True

    def content(self) -> str:
        sets = self.base.sets()
        return self.chains(sets) + "".join(named.declaration(keys) for named, keys in sets.items())

    def chains(self, sets: Collection[SubnetSet]) -> str:
        """Return the chains that look into these sets. With nothing to keep apart, they only seal."""
        if not self.is_needed:
            return ""
        base = self.base
        if not base.networks:
            sets = ()
        new = [*base.new(sets), *self.tenants.new, *self.projects.new]
        chains = [base.into_network(sets), *self.tenants.chains, *self.projects.chains]
        if base.networks:
            chains.append(Chain.ZONES.text([*NOT_FORWARDED, *base.forged(sets), *OPEN, *new]))
        elif self.tenants.new:
            chains.append(Chain.ZONES.text([*OPEN, *NOT_FORWARDED, *new]))
        elif new:
            chains.append(Chain.ZONES.text([*OPEN, *new]))
        if crossing := [*base.crossing(sets), *self.tenants.crossing]:
            chains.append(Chain.SERVICES.text(crossing))
        vouched: list[str] = []
        if base.networks or self.projects.new:
            vouched += *base.seal.sealing_all("ct status dnat"), *self.projects.vouched
        return "".join(chains) + base.seal.chains(vouched)


def sample() -> str:
    """Return rules of every kind, to find out whether this host can have them."""
    networks = Networks({"sample": Network(("198.51.100.0/24",))})
    projects = Networks({"sample": Network(("198.51.101.0/24",))})
    base = Filter(networks, [parse_cidr("198.51.0.0/16").range], uplinks=["lo"])
    return ZonesTable(base, projects=ProjectFilter(base, projects).rules()).content()
