"""Removal of dead and live hosts: who takes over, and how a host that was alive learns of it (S8 to S10)."""

import json
import signal
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import pytest
from daemons import until, warnings
from lab import Host, Lab, assert_no_address_twice, fill, leases_of, rings_equal

pytestmark = [pytest.mark.long, pytest.mark.root]

SMALL = "10.32.0.0/27"


def three(make_lab: Callable[..., Lab], iprange: str) -> Lab:
    """Three linked hosts, each with a lease."""
    lab = make_lab(3, iprange)
    lab.launch_all("--init", "consensus=3")
    for host in lab.hosts:
        host.allocate(f"{host.name}-c")
    until("all see each other", lambda: all(host.alive() == 2 for host in lab.hosts))
    return lab


def assert_fenced(host: Host, reason: str) -> None:
    """Check that the host still serves its leases, issues nothing, and says why."""
    held = leases_of(host)
    for lease in held:
        assert host.cli("lookup", lease["id"]).strip() == f"{lease['address']}/{lease['prefix_len']}"
    for command in (["allocate", "new"], ["claim", "new", "10.32.0.30/27"]):
        status, why = host.fails(*command)
        assert status == 1
        assert reason in why
    assert leases_of(host) == held


def test_a_host_that_stands_still_keeps_the_addresses_of_its_containers(make_lab: Callable[..., Lab]) -> None:
    lab = make_lab(2, SMALL)
    h1, h2 = lab.hosts
    lab.launch_all("--init", "consensus=2")
    for number in range(15):
        for host in lab.hosts:
            host.allocate(f"{host.name}-c{number}")
    held = leases_of(h2)
    assert h2.daemon is not None
    h2.daemon.send_signal(signal.SIGSTOP)
    until("h1 takes it for dead", lambda: h1.alive() == 0)

    status, why = h1.fails("remove-peer", "h2", "--yes")

    assert status == 1
    assert "nothing was removed: a host that is only out of reach keeps its addresses" in why
    assert h1.http("POST", "/v1/leases", '{"id": "new", "timeout_s": 5}')[0] == 507
    h2.daemon.send_signal(signal.SIGCONT)
    until("both see each other", lambda: h1.alive() == h2.alive() == 1)
    assert leases_of(h2) == held
    assert assert_no_address_twice(lab.hosts) == 30


@pytest.mark.beyond_ci
def test_a_host_that_is_back_before_its_removal_has_ended_is_not_removed(make_lab: Callable[..., Lab]) -> None:
    lab = make_lab(4, SMALL)
    lab.launch_all("--init", "consensus=4")
    h1, h2, h3, h4 = lab.hosts
    for host in lab.hosts:
        host.allocate(f"{host.name}-c")
    until("all see each other", lambda: all(host.alive() == 3 for host in lab.hosts))
    h4.cut()
    h3.stop(signal.SIGKILL)
    until("h1 takes both for dead", lambda: h1.alive() == 1)

    with ThreadPoolExecutor() as pool:
        removal = pool.submit(h1.fails, "remove-peer", "h3", "--off", "--yes", "--timeout", "60")
        until("h2 has promised it", lambda: "is removing h3, and this host waits" in warnings(h2))
        h3.launch("--init", "consensus=4", *lab.peers_of(h3))
        new = h3.allocate("h3-again", 10)
        h4.mend()
        status, why = removal.result()

    assert status == 1
    assert "nothing was removed: h" in why
    assert h3.state() == "ready"
    assert new.partition("/")[0] in {lease["address"] for lease in leases_of(h3)}
    until("h4 can give its addresses again", lambda: all(host.alive() == 3 for host in lab.hosts))
    fill(h1)
    assert assert_no_address_twice(lab.hosts) == 30


@pytest.mark.beyond_ci
def test_two_operators_remove_the_owner_of_most_of_the_range_at_once_and_one_host_takes_over(
    make_lab: Callable[..., Lab],
) -> None:
    lab = make_lab(3, "10.32.0.0/16")
    h1, h2, h3 = lab.hosts
    h3.launch("--init", "alone")
    for host in (h1, h2):
        host.launch("--init", "observer", h3.endpoint)
        host.allocate(f"{host.name}-c")
    until("all see each other", lambda: all(host.alive() == 2 for host in lab.hosts))
    dead = h3.peer
    assert h1.owned(dead) > 32_768
    h3.stop(signal.SIGKILL)

    with ThreadPoolExecutor() as pool:
        done = list(
            pool.map(lambda host: json.loads(host.cli("remove-peer", "h3", "--off", "--yes", "--json")), (h1, h2))
        )

    assert [answer["removed"] for answer in done] == [[dead], [dead]]
    assert sorted(answer["taken"] > 32_768 for answer in done) == [False, True], "one has taken it over"
    until("the rings are equal", lambda: rings_equal([h1, h2]), 10)
    assert h1.owned(dead) == 0
    took = h1 if done[0]["taken"] > 32_768 else h2
    assert {token["writer"] for token in h1.view("ring")["tokens"] if token["epoch"] > 0} == {took.peer}
    for host in (h1, h2):
        # Addresses that were taken over rest for 30 s, which is also the default timeout.
        after = host.cli("allocate", f"{host.name}-after", "--subnet", "10.32.240.0/24", "--timeout", "90")
        assert after.startswith("10.32.240.")
    assert assert_no_address_twice([h1, h2]) == 4


