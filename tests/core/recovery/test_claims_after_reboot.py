"""Claims and blocks outlive lost data and a reboot: the removal of the old peer gives them back to their host (S41)."""

from dataclasses import replace

import pytest
from support.blocks import lost, put_back
from support.holders import allocate_all, in_doubt, leased
from support.partial_replicas import parted_replicas
from support.reboots import claim, on_h2, rebooted, remove
from support.verbs import answer, refusal, restart, submit
from support.worlds import copies_of, leases_on, world_of

from ringipam.api.cluster import Leave, Rejoin, RemovePeers, Resolve
from ringipam.api.leases import Allocate, AllocateBlock, ClaimAddress, Reconcile, Release
from ringipam.api.views import ShowStatus
from ringipam.core import keys
from ringipam.core.identity.history import REBOOT_MS
from ringipam.errors import NotFoundError, RequestError
from ringipam.model.address import parse_address
from ringipam.model.lease import STATIC, VIA
from sim.assembly import World

pytestmark = pytest.mark.long


@pytest.mark.parametrize("accident", [lost, put_back])
@pytest.mark.parametrize("remover", ["h1", "h2"])
def test_nobody_else_gets_the_addresses_of_lost_claims(accident, remover: str) -> None:
    world = world_of(3)
    former, made = rebooted(world, accident)
    assert not on_h2(world)
    assert f"printer ({made[-1].address})" in str(answer(world, "h2", ShowStatus())["warnings"])

    remove(world, remover, former)

    assert on_h2(world) == made
    world.run_for(60_000)
    issued = list(map(parse_address, allocate_all(world, "h3")))
    assert issued
    assert not [at for at in issued for lease in made if at in lease.span]
    assert not any(in_doubt(world, host) for host in world.hosts)
    assert "printer" not in str(answer(world, "h2", ShowStatus())["warnings"])


@pytest.mark.parametrize("remover", ["h1", "h2"])
def test_a_claim_that_waits_already_does_not_come_first(remover: str) -> None:
    world = world_of(3)
    former, made = rebooted(world)
    request = world.ask("h2", ClaimAddress("other", made[-1].at, made[-1].prefix_len, 60_000))
    world.network.slow("h1", "h2", 400)

    remove(world, remover, former)
    world.run_for(2_000)

    assert "in use by printer" in str(request.answer)


def test_lost_claims_come_back_after_a_restart_and_only_once() -> None:
    world = world_of(3)
    former, _ = rebooted(world)
    for step in (lambda: remove(world, "h1", former), lambda: answer(world, "h2", Release("printer")), lambda: None):
        restart(world, "h2", run_ms=10_000)
        step()

    assert sorted(leases_on(world, "h2")) == ["net", "vm"]


@pytest.mark.parametrize("accident", [lost, put_back])
def test_lost_claims_come_back_after_a_second_loss(accident) -> None:
    world = world_of(3)
    first, made = rebooted(world)
    second, later = rebooted(world, accident, lambda world: claim(world, "scanner"))

    remove(world, "h1", first, second)

    assert on_h2(world) == [*made, later]


def test_an_older_replica_does_not_bring_back_a_released_claim() -> None:
    world = world_of(4)
    claim(world, "printer")
    world.run_for(5_000)
    world.crash(late := next(iter(copies_of(world, "h2"))))
    world.run_for(20_000)
    former, _ = rebooted(world, before=lambda world: answer(world, "h2", Release("printer")))
    world.restart(late)
    world.run_for(20_000)

    remove(world, "h2", former)

    assert not on_h2(world)


@pytest.mark.parametrize("first", ["h1", "h3", "h1 h3"])
@pytest.mark.parametrize("is_whole", [True, False])
def test_a_replica_that_was_catching_up_hides_no_claim(first: str, is_whole: bool) -> None:
    world, _ = parted_replicas(is_whole=is_whole, class_=STATIC)
    copied = set().union(*copies_of(world, "h2").values()) - {"first", "second"}
    former, _ = rebooted(world, before=lambda world: list(map(world.restart, first.split())))
    for name in sorted({"h1", "h3"} - {*first.split()}):
        world.restart(name)
    world.run_for(20_000)

    remove(world, "h2", former)

    assert leases_on(world, "h2") == copied


def test_a_claim_of_the_old_disk_stays_released() -> None:
    world = world_of(3)
    claim(world, "scanner")
    former, made = rebooted(world, put_back)
    answer(world, "h2", Release("scanner"))

    remove(world, "h2", former)

    assert on_h2(world) == made


