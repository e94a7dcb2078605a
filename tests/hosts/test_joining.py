"""Hosts join one by one or through a single other host, and two rings never merge."""

from collections.abc import Callable

import pytest
from daemons import until, warnings
from lab import Host, Lab, assert_no_address_twice, rings_equal

pytestmark = [pytest.mark.long, pytest.mark.root]


def links(host: Host) -> set[str]:
    """The names of the hosts with which this one has a link."""
    return {peer["name"] for peer in host.view("peers")["peers"] if peer["linked"]}


def test_a_host_alone_works_without_peers(make_lab: Callable[..., Lab]) -> None:
    lab = make_lab(1)
    host = lab.hosts[0]
    host.launch()

    assert host.cli("allocate", "c1").strip() == "10.32.0.1/12"
    assert host.cli("allocate", "c1").strip() == "10.32.0.1/12"
    assert host.cli("lookup", "c1").strip() == "10.32.0.1/12"
    assert host.fails("lookup", "c9") == (1, "")
    assert host.fails("release", "c9") == (1, "ringipam: no addresses for c9")
    assert host.stop() == 0


def test_a_fourth_host_joins_later_as_an_observer_and_allocates(make_lab: Callable[..., Lab]) -> None:
    lab = make_lab(4)
    *founders, fourth = lab.hosts
    for host in founders:
        host.launch("--init", "consensus=3", *(o.endpoint for o in founders if o is not host))
    founders[0].cli("allocate", "c1")

    fourth.launch("--init", "observer", founders[0].endpoint)
    fourth.cli("allocate", "c4", "--timeout", "20")

    assert assert_no_address_twice(lab.hosts) == 2
    until("all rings are equal", lambda: rings_equal(lab.hosts))


def test_hosts_are_added_one_by_one_with_nothing_but_one_address_of_the_system(make_lab: Callable[..., Lab]) -> None:
    lab = make_lab(3)
    first, second, third = lab.hosts
    first.launch()
    first.cli("allocate", "c1")

    second.launch(first.endpoint)
    second.cli("allocate", "c2", "--timeout", "20")
    third.launch(second.endpoint)
    third.cli("allocate", "c3", "--timeout", "20")

    assert assert_no_address_twice(lab.hosts) == 3
    until("all rings are equal", lambda: rings_equal(lab.hosts))


def test_a_host_linked_to_one_other_only_still_gets_space_from_the_far_one(make_lab: Callable[..., Lab]) -> None:
    lab = make_lab(3, "10.32.0.0/28")
    far, middle, near = lab.hosts
    near.ignore(far)
    far.ignore(near)
    far.launch("--init", "alone")
    middle.launch("--init", "observer", far.endpoint)
    until("the middle one has joined", lambda: middle.view("status")["state"] == "ready")
    near.launch("--init", "observer", middle.endpoint)
    until("the near one has joined", lambda: near.view("status")["state"] == "ready")

    near.cli("allocate", "c1", "--timeout", "20")

    assert near.view("status")["leases"] == 1
    linked = {peer["name"]: peer["linked"] for peer in near.view("peers")["peers"]}
    assert linked == {"h1": False, "h2": True}
    until("all rings are equal", lambda: rings_equal(lab.hosts))


def test_two_rings_seeded_apart_refuse_each_other_and_both_still_serve(make_lab: Callable[..., Lab]) -> None:
    lab = make_lab(2)
    one, two = lab.hosts
    for host in lab.hosts:
        host.launch("--init", "alone")
        host.cli("allocate", "before")

    two.cli("connect", one.endpoint)

    for host, other in ((one, two), (two, one)):
        until(f"{host.name} says so", lambda host=host: host.view("status")["state"] == "refusing")
        status = host.view("status")
        assert "another ring" in status["reason"]
        assert other.name in status["reason"]
        assert "ringipam rejoin" in status["reason"]
        assert host.http("GET", "/readyz")[0] == 200
        assert host.cli("allocate", "after").strip() == "10.32.0.2/12"
        assert len(host.view("leases")["leases"]) == 2


def test_a_refused_host_joins_once_its_operator_has_done_what_status_says(make_lab: Callable[..., Lab]) -> None:
    lab = make_lab(2)
    one, two = lab.hosts
    for host in lab.hosts:
        host.launch("--init", "alone")
        host.cli("prime")
    two.cli("connect", one.endpoint)
    until("both refuse", lambda: all(host.view("status")["state"] == "refusing" for host in lab.hosts))

    two.stop()
    two.data.rename(two.directory / "moved-away")
    two.launch(one.endpoint)

    assert two.cli("allocate", "c1", "--timeout", "20").strip()
    until("both are ready", lambda: all(host.view("status")["state"] == "ready" for host in lab.hosts))
    until("the rings are equal", lambda: rings_equal(lab.hosts))


def test_hosts_that_were_told_of_the_first_one_only_form_the_ring(make_lab: Callable[..., Lab]) -> None:
    lab = make_lab(3)
    first, second, third = lab.hosts
    first.launch("--init", "consensus=4")
    second.launch("--init", "consensus=4", first.endpoint)
    third.launch("--init", "consensus=4", first.endpoint)

    assert second.cli("allocate", "c1", "--timeout", "20").strip()


