"""Hosts find their ring among the Nodes, and form no second one (docs/kubernetes-nodes.md)."""

from node_worlds import configure, dial
from support.holders import leased
from support.verbs import answer, restart, submit, warnings

from ringipam.api.cluster import Forget, Prime
from ringipam.api.leases import Allocate
from ringipam.api.views import ShowStatus
from sim.assembly import World

THOUSAND = [f"n{number}" for number in range(1_000)]


def no_ring() -> World:
    return World(1, 0, "10.0.0.0/20", older_ring_ms=5_000, copies=2, checked=False)


def start(world: World, name: str, init: str = "seed=h1,h2") -> None:
    host = world.add_host(name, init, [])
    configure(world, name, kubernetes_peers=True)
    host.start()


def formed(*more: str) -> World:
    world, names = no_ring(), ("h1", "h2", "h3", *more)
    for name in names:
        start(world, name)
        dial(world, name, *names)
    leased(answer(world, "h3", Allocate("first", None, 20_000)))
    world.run_for(5_000)
    return world


def cluster_of(world: World, name: str) -> str:
    return world.hosts[name].peer.cluster


def dialled(world: World, name: str) -> set[str]:
    return {address.partition(":")[0] for address in world.hosts[name].peer.links.dialler.targets}


def test_a_new_node_joins_after_the_seeds_are_gone() -> None:
    world = formed("h4")
    world.crash("h1")
    world.crash("h2")

    start(world, "h5")
    dial(world, "h5", "h3", "h4", "h5")

    leased(answer(world, "h5", Allocate("pod", None, 20_000)))
    assert cluster_of(world, "h5") == cluster_of(world, "h3")


def test_the_wait_for_an_older_ring_begins_when_the_api_server_has_answered() -> None:
    world = no_ring()
    start(world, "h1", "seed=h1")
    submit(world, "h1", Prime(300_000))
    world.run_for(20_000)
    world.hosts["h1"].paused_until = world.loop.now + 10_000  # this usually begins the wait anew
    world.run_for(30_000)
    assert "waits for the Kubernetes API server" in answer(world, "h1", ShowStatus())["reason"]

    for _ in range(2):  # a further answer does not prolong the wait
        dial(world, "h1", "h1")
        world.run_for(2_400)
    assert not cluster_of(world, "h1")
    world.run_for(1_000)
    assert cluster_of(world, "h1")


def test_a_seed_does_not_vote_before_its_api_server_has_answered() -> None:
    world = no_ring()
    start(world, "h1")
    start(world, "h2")
    dial(world, "h1", "h1", "h2")
    submit(world, "h1", Prime(300_000))

    world.run_for(30_000)
    assert not cluster_of(world, "h1")
    dial(world, "h2", "h1", "h2")
    world.run_for(10_000)
    assert cluster_of(world, "h1")


def test_a_new_seed_finds_the_one_node_of_a_thousand_that_has_the_ring() -> None:
    world = formed()
    world.crash("h1")
    world.crash("h2")
    start(world, "new", "seed=new")
    submit(world, "new", Prime(300_000))
    world.run_for(20_000)

    dial(world, "new", *THOUSAND, "h3", "new")
    world.run_for(8_000)

    assert cluster_of(world, "new") == cluster_of(world, "h3")
    assert not warnings(world, "new", "cannot reach n")


def test_a_host_with_a_ring_does_not_wait_for_the_api_server() -> None:
    world = formed()
    restart(world, "h3")

    leased(answer(world, "h3", Allocate("pod", None, 4_000)))


def test_the_addresses_are_neither_peers_nor_stored_and_go_with_their_nodes() -> None:
    world = no_ring()
    start(world, "h3")

    dial(world, "h3", "h1", "h2", "h3")
    world.run_for(1_000)
    assert dialled(world, "h3") == {"h1", "h2"}
    assert not world.hosts["h3"].peer.links.dialler.given()
    assert "h1:6783" not in str(world.hosts["h3"].disk.durable)

    dial(world, "h3", "h2", "h3")
    assert dialled(world, "h3") == {"h2"}
    assert warnings(world, "h3", "cannot reach") == "cannot reach h2:6783: refused"

    answer(world, "h3", Forget("h2:6783"))
    dial(world, "h3", "h2", "h3")
    assert not dialled(world, "h3")


def test_an_observer_dials_some_of_many_nodes_and_others_the_next_time() -> None:
    world = no_ring()
    start(world, "h3")

    assert dial(world, "h3", *THOUSAND) == 100_000
    first = dialled(world, "h3")
    dial(world, "h3", *THOUSAND)

    assert len(first) == len(dialled(world, "h3")) == 32
    assert first != dialled(world, "h3")
    assert dial(world, "h3", "h3") == 5_000


def test_a_member_lists_seldom_and_does_not_warn_of_nodes_without_a_daemon() -> None:
    world = formed()

    assert dial(world, "h3", "h1", "h2", "h3") == 60_000
    assert dial(world, "h3", *THOUSAND) == 1_000_000
    assert len(dialled(world, "h3") - {"h1", "h2"}) == 32
    world.run_for(3_000)

    assert not [line for line in world.logged if "cannot reach n" in line[3]]
    assert dialled(world, "h3") <= {"h1", "h2"}


def test_before_the_ring_a_node_without_a_daemon_is_shown_in_status_and_logged_as_no_warning() -> None:
    world = no_ring()
    start(world, "h1")

    dial(world, "h1", "h1", "h2")
    world.run_for(10_000)

    assert [level for _, _, level, text in world.logged if "cannot reach h2" in text] == ["info"]
    assert "cannot reach h2" in str(warnings(world, "h1"))


def test_a_member_that_is_cut_off_lists_often() -> None:
    world = formed()
    world.crash("h1")
    world.crash("h2")
    world.run_for(15_000)

    assert dial(world, "h3", "h3") == 5_000


def test_a_member_notices_a_node_with_another_ring() -> None:
    world = formed()
    start(world, "h9", "seed=h9")
    dial(world, "h9", "h9")
    answer(world, "h9", Prime(20_000))

    dial(world, "h3", "h1", "h2", "h3", "h9")
    world.run_for(2_000)

    assert "another ring" in answer(world, "h3", ShowStatus())["reason"]
