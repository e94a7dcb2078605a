"""A disk that was restored, copied or lost is noticed at the first contact with another host (S12, S13, S23)."""

import shutil
import signal
import sqlite3
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest
from daemons import until
from lab import Host, Lab, assert_no_address_twice, fill, leases_of, rings_equal

pytestmark = [pytest.mark.beyond_ci, pytest.mark.root]

SMALL = "10.32.0.0/26"


def two(make_lab: Callable[..., Lab], hosts: int = 2) -> Lab:
    """h1 and h2 with a lease each. Further hosts are not launched."""
    lab = make_lab(hosts, SMALL)
    for host in lab.hosts[:2]:
        host.launch(
            "--init", "consensus=2", *(other.endpoint for other in lab.hosts[:2] if other is not host), wait=False
        )
    for host in lab.hosts[:2]:
        until(f"{host.name} answers: {host.log}", host.answers)
        host.allocate(f"{host.name}-c")
    until("they see each other", lambda: all(host.alive() == 1 for host in lab.hosts[:2]))
    return lab


def rows(host: Host, query: str, *values: object) -> list[tuple[object, ...]]:
    with closing(sqlite3.connect(f"file:{host.data}/ringipam.db?mode=ro", uri=True)) as db:
        return db.execute(query, values).fetchall()


def known_of(witness: Host, host: Host) -> int:
    """The latest position of the present process of `host` that `witness` has on its disk."""
    ((process,),) = rows(host, "SELECT nonce FROM boots ORDER BY first DESC LIMIT 1")
    found = rows(witness, "SELECT number FROM positions WHERE peer = ? AND nonce = ?", host.peer, process)
    return int(str(found[0][0])) if found else 0


def rolled_back(lab: Lab) -> set[str]:
    """Put the disk of h1 back to an older copy, from before two leases were made. h1 is stopped, and the ring is
    unchanged.

    Returns the addresses that h1 had leased before that.
    """
    h1, h2 = lab.hosts[:2]
    copy = h1.directory / "copy"
    h1.stop()
    shutil.copytree(h1.data, copy)
    h1.launch(h2.endpoint)
    ring, before = h1.view("ring"), known_of(h2, h1)
    for number in range(2):
        h1.allocate(f"lost-{number}")
    until("h2 has heard that h1 went on, and has it on its disk", lambda: known_of(h2, h1) > before)
    until("h2 has a copy of its leases", lambda: len(rows(h2, "SELECT * FROM copies")) == len(leases_of(h1)))
    assert h1.view("ring") == ring
    held = {lease["address"] for lease in leases_of(h1)}
    h1.stop()
    shutil.rmtree(h1.data)
    copy.rename(h1.data)
    return held


def test_a_disk_that_went_back_by_leases_alone_is_noticed_on_first_contact(make_lab: Callable[..., Lab]) -> None:
    """Without copies, the host waits for its operator."""
    lab = two(make_lab)
    h1, h2 = lab.hosts
    held = rolled_back(lab)

    h1.launch("--copies", "0", h2.endpoint)

    until("it has fenced itself", lambda: h1.state() == "fenced")
    assert "rolled back" in h1.view("status")["reason"]
    status, why = h1.fails("allocate", "new")
    assert status == 1
    assert "this host issues nothing" in why
    assert [lease["id"] for lease in leases_of(h1)] == ["h1-c"]
    fill(h2)
    assert not held & {lease["address"] for lease in leases_of(h2)}, "what was forgotten is issued to nobody"

    former, kept = h1.peer, leases_of(h1)
    h1.cli("rejoin", "--yes")
    h2.cli("remove-peer", former, "--off", "--yes")
    until("its lease is at home", lambda: not h1.in_doubt() and not h2.in_doubt())
    assert leases_of(h1) == kept
    assert h1.allocate("h1-after", 40)


def test_with_verify_nothing_is_issued_before_somebody_has_confirmed_the_disk(make_lab: Callable[..., Lab]) -> None:
    lab = two(make_lab)
    h1, h2 = lab.hosts
    h1.stop()
    h1.cut()
    h1.launch("--on-restart", "verify", h2.endpoint)

    status, why = h1.fails("allocate", "early", "--timeout", "2")
    assert status == 1
    assert "waiting for h2 to confirm that this host's data is current" in why
    h1.mend()
    assert h1.allocate("confirmed", 10)

    held = rolled_back(lab)
    h1.cut()
    h1.launch("--on-restart", "verify", h2.endpoint)

    status, _ = h1.fails("allocate", "new", "--timeout", "2")
    assert status == 1
    h1.mend()
    until("its leases are back", lambda: {lease["address"] for lease in leases_of(h1)} == held)


