"""The lease of a user goes on until its end is heard of, whoever owns the address by then (safety.md S29)."""

from support.holders import leased
from support.solo import ip
from support.verbs import answer, refusal, submit, until
from support.worlds import SOON_MS, world_of

from ringipam.api.cluster import RemovePeers
from ringipam.api.leases import Allocate, ClaimAddress, LeaseList, Leases, Release
from ringipam.core.wire.gossip import CompareRegister
from ringipam.core.wire.leases import StoreLasting
from ringipam.errors import InUseError, NotReadyError
from sim.assembly import World

ADDRESS = ip("10.0.0.9")


def five_hosts() -> World:
    world = World(hosts=5, init="consensus=5", copies=1, checked=False)
    leased(answer(world, "h1", ClaimAddress("first", ADDRESS + 1, 24, 20_000)))
    world.run_for(5_000)
    return world


def pass_on(world: World, *hosts: str) -> None:
    """Each of these hosts is granted the address. Then it is free on the last one."""
    for host in hosts:
        leased(answer(world, host, ClaimAddress("brief", ADDRESS, 24, 20_000)))
        answer(world, host, Release("brief"))


def test_a_user_keeps_an_address_that_a_clone_has_granted_too() -> None:
    world = five_hosts()
    twin = world.copy_host(world.hosts["h1"], "twin")
    world.network.cut_between(["twin", "h2", "h3"], ["h1", "h4", "h5"])
    twin.start()
    world.run_for(15_000)
    lease = leased(answer(world, "h2", ClaimAddress("user:ann", ADDRESS, 24, 20_000)))
    pass_on(world, "h4", "h5")
    world.crash("twin")
    world.crash("h2")

    world.network.mend_all()
    world.run_for(40_000)

    assert answer(world, "h5", Leases("user:ann")) == LeaseList((lease,))
    refusal(world, "h5", ClaimAddress("next", ADDRESS, 24, 5_000), InUseError)


def test_old_news_of_a_released_lease_keep_its_address_only_until_its_end_is_heard() -> None:
    """h5 has missed both the lease and its end, and h3 only the end."""
    world = five_hosts()
    world.network.cut_between(["h5"], ["h1", "h2", "h3", "h4"])
    world.run_for(15_000)
    leased(answer(world, "h1", ClaimAddress("user:ann", ADDRESS, 24, 20_000)))
    world.run_for(5_000)
    world.network.cut_between(["h3"], ["h1", "h2", "h4"])
    world.run_for(15_000)
    assert isinstance(answer(world, "h1", Release("user:ann")), LeaseList)
    world.network.unsaid = frozenset({CompareRegister, StoreLasting})
    world.mend("h5", "h1")
    pass_on(world, "h5")
    world.cut("h5", "h1")
    world.network.unsaid = frozenset()
    world.mend("h5", "h3")
    world.run_for(20_000)
    refusal(world, "h5", ClaimAddress("early", ADDRESS, 24, 5_000), InUseError, "user:ann")

    world.network.mend_all()
    world.run_for(20_000)

    leased(answer(world, "h5", ClaimAddress("next", ADDRESS, 24, 5_000)))
    assert not any(host.disk.durable.register[ADDRESS].held for host in world.hosts.values())


def test_two_old_news_of_a_released_lease_do_not_outrank_its_end() -> None:
    """h5 has missed the lease and its end. h3 knows the lease, and h4 also that it was asked for again."""
    world = five_hosts()
    world.network.cut_between(["h5"], ["h1", "h2", "h3", "h4"])
    world.run_for(15_000)
    for host, others in (("h3", ["h1", "h2", "h4"]), ("h4", ["h1", "h2"])):
        leased(answer(world, "h1", ClaimAddress("user:ann", ADDRESS, 24, 20_000)))
        world.run_for(5_000)
        world.network.cut_between([host], others)
        world.run_for(15_000)
    assert isinstance(answer(world, "h1", Release("user:ann")), LeaseList)
    world.network.unsaid = frozenset({CompareRegister, StoreLasting})
    world.mend("h5", "h1")
    pass_on(world, "h5")
    world.cut("h5", "h1")
    world.network.unsaid = frozenset()
    for host in ("h3", "h4"):
        world.mend("h5", host)
        world.run_for(20_000)

    world.network.mend_all()
    world.run_for(60_000)

    assert not any(host.disk.durable.register[ADDRESS].held for host in world.hosts.values())
    leased(answer(world, "h5", ClaimAddress("next", ADDRESS, 24, 5_000)))


def with_a_fenced_host(hosts: int) -> World:
    """A copy of the disk of h2 runs on another machine, and h2 is off."""
    world = world_of(hosts, checked=False)
    clone = world.copy_host(world.hosts["h2"], "clone")
    leased(answer(world, "h2", Allocate("later", None, 5_000)))
    world.run_for(5_000)
    world.crash("h2")
    clone.start()
    world.run_for(20_000)
    assert clone.fenced
    return world


def test_a_fenced_member_does_not_keep_users_from_their_addresses() -> None:
    world = with_a_fenced_host(3)

    ann = leased(answer(world, "h1", Allocate("user:ann", None, 5_000)))

    assert world.hosts["h3"].disk.durable.register[ann.at].held
    assert isinstance(answer(world, "h1", Release("user:ann")), LeaseList)


def test_a_fenced_member_still_objects_to_an_owner_that_may_be_removed() -> None:
    """h1 and h3 were removed by mistake. h2 has agreed to that, and has missed the outcome."""
    world = world_of(checked=False)
    pass_on(world, "h1")
    world.run_for(SOON_MS)  # until the replicas have the release
    world.network.cut_between(["h1", "h3"], ["h2", "h4"])
    world.run_for(40_000)
    submit(world, "h4", RemovePeers(tuple(world.hosts[host].settings.peer for host in ("h1", "h3")), 30_000, off=True))
    until(world, lambda: bool(world.hosts["h2"].disk.durable.pledges), 10_000)
    world.network.slow("h4", "h2", 10**6)
    world.run_for(45_000)
    leased(answer(world, "h4", ClaimAddress("container", ADDRESS, 24, 5_000)))
    clone = world.copy_host(world.hosts["h2"], "clone")
    world.network.cut_between(["h4"], ["h2", "clone"])
    world.run_for(15_000)
    for host in ("h1", "h3"):
        world.mend(host, "h2")
    world.run_for(30_000)
    clone.start()
    world.run_for(30_000)
    world.crash("h2" if clone.fenced else "clone")
    world.run_for(30_000)

    refusal(world, "h1", ClaimAddress("user:ann", ADDRESS, 24, 5_000), NotReadyError, "whether h1 was removed")


def test_the_copy_on_a_fenced_member_is_never_enough() -> None:
    world = with_a_fenced_host(2)

    refusal(world, "h1", Allocate("user:ann", None, 5_000), NotReadyError, "h2 is fenced")
