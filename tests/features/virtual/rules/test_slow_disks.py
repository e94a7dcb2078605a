"""A slow disk takes no virtual address down, and nothing passes a commit that it depends on (docs/safety.md, S43)."""

from contextlib import nullcontext
from typing import Literal

import pytest
from group_daemons import Daemons
from group_voters import GROUP, voter, voters
from support.peers import B, C
from support.solo import Solo, ip
from support.verbs import submit, until

from ringipam.api.cluster import Apply, Prime
from ringipam.api.leases import Allocate, Leased, Release
from ringipam.core.durable import Change, DropLease, PutLease
from ringipam.core.events import Persist, Send
from ringipam.core.wire.gossip import DocumentVersion, Members
from ringipam.core.wire.links import Envelope, Hello, Recall
from ringipam.core.wire.members import Health
from ringipam.model.address import address_text
from ringipam.model.plan import Group, Plan, Pool
from sim.assembly import World
from sim.checkers import Violation
from sim.mutants import applied

pytestmark = pytest.mark.long


OUTSIDE, INSIDE = "198.51.100.1", "10.0.0.200"
Mode = Literal["majority", "available"]


def with_group(address: str = OUTSIDE, mode: Mode = "majority", hosts: int = 3) -> tuple[World, Daemons]:
    """A ring in which h1 has the group."""
    world = World(1, hosts, "10.0.0.0/24", f"consensus={hosts}", checked=False, copies=2)
    daemons = Daemons(world)
    submit(world, "h1", Prime(10_000))
    world.run_for(10_000)
    submit(world, "h1", Apply(Plan(group={"web": Group((f"{address}/32",), prefer="h1", mode=mode)})))
    world.run_for(15_000)
    assert daemons.up(ip(address)) == ["h1"]
    return world, daemons


def slow_down(world: World, *names: str, commit_ms: int = 4_000) -> None:
    for name in names or world.hosts:
        world.hosts[name].disk.delay_ms = commit_ms, commit_ms


def stays_up(world: World, daemons: Daemons, address: str, for_ms: int) -> bool:
    return not world.run_until(lambda: daemons.up(ip(address)) != ["h1"], for_ms)


@pytest.mark.parametrize("slow", [("h1",), ("h2", "h3"), ("h1", "h2", "h3")], ids="+".join)
@pytest.mark.parametrize("mode", ["majority", "available"])
@pytest.mark.parametrize("address", [OUTSIDE, INSIDE])
def test_s43_an_address_stays_up_while_containers_come_and_go(address: str, mode: Mode, slow: tuple[str, ...]) -> None:
    world, daemons = with_group(address, mode)
    slow_down(world, *slow)

    started = [world.ask(name, Allocate("c", None, 30_000)) for name in slow]
    assert stays_up(world, daemons, address, 3_900)
    assert all(request.open for request in started), "leases still wait for the disk"
    assert stays_up(world, daemons, address, 10_000)
    assert all(isinstance(request.answer, Leased) for request in started)
    for name in slow:
        submit(world, name, Release("c"))
    assert stays_up(world, daemons, address, 15_000)

    for host in world.hosts.values():
        assert host.peer is not None
        assert {member.health for member in host.peer.state.members.all()} == {Health.ALIVE}


def test_s43_an_address_stays_up_while_a_pool_is_added() -> None:
    world, daemons = with_group()
    slow_down(world)
    plan = world.hosts["h1"].peer.planned.plan

    applying = submit(world, "h1", Apply(Plan({"db": Pool("10.0.0.64/28")}, plan.group)))

    assert stays_up(world, daemons, OUTSIDE, 30_000)
    assert not applying.open
    assert "pool/db" in world.hosts["h3"].disk.durable.documents


def test_s43_beats_pass_the_commits_of_a_relay() -> None:
    world, daemons = with_group(hosts=5)
    for other in ("h3", "h4", "h5"):
        world.cut("h1", other)
    world.run_for(60_000)
    assert stays_up(world, daemons, OUTSIDE, 5_000)
    slow_down(world, "h2")

    submit(world, "h2", Allocate("c", None, 30_000))

    assert stays_up(world, daemons, OUTSIDE, 15_000)


def test_s43_an_address_moves_while_all_disks_hang() -> None:
    world, daemons = with_group()
    slow_down(world, commit_ms=60_000)
    for name in world.hosts:
        submit(world, name, Allocate("c", None, 30_000))
    world.run_for(2_000)

    world.crash("h1")

    until(world, lambda: daemons.up(ip(OUTSIDE)) in (["h2"], ["h3"]), 10_000)