def test_a_host_with_a_mistyped_range_is_refused_alone_and_joins_as_status_says(make_lab: Callable[..., Lab]) -> None:
    lab = make_lab(3)
    one, two, late = lab.hosts
    one.launch()
    two.launch(one.endpoint)
    until("both are ready", lambda: one.state() == two.state() == "ready")
    lab.ranges = ("10.96.0.0/12",)
    late.launch(one.endpoint, two.endpoint)

    until("it is refused", lambda: late.state() == "refusing")
    reason = late.view("status")["reason"]
    assert "manages 10.32.0.0/12: launch this host without --iprange, not with --iprange 10.96.0.0/12" in reason
    assert late.http("GET", "/readyz")[0] == 503
    for host in (one, two):
        warning = until("it is mentioned", lambda host=host: host.view("status")["warnings"])
        assert warning == [
            "h3 was launched with --iprange 10.96.0.0/12, and this cluster manages 10.32.0.0/12: launch h3 without"
            " --iprange"
        ]
        assert host.state() == "ready"
        assert host.log.count("10.96.0.0/12") == 1

    late.stop()
    lab.ranges = ()
    late.launch(one.endpoint, two.endpoint)

    until("all are ready", lambda: {host.state() for host in lab.hosts} == {"ready"})
    until("both have let it in", lambda: "h3" in links(one) & links(two))
    assert one.view("status")["warnings"] == two.view("status")["warnings"] == []


def test_rings_of_two_ranges_refuse_each_other_and_both_still_serve(make_lab: Callable[..., Lab]) -> None:
    """This also holds if the ranges overlap."""
    lab = make_lab(2)
    one, two = lab.hosts
    one.launch()
    lab.ranges = ("10.32.0.0/13",)
    two.launch("--init", "alone")
    for host in lab.hosts:
        host.cli("prime")

    two.cli("connect", one.endpoint)

    for host in lab.hosts:
        until(f"{host.name} says so", lambda host=host: host.state() == "refusing")
        assert "belongs to another ring" in host.view("status")["reason"]
        assert host.cli("allocate", "c1").strip()


def test_more_hosts_than_were_announced_form_no_ring_and_say_so(make_lab: Callable[..., Lab]) -> None:
    """Otherwise each side of a partition could form a ring."""
    lab = make_lab(3)
    first, *others = lab.hosts
    first.launch("--init", "consensus=2")
    for host in others:
        host.launch("--init", "consensus=2", first.endpoint)
    until("the first host knows both others", lambda: len(links(first)) == 2)

    status, why = first.fails("allocate", "c1", "--timeout", "10")

    assert status == 1
    assert "launch them all with --init consensus=3" in why


# ── a host is ready if an allocation would succeed ────────────────────────────────────────────────


def is_ready(host: Host) -> bool:
    """Whether `/readyz` succeeds. `status` must say the same."""
    for _ in range(10):
        before = host.view("status")["serving"]
        ready = host.http("GET", "/readyz")[0] == 200
        if host.view("status")["serving"] is before:  # otherwise it changed between the requests
            assert before is ready
            return ready
    raise AssertionError("it changes all the time")


def test_a_host_that_reaches_no_other_is_not_ready_and_names_them(make_lab: Callable[..., Lab]) -> None:
    lab = make_lab(2)
    host = lab.hosts[0]
    host.launch(lab.hosts[1].endpoint)

    assert not is_ready(host)
    until("it names the host that is missing", lambda: lab.hosts[1].endpoint in host.view("status")["reason"])
    assert not is_ready(host)


def test_a_host_that_has_joined_is_ready_before_anybody_asks_and_works_on_alone(make_lab: Callable[..., Lab]) -> None:
    lab = make_lab(2)
    one, two = lab.hosts
    one.launch()
    two.launch(one.endpoint)

    until("the second has some addresses", lambda: two.view("status")["free"])
    one.cut()
    until("the link has ended", lambda: not links(two))
    until("the hold after the loss of the last link is over", lambda: is_ready(two))

    assert two.cli("allocate", "c1", "--timeout", "1").strip()


def test_nobody_is_ready_while_the_range_is_full_and_a_warning_comes_before(make_lab: Callable[..., Lab]) -> None:
    lab = make_lab(2, "10.32.0.0/27")
    one, two = lab.hosts
    one.launch()
    two.launch(one.endpoint)
    until("both are ready", lambda: is_ready(one) and is_ready(two))

    for number in range(28):
        one.cli("allocate", f"c{number}", "--timeout", "10")
    two_free = 'ringipam_range_free_addresses{range="10.32.0.0/27"} 2.0'
    for host in lab.hosts:
        until("it warns", lambda host=host: "an eighth of 10.32.0.0/27 is free" in warnings(host))
        assert is_ready(host)
        until("it counts two free addresses", lambda host=host: two_free in host.http("GET", "/metrics")[1])
    for number in range(2):
        one.cli("allocate", f"last{number}", "--timeout", "10")

    for host in lab.hosts:
        until("it is not ready", lambda host=host: not is_ready(host))
        until("it says that there is no space", lambda host=host: host.state() == "no_space")
        assert "no free address in 10.32.0.0/27: h1 owns" in host.view("status")["reason"]
    one.cli("release", "c1")
    until("both are ready again", lambda: is_ready(one) and is_ready(two))


def test_a_host_whose_only_donor_is_down_is_not_ready_and_says_since_when(make_lab: Callable[..., Lab]) -> None:
    lab = make_lab(2, "10.32.0.0/30")
    one, two = lab.hosts
    one.launch()
    one.cli("allocate", "c1")
    two.launch(one.endpoint)
    until("it has learned the ring", lambda: is_ready(two))
    one.cut()

    # After the loss of its last link, h2 is on hold for a moment. It can then be ready again until h1 counts as dead.
    until("it says that h1 is gone", lambda: "h1 owns 2 (unreachable for " in str(two.view("status")["reason"]))
    assert not is_ready(two)
