"""An owner repeats its answers to questions that come twice. None confirms a lease that has ended (S29)."""

import pytest
from support.holders import leased
from support.verbs import answer, refusal, submit, until

from ringipam.api.cluster import Leave
from ringipam.api.leases import Allocate, Leased, Release
from ringipam.errors import NotReadyError
from ringipam.features.machines.requests import AssociateMachine, PutMachine
from sim.assembly import World

ANN, BOB = (Allocate(f"user:{name}", None, 8_000) for name in ("ann", "bob"))


@pytest.fixture
def world() -> World:
    """h1 owns the addresses of two users."""
    world = World(hosts=4, init="consensus=4", copies=2, checked=False)
    for verb in ANN, BOB:
        leased(answer(world, "h1", verb))
    answer(world, "h1", PutMachine("m1", "02:00:5e:10:00:01"))
    world.run_for(5_000)
    return world


def forget_a_question(world: World) -> None:
    """h3 asks the owner after a restart. Then it is stopped, and gets its disk from before."""
    world.crash("h3")
    earlier = world.hosts["h3"].disk.read()
    world.restart("h3")
    world.run_for(10_000)
    leased(answer(world, "h3", BOB))
    world.crash("h3")
    world.went_back(world.hosts["h3"], earlier, "its disk was put back")


def test_a_host_with_an_old_disk_does_not_confirm_a_released_address(world: World) -> None:
    forget_a_question(world)
    answer(world, "h1", Release(ANN.id))
    world.restart("h3")

    refusal(world, "h3", ANN, NotReadyError)


def test_a_host_with_an_old_disk_is_not_given_the_answer_to_a_forgotten_question(world: World) -> None:
    address = leased(answer(world, "h1", ANN)).at
    forget_a_question(world)
    world.restart("h3")

    assert answer(world, "h3", AssociateMachine("m1", address)) is None

    refusal(world, "h1", Release(ANN.id), NotReadyError, "is used by the machines m1")


def test_a_repeated_answer_does_not_confirm_an_address_that_was_released_since(world: World) -> None:
    request = world.ask("h3", ANN)
    number = max(one.number for one in world.hosts["h1"].disk.durable.register.values())
    until(world, lambda: any(one.number > number for one in world.hosts["h1"].disk.durable.register.values()), 1_000)
    world.network.cut_between(["h3"], ["h1", "h2", "h4"])
    world.run_for(1_000)
    answer(world, "h1", Release(ANN.id))
    for other in "h1", "h2", "h4":
        world.network.reset("h3", other)
    world.network.mend_all()
    world.run_for(8_000)

    assert "was released meanwhile" in str(request.answer)


def test_a_late_release_does_not_end_a_lease_that_was_asked_for_during_another_confirmation(world: World) -> None:
    for host, late_ms in ("h2", 5_500), ("h3", 4_600), ("h4", 4_600):
        world.network.clog(host, "h1", world.loop.now + late_ms)
    submit(world, "h1", ANN)
    world.run_for(100)
    refusal(world, "h2", Release(ANN.id), NotReadyError, "not confirmed")

    lease = leased(answer(world, "h1", ANN))

    world.run_for(15_000)
    assert world.hosts["h1"].disk.durable.register[lease.at].held


def test_requests_for_one_user_that_overlap_all_succeed(world: World) -> None:
    for other in "h2", "h3", "h4":
        world.network.slow("h1", other, 300)
    requests = []
    for _ in range(80):
        requests.append(world.ask("h2", ANN))
        world.run_for(150)
    world.run_for(1_500)

    assert all(isinstance(one.answer, Leased) for one in requests)


def test_a_refusal_names_the_owner_that_it_is_about(world: World) -> None:
    world.crash("h4")
    submit(world, "h1", Leave(timeout_ms=60_000))
    world.run_for(10_000)

    refusal(world, "h2", Release(ANN.id), NotReadyError, "h1 is leaving")