def test_s43_a_failed_commit_ends_what_has_passed_it() -> None:
    world, daemons = with_group()
    slow_down(world, "h1")
    world.hosts["h1"].disk.failing = True

    submit(world, "h1", Allocate("c", None, 30_000))

    assert stays_up(world, daemons, OUTSIDE, 3_900)
    until(world, lambda: daemons.up(ip(OUTSIDE)) in (["h2"], ["h3"]), 15_000)


@pytest.mark.parametrize("mutant", ["", "positions-pass-their-record"])
def test_s43_a_crash_in_a_slow_commit_does_not_look_like_a_rollback(mutant: str) -> None:
    world, _ = with_group()
    world.checkers.clear()  # the harm is to be seen, not the mark
    world._rehook()
    host = world.hosts["h1"]
    slow_down(world, "h1", commit_ms=60_000)

    with applied(mutant) if mutant else nullcontext():
        submit(world, "h1", Allocate("c", None, 30_000))
        world.run_for(5_000)
    host.disk.failing = True  # so the commit is lost
    world.crash("h1")
    host.disk.heal()
    world.restart("h1")
    world.run_for(10_000)

    assert any("rolled back" in text for *_, text in world.logged) == bool(mutant)


def test_s43_a_probe_that_passes_does_not_count_as_having_heard_all_of_its_sender() -> None:
    """Otherwise a conflict could be resolved while an objection still waits for the disk (S34)."""
    world, _ = with_group()
    slow_down(world, "h1", commit_ms=60_000)
    submit(world, "h1", Allocate("c", None, 30_000))
    world.run_for(1_000)
    members, slow = world.hosts["h2"].peer.state.members, world.hosts["h1"].settings.peer
    heard_ms = members.heard_ms[slow]

    world.run_for(20_000)

    assert members.heard_ms[slow] == heard_ms
    assert members.alive_ms(slow, world.loop.now) > 20_000


def test_s43_the_checker_sees_beats_that_pass_a_change_of_their_group() -> None:
    with applied("beats-pass-every-record"), pytest.raises(Violation, match="lets beats pass a record"):
        with_group()


def records(solo: Solo) -> list[bool]:
    """Whether the record of the latest step may be passed."""
    return [effect.passable for effect in solo.effects if isinstance(effect, Persist)]


def test_s43_without_groups_no_record_may_be_passed() -> None:
    solo = Solo()

    solo.submit(Allocate("c", None, 1_000))

    assert records(solo) == [False]


@pytest.mark.parametrize(
    "version",
    [
        voters(3, B, C),
        DocumentVersion("group/db", 1, B, GROUP.replace(".1/", ".2/"), ()),
        DocumentVersion("pinned/web", 1, B, "b", ()),
        DocumentVersion("of a later release/x", 1, B, "1", ()),
    ],
    ids=lambda version: version.name,
)
def test_s43_a_record_with_voters_groups_or_something_unknown_is_not_passed(version: DocumentVersion) -> None:
    solo = voter()

    solo.receive(B, Members((), (), (version,)))

    assert records(solo) == [False]


def test_s43_the_end_of_a_lease_that_keeps_a_group_down_is_not_passed() -> None:
    solo = Solo()
    solo.link(B)
    for holder in ("in-the-way", "other"):
        solo.submit(Allocate(holder, None, 1_000))
    in_the_way, other = solo.peer.leases.values()
    content = f'{{"addresses":["{address_text(in_the_way.at)}/32"],"mode":"majority"}}'
    solo.receive(B, Members((), (), (DocumentVersion("group/web", 1, B, content, ()),)))
    changes: list[Change] = [DropLease(in_the_way.lease), PutLease(in_the_way), DropLease(other.lease), PutLease(other)]

    assert [solo.peer.state.passing.is_passable([change]) for change in changes] == [False, False, True, True]


def test_s43_the_greeting_and_the_remembered_position_lead_their_link() -> None:
    solo = voter()
    leading = set()
    step = solo.peer.step

    def watched(*arguments: object) -> object:
        effects = step(*arguments)
        sent = (effect.message for effect in effects if isinstance(effect, Send) and effect.leads)
        leading.update(type(one.body if isinstance(one, Envelope) else one) for one in sent)
        return effects

    solo.peer.step = watched
    solo.link("d.00000000000d")

    assert leading == {Hello, Recall}


@pytest.mark.parametrize(("mode", "serving"), [("majority", 3), ("available", 1)])
def test_only_the_host_of_a_group_and_its_voters_serve_it(mode: Mode, serving: int) -> None:
    world, _ = with_group(mode=mode, hosts=4)

    assert [host.peer.serves_groups for host in world.hosts.values()] == [True] * serving + [False] * (4 - serving)
