"""Hosts find each other, and remember whom an operator has named."""

from support.solo import Solo
from support.verbs import answer

from ringipam.api.cluster import Connect, Forget, Prime
from ringipam.api.leases import Allocate, Leased
from sim.assembly import World


def test_electors_that_know_only_an_observer_form_a_ring() -> None:
    world = World(
        hosts=3,
        address_range="10.0.0.0/24",
        init=lambda name: "observer" if name == "h3" else "consensus=2",
        dial=lambda name: [] if name == "h3" else ["h3"],
        checked=False,
    )

    assert isinstance(answer(world, "h1", Allocate("c1", None, 20_000)), Leased)


def test_prime_answers_a_newcomer_when_it_knows_the_ring() -> None:
    world = World(hosts=3, address_range="10.0.0.0/24", init="consensus=2", checked=False, start=False)
    for name in ("h1", "h2"):
        world.hosts[name].start()
    assert answer(world, "h1", Prime(20_000)) is None
    newcomer = world.hosts["h3"]
    newcomer.start()

    assert answer(world, "h3", Prime(20_000)) is None

    assert newcomer.peer is not None
    assert newcomer.peer.complete


def test_connect_and_forget_count_after_a_restart() -> None:
    solo = Solo(dial=("a:6783", "b:6783"))
    solo.answer(Connect("c:6783"))
    solo.answer(Forget("b:6783"))

    solo.dialled.clear()
    solo.restart()
    solo.wait(5_000)
    assert set(solo.dialled) == {"a:6783", "c:6783"}

    solo.answer(Connect("b:6783"))
    solo.restart()
    solo.wait(5_000)
    assert "b:6783" in solo.dialled


def test_two_hosts_that_know_only_a_third_one_form_no_ring_each() -> None:
    world = World(
        hosts=3,
        address_range="10.0.0.0/24",
        init=lambda name: "observer" if name == "h3" else None,
        dial=lambda name: [] if name == "h3" else ["h3"],
        checked=False,
    )
    world.run_for(10_000)
    asked = [world.ask(host, Allocate(f"on-{host}", None, 10_000)) for host in ("h1", "h2")]
    world.run_for(15_000)

    assert not any(isinstance(one.answer, Leased) for one in asked)
    assert "missing here: h2" in str(asked[0].answer)
