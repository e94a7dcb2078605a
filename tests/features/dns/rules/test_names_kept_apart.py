"""A container finds no name of another tenant or Docker network, and no machine in place of a container."""

from dataclasses import replace
from typing import Any

import pytest
from support.holders import leased
from support.verbs import answer, restart

from ringipam.api.cluster import Apply, Prime
from ringipam.api.leases import Allocate, AllocateBlock
from ringipam.core.documents.told import Tell
from ringipam.core.plan.apart import DOCKER_NETWORKS
from ringipam.features.dns.requests import NameContainers, ServeNames
from ringipam.model.address import parse_address
from ringipam.model.endpoint import Endpoint
from ringipam.model.networks import TAG
from ringipam.model.plan import read_plan
from sim.assembly import World

pytestmark = pytest.mark.feature("networks")
AGREED_MS = 3_000
POOLS = {
    "acme": {"cidr": "10.0.1.0/24"},
    "globex": {"cidr": "10.0.2.0/24"},
    "acme-shared": {"cidr": "10.0.3.0/24", "hosts": [TAG]},
    "globex-shared": {"cidr": "10.0.4.0/24", "hosts": [TAG]},
}
PLAN = {"pool": POOLS, "network": {"shared": {"subnets": ["10.0.3.0/24", "10.0.4.0/24"]}}}
TENANTS = {"tenant": {name: {"pools": [name, f"{name}-shared"]} for name in ("acme", "globex")}}


class Site:
    """h1 serves DNS."""

    def __init__(self, plan: dict[str, Any]) -> None:
        self.world = World(1, 2, "10.0.0.0/16", "consensus=2", copies=2, start=False, checked=False)
        for host in self.world.hosts.values():
            host.settings = replace(host.settings, tags=(TAG,))
            host.start()
        answer(self.world, "h1", Prime(10_000))
        self.world.run_for(AGREED_MS)
        self.apply(plan)
        self.serve()

    def serve(self) -> None:
        self.lookups = answer(self.world, "h1", ServeNames("ringipam.internal")).lookups

    def apply(self, plan: dict[str, Any]) -> None:
        answer(self.world, "h1", Apply(read_plan(plan)))
        self.world.run_for(AGREED_MS)

    def start(self, host: str, holder: str, pool: str = "", name: str = "") -> int:
        labels = {"dns": name} if name else {}
        return leased(answer(self.world, host, Allocate(holder, None, 9_000, labels=labels, pool=pool))).at

    def docker(self, host: str, *names: str) -> list[int]:
        """Make Docker networks, each with a container `db`. Returns the addresses of the containers."""
        blocks = [leased(answer(self.world, host, AllocateBlock(f"b{name}", 26, None, 9_000))) for name in names]
        words = tuple(f"{lease.block}={name}" for lease, name in zip(blocks, names, strict=True))
        answer(self.world, host, Tell(DOCKER_NETWORKS, words))
        endpoints = {lease.at + 2: Endpoint(frozenset(), frozenset({"db"})) for lease in blocks}
        answer(self.world, host, NameContainers(endpoints))
        return list(endpoints)

    def seen(self, asker: int, **kind: bool) -> Any:
        self.world.run_for(AGREED_MS)
        return self.lookups.seen_from(asker, is_host=False, **kind)


@pytest.mark.feature("tenants")
def test_a_tenant_finds_its_own_names_and_those_of_no_tenant() -> None:
    site = Site(PLAN | TENANTS)
    acme, globex, plain = (site.start("h2", f"c-{pool}", pool, "db") for pool in ("acme", "globex", ""))
    user = site.start("h2", "user:globex/bob", "globex", "db")
    shared = site.start("h2", "c-shared", "globex-shared", "db")

    app = site.seen(site.start("h1", "app", "acme"))
    assert app.addresses("db") == {acme, plain}
    assert (app.name(globex), app.name(user), app.name(acme)) == ("", "", "c-acme")
    assert site.seen(site.start("h1", "resolver")).addresses("db") == {acme, globex, plain, user}
    assert site.seen(site.start("h1", "guest", "acme-shared")).addresses("db") == {shared}

    site.apply(PLAN | TENANTS | {"all": {"tenants": {"apart": False}}})
    assert site.seen(site.start("h1", "app", "acme")).addresses("db") == {acme, globex, plain, user}


def test_a_container_of_docker_finds_the_networks_of_its_own_name() -> None:
    site = Site({})
    shop, blog, new = site.docker("h2", "shop", "blog", "")
    own_shop, own_new = site.docker("h1", "shop", "")
    ordinary = parse_address("172.18.0.2")

    assert site.seen(own_shop).addresses("db") == {shop, own_shop}
    assert site.seen(own_shop).name(blog) == ""
    assert site.seen(own_new).addresses("db") == set()
    assert site.seen(site.start("h1", "pod")).addresses("db") == {shop, blog, new, own_shop, own_new}
    answer(site.world, "h2", NameContainers({shop: Endpoint(frozenset({"shop-db"}))}))
    assert site.seen(ordinary).addresses("shop-db") == {shop}
    assert site.seen(ordinary, is_ordinary_docker=True).addresses("shop-db") == set()

    site.apply({"docker": {"networks": {"apart": False}}})
    assert site.seen(own_new).addresses("shop-db") == {shop}


def test_a_container_of_the_network_hides_a_machine_of_its_name() -> None:
    site = Site(PLAN)
    app = site.start("h1", "app", "acme-shared")
    machine = site.start("h1", "machine:db")
    device = site.start("h1", "machine:other", name="printer")
    assert site.seen(app).addresses("db") == {machine}

    container = site.start("h2", "db", "acme-shared")
    assert (site.seen(app).addresses("db"), site.seen(app).addresses("printer")) == ({container}, {device})
    assert site.seen(site.start("h1", "plain")).addresses("db") == {machine}

    restart(site.world, "h1")
    site.serve()
    for _ in range(60):  # also while the names of h2 are on their way
        assert machine not in site.lookups.seen_from(app, is_host=False).addresses("db")
        site.world.run_for(50)

    site.world.crash("h2")
    site.world.run_for(15_000)
    assert site.seen(app).addresses("db") == {container}


def test_a_container_of_a_docker_network_hides_a_machine_of_its_name() -> None:
    site = Site({})
    site.start("h1", "machine:db")
    (far,), (near,) = site.docker("h2", "shop"), site.docker("h1", "shop")

    assert site.seen(near).addresses("db") == {far, near}