def test_a_holder_that_has_asked_again_goes_on_to_get_its_new_addresses() -> None:
    world = world_of(3)
    former, made = rebooted(world)
    verbs = AllocateBlock("net", 29, None, 5_000), Allocate("printer", None, 5_000)
    new = [leased(answer(world, "h2", verb)) for verb in verbs]

    remove(world, "h2", former)

    assert [(one.id, one.span) for one in on_h2(world)] == [(one.id, one.span) for one in (*made, *new)]
    restart(world, "h2")
    assert [leased(answer(world, "h2", verb)) for verb in verbs] == new


@pytest.mark.parametrize("is_removed_between", [False, True])
def test_a_holder_that_has_asked_again_keeps_its_new_address_after_a_second_loss(is_removed_between: bool) -> None:
    world, verb = world_of(3), AllocateBlock("net", 29, None, 5_000)
    first, _ = rebooted(world)
    new = leased(answer(world, "h2", verb))
    if is_removed_between:
        remove(world, "h1", first)
    second, _ = rebooted(world, before=lambda world: None)

    remove(world, "h1", first, second)

    assert leased(answer(world, "h2", verb)) == new


def test_a_claim_comes_back_in_a_block_that_is_in_doubt() -> None:
    world = world_of(3, checked=False)
    leased(answer(world, "h2", ClaimAddress("old", parse_address("10.0.0.97"), 24, 5_000)))

    def enclose(world: World):
        answer(world, "h2", Release("old"))
        world.run_for(35_000)
        block = leased(answer(world, "h2", AllocateBlock("net", 29, world.subnet("10.0.0.96/29"), 5_000)))
        return [block, leased(answer(world, "h2", ClaimAddress("vm", block.at + 2, 29, 5_000)))]

    former, made = rebooted(world, put_back, enclose)
    answer(world, "h2", Release("old"))
    remove(world, "h2", former)

    assert on_h2(world) == made


def contested():
    """Return a world in which an old disk of h3 has the address of h2's printer, and the old peers of both."""
    world = world_of(4, checked=False)
    other = world.hosts["h3"]
    leased(answer(world, "h3", ClaimAddress("old", parse_address("10.0.0.97"), 24, 5_000)))
    snapshot = other.disk.read()
    answer(world, "h3", Release("old"))
    leased(answer(world, "h2", ClaimAddress("printer", parse_address("10.0.0.97"), 24, 5_000)))
    former, _ = rebooted(world, before=lambda world: None)
    world.crash("h3")
    world.went_back(other, snapshot, "a snapshot")
    other.settings = replace(other.settings, boot_id="next")
    world.restart("h3")
    world.run_for(15_000)
    second = answer(world, "h3", Rejoin())["from"]
    world.run_for(10_000)
    return world, (former, second)


@pytest.mark.parametrize("remover", ["h1", "h2", "h3"])
def test_the_lease_of_another_old_disk_is_a_conflict(remover: str) -> None:
    world, peers = contested()

    remove(world, remover, *peers)
    world.run_for(60_000)

    assert leases_on(world, "h2") == {"printer"}
    assert in_doubt(world, "h2") == in_doubt(world, "h3") == ["10.0.0.97"]


def test_resolve_tells_the_host_that_keeps_such_an_address_to_take_it() -> None:
    world, peers = contested()
    remove(world, "h1", *peers)
    world.run_for(30_000)
    answer(world, "h3", Release("old"))
    span = on_h2(world)[0].span

    refusal(world, "h2", Resolve(*span), NotFoundError, "add --take")
    answer(world, "h2", Resolve(*span, take=True))
    answer(world, "h1", Resolve(*span))
    world.run_for(90_000)

    assert not any(in_doubt(world, host) for host in world.hosts)


@pytest.mark.parametrize("after_ms", [5, 10, 20, 30])
def test_a_restart_during_the_removal_drops_no_contested_claim(after_ms: int) -> None:
    world, peers = contested()
    submit(world, "h1", RemovePeers(peers, 20_000, off=True))
    world.run_for(after_ms)

    world.crash("h2")
    world.run_for(3_000)
    world.restart("h2")
    world.run_for(20_000)

    assert leases_on(world, "h2") == {"printer"}
    assert in_doubt(world, "h2") == ["10.0.0.97"]


