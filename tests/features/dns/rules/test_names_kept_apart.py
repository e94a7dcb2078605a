"""A container finds only the names that it may reach, and of these the nearest."""

from dataclasses import replace
from typing import Any

import pytest
from support.holders import leased
from support.verbs import answer, restart

from ringipam.api.cluster import Apply, Prime
from ringipam.api.leases import Allocate, AllocateBlock, Release
from ringipam.core.documents.told import Tell
from ringipam.core.plan.apart import DOCKER_NETWORKS
from ringipam.features.dns import candidates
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

    def seen(self, asker: int, **kind: Any) -> Any:
        self.world.run_for(AGREED_MS)
        return self.lookups.seen_from(asker, is_host=False, **kind)


@pytest.mark.feature("tenants")
def test_a_tenant_finds_its_own_names_and_those_of_no_tenant() -> None:
    site = Site(PLAN | TENANTS)
    acme, globex, plain = (site.start("h2", f"c-{pool}", pool, "db") for pool in ("acme", "globex", ""))
    user = site.start("h2", "user:globex/bob", "globex", "db")
    shared = site.start("h2", "c-shared", "globex-shared", "db")

    app = site.seen(site.start("h1", "app", "acme"))
    assert app.addresses("db") == {acme}
    assert (app.name(globex), app.name(user), app.name(acme)) == ("", "", "c-acme")
    assert site.seen(site.start("h1", "resolver")).addresses("db") == {plain}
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
    assert site.seen(own_new).addresses("db") == {own_new}
    assert site.seen(site.start("h1", "pod")).addresses("db") == {shop, blog, new, own_shop, own_new}
    answer(site.world, "h2", NameContainers({shop: Endpoint(frozenset({"shop-db"}))}))
    assert site.seen(ordinary, is_neighbour=True).addresses("shop-db") == {shop}
    assert site.seen(ordinary).addresses("shop-db") == set()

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


def test_a_container_finds_the_names_of_all_its_networks_before_its_engine_has_listed_it() -> None:
    site = Site({})
    back, front, _ = site.docker("h2", "back", "front", "other")
    in_back, in_front = (address + 1 for address in site.docker("h1", "back", "front"))
    answer(site.world, "h1", NameContainers({}))

    assert site.seen(in_back, together={in_back, in_front}).addresses("db") == {back, front}
    assert site.seen(in_back, together={in_back, parse_address("172.18.0.2")}).addresses("db") == {back}


@pytest.mark.parametrize("is_apart", [True, False])
def test_a_closed_guest_finds_no_container_of_an_engine_outside_its_network(is_apart: bool) -> None:
    site = Site({"docker": {"networks": {"apart": is_apart}}})
    (far,), (near,) = site.docker("h2", "shop"), site.docker("h1", "shop")
    guest, pod = site.start("h1", "guest"), site.start("h2", "pod")

    closed = site.seen(guest, is_closed_guest=True)
    assert (closed.addresses("db"), closed.name(far), closed.name(near)) == (set(), "", "")
    assert closed.addresses("pod") == {pod}
    assert site.seen(guest).addresses("db") == {far, near}


def test_a_container_that_has_ended_hides_a_machine_for_a_while(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(candidates, "EMPTY_MS", 30_000)
    site = Site(PLAN)
    app, plain = site.start("h1", "app", "acme-shared"), site.start("h1", "plain")
    machine = site.start("h1", "machine:db")
    for _ in range(2):
        container = site.start("h2", "db", "acme-shared")
        assert site.seen(app).addresses("db") == {container}

        answer(site.world, "h2", Release("db"))
        assert (site.seen(app).addresses("db"), site.seen(app).is_hidden("db")) == (set(), True)
        assert site.seen(plain).addresses("db") == {machine}

    site.world.run_for(candidates.EMPTY_MS)
    assert site.seen(app).addresses("db") == {machine}


def test_a_released_machine_gives_its_name_to_a_project_at_once() -> None:
    site = Site({})
    machine, pod = site.start("h1", "machine:db"), site.start("h1", "pod")
    (container,) = site.docker("h2", "shop")
    assert site.seen(pod).addresses("db") == {machine}

    answer(site.world, "h1", Release("machine:db"))

    assert site.seen(pod).addresses("db") == {container}


def test_a_container_that_has_hidden_nothing_leaves_no_empty_record() -> None:
    site = Site(PLAN)
    app, container = site.start("h1", "app", "acme-shared"), site.start("h2", "db", "acme-shared")
    assert site.seen(app).addresses("db") == {container}

    answer(site.world, "h2", Release("db"))
    assert not site.seen(app).is_hidden("db")

    machine = site.start("h1", "machine:db")
    assert site.seen(app).addresses("db") == {machine}


def test_the_empty_record_stays_in_its_project_if_that_ends_first() -> None:
    site = Site({})
    site.docker("h2", "shop")
    (blog,) = site.docker("h1", "blog")
    pod = site.start("h1", "pod")
    assert len(site.seen(pod).addresses("db")) == 2

    answer(site.world, "h2", Tell(DOCKER_NETWORKS, ()))
    site.world.run_for(AGREED_MS)
    answer(site.world, "h2", NameContainers({}))

    assert site.seen(pod).addresses("db") == {blog}


def test_a_host_finds_the_containers_of_a_network_only_with_its_name() -> None:
    site = Site(PLAN | TENANTS)
    container = site.start("h2", "db", "acme-shared", "api.shop")
    site.world.run_for(AGREED_MS)
    host = site.lookups.seen_from(parse_address("127.0.0.1"), is_host=True)

    assert [host.addresses(name) for name in ("db", "db.shared", "api.shop.shared")] == [
        set(),
        {container},
        {container},
    ]
    assert (host.name(container), host.has_below("shared")) == ("api.shop.shared", True)