@pytest.mark.parametrize("first", ["h1", "its copy"])
def test_of_two_hosts_on_copies_of_one_disk_at_least_one_issues_nothing_after_the_contact(
    make_lab: Callable[..., Lab], first: str
) -> None:
    lab = two(make_lab, 3)
    h1, h2, twin = lab.hosts
    h1.stop()
    shutil.copytree(h1.data, twin.data)
    for host in (h1, twin):
        host.cut()
        host.launch("--name", "h1", h2.endpoint)
    assert h1.peer == twin.peer
    one, other = (h1, twin) if first == "h1" else (twin, h1)

    one.mend()
    until("h2 sees it", lambda: one.alive() == 1)
    other.mend()
    until("one of them has fenced itself", lambda: "fenced" in (h1.state(), twin.state()))

    issuing = [host for host in (h1, twin) if host.state() == "ready"]
    assert len(issuing) <= 1
    for host in (h1, h2, twin):
        status, _ = host.http("POST", "/v1/leases", '{"id": "new", "timeout_s": 5}')
        assert (status == 201) == (host is h2 or host in issuing)
    twins = {lease["address"] for lease in leases_of(h1)} & {lease["address"] for lease in leases_of(twin)}
    assert len(twins) == 1, "only what both held from the beginning"


def test_a_host_that_lost_its_disk_is_a_new_peer_and_its_old_self_can_be_removed(make_lab: Callable[..., Lab]) -> None:
    lab = make_lab(2)
    h1, h2 = lab.hosts
    lab.launch_all("--init", "consensus=2", "--copies", "0")
    for host in lab.hosts:
        host.allocate(f"{host.name}-c")
    lost = h2.peer
    h2.stop()
    shutil.rmtree(h2.data)
    h2.launch(h1.endpoint)
    assert h2.peer != lost

    advice = f"free the old ranges: `ringipam remove-peer {lost} --off`"
    until("h1 proposes the removal", lambda: any(advice in said for said in h1.view("status")["warnings"]), 30)
    assert h1.owned(lost) > 0
    h1.cli("remove-peer", lost, "--off", "--yes")

    until("the rings are equal", lambda: rings_equal(lab.hosts), 10)
    assert h1.owned(lost) == 0
    assert h1.view("status")["warnings"] == []
    until("its new self is ready", lambda: h2.state() == "ready", 10)
    assert h2.allocate("h2-again", 10)
    assert assert_no_address_twice(lab.hosts) == 2


def test_a_seed_with_a_new_disk_issues_nothing_before_it_has_met_the_others(make_lab: Callable[..., Lab]) -> None:
    lab = make_lab(3, "10.32.0.0/26")
    options = ("--init", "seed=h1,h2,h3", "--copies", "0")
    lab.launch_all(*options)
    for number in range(10):
        for host in lab.hosts:
            host.allocate(f"{host.name}-c{number}")
    h2 = lab.hosts[1]
    running = {lease["address"] for lease in leases_of(h2)}
    h2.stop()
    shutil.rmtree(h2.data)
    h2.cut()
    h2.launch(*options, *lab.peers_of(h2))

    status, why = h2.fails("allocate", "early", "--timeout", "8")

    assert status == 1
    assert "no ring yet" in why
    assert "not met yet: h1, h3" in why
    h2.mend()
    assert h2.allocate("later", 20)
    fill(h2)
    issued = {lease["address"] for host in lab.hosts for lease in leases_of(host)}
    assert not running & issued, "the containers that h2 no longer knows keep their addresses"
    assert assert_no_address_twice(lab.hosts) == len(issued)


def test_the_first_host_of_a_ring_joins_it_again_on_a_new_disk_with_the_same_command(
    make_lab: Callable[..., Lab],
) -> None:
    lab = make_lab(3, "10.32.0.0/26")
    first, *others = lab.hosts
    first.launch()
    for host in others:
        host.launch(first.endpoint)
        host.allocate(f"{host.name}-c", 20)
    cluster = first.view("status")["cluster"]
    first.stop(signal.SIGKILL)
    shutil.rmtree(first.data)

    first.launch()

    assert first.allocate("again", 20)
    assert [host.view("status")["cluster"] for host in lab.hosts] == [cluster] * 3
    assert assert_no_address_twice(lab.hosts) == 3


def test_without_copies_a_host_also_lets_the_others_confirm_its_data(tmp_path: Path) -> None:
    with Lab(tmp_path, 2) as lab:
        host = lab.hosts[0]
        lab.launch_all("--copies", "0")
        host.allocate("first")

        def is_confirmed_after_a_start() -> bool:  # on a busy machine, the answer can take longer than the wait
            host.stop()
            host.launch("--copies", "0", *lab.peers_of(host))
            host.allocate("second")
            return "every other host confirms" in host.log

        until("it has waited", is_confirmed_after_a_start, 60)