def test_an_aborted_removal_does_not_forget_which_replica_was_read() -> None:
    world = world_of(5)
    claim(world, "printer")
    world.run_for(5_000)
    world.crash(late := next(name for name in copies_of(world, "h2") if name != "h1"))
    world.run_for(20_000)
    former, _ = rebooted(world, before=lambda world: answer(world, "h2", Release("printer")))
    world.crash(awaited := "h4" if late == "h5" else "h5")
    submit(world, "h1", RemovePeers((former,), 8_000, off=True, force=True))
    world.run_for(100)
    submit(world, "h2", ClaimAddress("granted", parse_address("10.0.0.20"), 24, 5_000))
    world.run_for(300)

    world.crash("h1")
    for name in "h1", awaited, late:
        world.restart(name)
        world.run_for(10_000)
    remove(world, "h1", former)

    assert leases_on(world, "h2") == {"granted"}


def test_many_losses_in_a_row_do_not_look_like_two_hosts_with_one_name() -> None:
    world = world_of(3)
    for _ in range(6):
        rebooted(world, before=lambda world: None)

    warnings = str(answer(world, "h1", ShowStatus())["warnings"])

    assert "came back as" in warnings
    assert "two hosts are called" not in warnings


@pytest.mark.parametrize("is_released", [False, True])
def test_an_address_that_was_claimed_after_the_snapshot_is_a_claim_again(is_released: bool) -> None:
    world = world_of(3)
    lease = leased(answer(world, "h2", Allocate("vm", None, 5_000, labels={VIA: "cni"} if is_released else {})))

    def pin(world: World):
        if is_released:
            answer(world, "h2", Release("vm"))
        leased(answer(world, "h2", ClaimAddress("vm", lease.at, lease.prefix_len, 5_000)))

    rebooted(world, put_back, pin)

    assert [(one.at, one.class_, one.via) for one in on_h2(world)] == [(lease.at, STATIC, "")]


def put_back_and(step):
    """Return an accident after which h2 boots from an old disk, and takes this step before it reaches anybody."""

    def accident(world: World, before):
        made, host = put_back(world, before), world.hosts["h2"]
        host.settings = replace(host.settings, boot_id=f"after {host.settings.peer}")
        world.network.cut_between(["h2"], ["h1", "h3"])
        world.restart("h2")
        world.run_for(REBOOT_MS)
        step()
        world.crash("h2")
        world.network.mend_all()
        return made

    return accident


def reconcile(_) -> Reconcile:
    return Reconcile(live=frozenset(), older_than_ms=0)


def ended_on_the_old_disk(verb, next_holder: str = ""):
    """A lease is claimed after the snapshot, and `verb` ends it there. Return the world after the removal, and it."""
    world = world_of(3, checked=False)  # the claim is gone until the removal
    lease = leased(answer(world, "h2", Allocate("vm", None, 5_000)))
    pin = ClaimAddress("vm", lease.at, lease.prefix_len, 5_000)

    def end() -> None:
        assert answer(world, "h2", verb(lease)).leases == (lease,)
        if next_holder:
            leased(answer(world, "h2", ClaimAddress(next_holder, lease.at, lease.prefix_len, 5_000)))

    former, made = rebooted(world, put_back_and(end), lambda world: leased(answer(world, "h2", pin)))
    remove(world, "h2", former)
    return world, made


@pytest.mark.parametrize("verb", [reconcile, lambda one: Release("vm", lease=one.lease)], ids=["reconcile", "watcher"])
def test_a_later_claim_comes_back_if_the_old_disk_has_ended_its_address_as_that_of_a_container(verb) -> None:
    world, made = ended_on_the_old_disk(verb)

    assert on_h2(world) == [made]
    world.run_for(5_000)
    assert f"{keys.RECONCILED.name}{made.lease}" not in world.hosts["h2"].disk.durable.meta


def test_a_later_claim_is_a_conflict_if_the_old_disk_has_given_its_address_away() -> None:
    world, made = ended_on_the_old_disk(reconcile, "web")

    assert in_doubt(world, "h2") == [str(made.address)]


def test_a_late_replica_does_not_undo_its_release_in_that_conflict() -> None:
    world = world_of(4, checked=False)
    made = leased(answer(world, "h2", Allocate("vm", None, 5_000)))
    world.run_for(5_000)
    host, (early, late) = world.hosts["h2"], copies_of(world, "h2")

    def claim_as(holder: str) -> None:
        leased(answer(world, "h2", ClaimAddress(holder, made.at, made.prefix_len, 5_000)))
        world.run_for(3_000)

    put_back(world, lambda: (claim_as("vm"), world.crash(early), answer(world, "h2", Allocate("x", None, 5_000))))
    host.settings = replace(host.settings, boot_id="the next boot")
    world.crash(late)
    world.network.cut_between(["h2"], ["h1", "h3", "h4"])
    world.restart(early)
    world.restart("h2")
    world.run_for(REBOOT_MS)
    answer(world, "h2", reconcile(made))
    claim_as("web")
    world.network.mend_all()
    world.run_for(20_000)
    answer(world, "h2", Rejoin())
    world.run_for(15_000)
    assert answer(world, "h2", Release("vm")).leases

    world.restart(late)
    world.run_for(30_000)

    refusal(world, "h2", Release("vm"), NotFoundError, "no addresses for vm")