def is_resolved(status: int, error: str) -> bool:
    return status == 0 or "nothing is in doubt there" in error


@pytest.mark.beyond_ci
def test_a_host_removed_while_it_was_cut_off_fences_itself_and_rejoins_with_its_leases(
    make_lab: Callable[..., Lab],
) -> None:
    lab = three(make_lab, SMALL)
    h1, h2, h3 = lab.hosts
    h3.cut()
    h3.allocate("h3-while-cut-off")
    kept = leases_of(h3)
    h1.cli("remove-peer", "h3", "--off", "--yes")

    h3.mend()

    until("it has fenced itself", lambda: h3.state() == "fenced")
    assert_fenced(h3, "it was removed from the ring")
    doubtful = {lease["address"] for lease in kept}
    until("the new owner knows of the leases", lambda: doubtful <= h1.in_doubt(), 15)
    assert {
        lease["address"] for conflict in h3.view("conflicts")["conflicts"] for lease in conflict["leases"]
    } == doubtful
    fill(h1)
    fill(h2)
    assert assert_no_address_twice(lab.hosts) == 30, "every address is held once, and none of the doubtful ones twice"
    h1.cli("release", "fill-0")

    former = h3.peer
    said = h3.cli("rejoin", "--yes")

    assert former in said
    assert h3.peer != former
    assert leases_of(h3) == kept
    for address in doubtful:
        # This is refused until the owner knows that the address is in doubt, which takes some seconds.
        # Meanwhile h3 can get the address back by its own claim, and then nothing is left to resolve.
        taken = ("conflicts", "resolve", address, "--take", "--yes")
        until(f"{address} is h3's", lambda taken=taken: is_resolved(*h3.fails(*taken)))
        assert is_resolved(*h1.fails("conflicts", "resolve", address, "--yes"))
    # `resolve` waits until the others were heard for 20 s.
    until("the leases are at home", lambda: not h1.in_doubt() and not h3.in_doubt(), 60)
    assert h3.state() == "ready"
    assert h3.allocate("h3-after", 10)
    assert assert_no_address_twice(lab.hosts) == 30
    until("the rings are equal", lambda: rings_equal(lab.hosts), 10)


@pytest.mark.beyond_ci
def test_a_live_host_is_removed_by_force_only_and_learns_of_it(make_lab: Callable[..., Lab]) -> None:
    lab = three(make_lab, SMALL)
    h1, h2, h3 = lab.hosts
    h2.cli("release", "h2-c")  # h2 is now idle, and h3 still has a lease
    held = leases_of(h3)

    status, why = h1.fails("remove-peer", "h2", "h3", "--off", "--yes", "--timeout", "2")

    assert status == 1
    assert "Run `ringipam leave` on h" in why
    assert [host.state() for host in lab.hosts] == ["ready"] * 3

    for host in (h2, h3):
        h1.cli("remove-peer", host.name, "--off", "--yes", "--force")
    for host in (h2, h3):
        until(f"{host.name} has fenced itself", lambda host=host: host.state() == "fenced")
        assert_fenced(host, "it was removed from the ring")

    assert leases_of(h3) == held
    until("the busy host's lease is in doubt", lambda: h1.in_doubt() == {held[0]["address"]}, 15)
    assert not any(conflict["leases"] for conflict in h2.view("conflicts")["conflicts"])
    fill(h1)
    assert assert_no_address_twice(lab.hosts) == 30
    h1.cli("release", "fill-0")
    h2.cli("rejoin", "--yes")
    assert h2.allocate("h2-again", 10), "the idle one is back at once"
    h3.cli("release", held[0]["id"])
    h1.cli("conflicts", "resolve", held[0]["address"], "--yes")
    assert h1.cli("claim", "mine", f"{held[0]['address']}/27").strip(), "nobody else used it any more"