def test_a_claim_from_after_the_snapshot_does_not_come_back_after_a_release() -> None:
    world, _ = ended_on_the_old_disk(lambda _: Release("vm"))

    assert not on_h2(world)


def test_requests_that_are_repeated_on_the_old_disk_displace_no_claim() -> None:
    world = world_of(3, checked=False)

    def boot():
        verbs = AllocateBlock("net", 29, None, 5_000), Allocate("vm", None, 5_000)
        return [leased(answer(world, "h2", verb)) for verb in verbs]

    def pin(world: World):
        block, vm = boot()
        verbs = ClaimAddress("vm", vm.at, vm.prefix_len, 5_000), ClaimAddress("inner", block.at + 2, 29, 5_000)
        return [block, *(leased(answer(world, "h2", verb)) for verb in verbs)]

    former, made = rebooted(world, put_back_and(boot), pin)
    remove(world, "h2", former)

    assert {(one.id, one.at, one.class_) for one in on_h2(world)} == {(one.id, one.at, one.class_) for one in made}
    assert not in_doubt(world, "h2")


def test_the_disk_of_an_earlier_peer_hides_no_later_claim() -> None:
    world = world_of(3, checked=False)
    host, old = world.hosts["h2"], claim(world, "old")
    snapshot = host.disk.read()
    first, _ = rebooted(world, before=lambda world: None)
    remove(world, "h2", first)
    answer(world, "h2", Release("old"))
    new = leased(answer(world, "h2", ClaimAddress("new", old.at, old.prefix_len, 5_000)))

    def back_to_first(world: World, _) -> None:
        world.run_for(5_000)
        world.crash("h2")
        world.went_back(host, snapshot, "a snapshot")
        host.settings = replace(host.settings, peer=first)

    second, _ = rebooted(world, back_to_first)
    remove(world, "h2", second)

    assert in_doubt(world, "h2") == [str(old.address)]
    answer(world, "h2", Release("old"))
    assert on_h2(world) == [new]


def test_a_lease_that_the_disk_of_an_earlier_peer_makes_while_cut_off_hides_no_later_claim() -> None:
    world = world_of(3, checked=False)
    host, free = world.hosts["h2"], claim(world, "old")
    answer(world, "h2", Release("old"))
    snapshot = host.disk.read()
    first, _ = rebooted(world, before=lambda world: None)
    remove(world, "h2", first)
    leased(answer(world, "h2", ClaimAddress("new", free.at, free.prefix_len, 5_000)))

    def back_to_first(world: World, _) -> None:
        world.run_for(5_000)
        world.crash("h2")
        world.went_back(host, snapshot, "a snapshot")
        host.settings = replace(host.settings, peer=first)
        world.network.cut_between(["h2"], ["h1", "h3"])
        world.restart("h2")
        world.run_for(REBOOT_MS)
        leased(answer(world, "h2", ClaimAddress("web", free.at, free.prefix_len, 15_000)))
        world.crash("h2")
        world.network.mend_all()

    second, _ = rebooted(world, back_to_first)
    remove(world, "h2", second)

    assert in_doubt(world, "h2") == [str(free.address)]


def test_of_two_former_peers_the_later_holder_gets_an_address() -> None:
    world = world_of(3)
    first, made = rebooted(world)

    def pass_on(world: World):
        remove(world, "h2", first)
        answer(world, "h2", Release("printer"))
        return leased(answer(world, "h2", ClaimAddress("new", made[-1].at, made[-1].prefix_len, 5_000)))

    second, new = rebooted(world, put_back, pass_on)
    assert "printer" not in str(answer(world, "h2", ShowStatus())["warnings"])
    remove(world, "h1", second)

    assert on_h2(world) == [*made[:2], new]


def test_a_host_with_lost_claims_leaves_only_if_it_is_told_to_drop_them() -> None:
    world = world_of(3)
    former, _ = rebooted(world)
    refusal(world, "h2", Leave(60_000), RequestError, "still gets net (")
    request = world.ask("h2", Leave(60_000, drop_leases=True))
    world.run_for(2_000)

    remove(world, "h1", former)
    world.run_for(20_000)

    assert "heirs" in str(request.answer)
    assert not on_h2(world)
