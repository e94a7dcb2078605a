"""Hosts join one by one or through a single other host, and two rings never merge."""

from simulated_lab import Simulate, SimulatedHost


def links(host: SimulatedHost) -> set[str]:
    """The names of the hosts with which this one has a link."""
    return {peer["name"] for peer in host.view("peers")["peers"] if peer["linked"]}


def test_a_fourth_host_joins_later_as_an_observer_and_allocates(simulate: Simulate) -> None:
    lab = simulate(4)
    *founders, fourth = lab.hosts
    for host in founders:
        host.launch(*(other for other in founders if other is not host), init="consensus=3")
    founders[0].cli("allocate", "c1")

    fourth.launch(founders[0], init="observer")
    fourth.cli("allocate", "c4", "--timeout", "20")

    assert lab.assert_no_address_twice() == 2
    lab.until("all rings are equal", lab.rings_equal)


def test_a_host_linked_to_one_other_only_still_gets_space_from_the_far_one(simulate: Simulate) -> None:
    lab = simulate(3, "10.32.0.0/28")
    far, middle, near = lab.hosts
    lab.world.cut(near.name, far.name)
    far.launch(init="alone")
    middle.launch(far, init="observer")
    lab.until("the middle one has joined", lambda: middle.view("status")["state"] == "ready")
    near.launch(middle, init="observer")
    lab.until("the near one has joined", lambda: near.view("status")["state"] == "ready")

    near.cli("allocate", "c1", "--timeout", "20")

    assert near.view("status")["leases"] == 1
    linked = {peer["name"]: peer["linked"] for peer in near.view("peers")["peers"]}
    assert linked == {"h1": False, "h2": True}
    lab.until("all rings are equal", lab.rings_equal)


def test_two_rings_seeded_apart_refuse_each_other_and_both_still_serve(simulate: Simulate) -> None:
    lab = simulate(2)
    one, two = lab.hosts
    for host in lab.hosts:
        host.launch(init="alone")
        host.cli("allocate", "before")

    two.cli("connect", one.endpoint)

    for host, other in ((one, two), (two, one)):
        lab.until(f"{host.name} says so", lambda host=host: host.view("status")["state"] == "refusing")
        status = host.view("status")
        assert "another ring" in status["reason"]
        assert other.name in status["reason"]
        assert "ringipam rejoin" in status["reason"]
        assert host.http("GET", "/readyz")[0] == 200
        assert host.cli("allocate", "after").strip() == "10.32.0.2/12"
        assert len(host.view("leases")["leases"]) == 2


def test_a_refused_host_joins_once_its_operator_has_done_what_status_says(simulate: Simulate) -> None:
    lab = simulate(2)
    one, two = lab.hosts
    for host in lab.hosts:
        host.launch(init="alone")
        host.cli("prime")
    two.cli("connect", one.endpoint)
    lab.until("both refuse", lambda: all(host.view("status")["state"] == "refusing" for host in lab.hosts))

    two.stop()
    two.lose_disk()
    two.launch(one)

    assert two.cli("allocate", "c1", "--timeout", "20").strip()
    lab.until("both are ready", lambda: all(host.view("status")["state"] == "ready" for host in lab.hosts))
    lab.until("the rings are equal", lab.rings_equal)


def test_hosts_that_were_told_of_the_first_one_only_form_the_ring(simulate: Simulate) -> None:
    lab = simulate(3)
    first, second, third = lab.hosts
    first.launch(init="consensus=4")
    second.launch(first, init="consensus=4")
    third.launch(first, init="consensus=4")

    assert second.cli("allocate", "c1", "--timeout", "20").strip()


def test_a_host_with_a_mistyped_range_is_refused_alone_and_joins_as_status_says(simulate: Simulate) -> None:
    lab = simulate(3)
    one, two, late = lab.hosts
    one.launch()
    two.launch(one)
    lab.until("both are ready", lambda: one.state() == two.state() == "ready")
    lab.ranges = ("10.96.0.0/12",)
    late.launch(one, two)

    lab.until("it is refused", lambda: late.state() == "refusing")
    reason = late.view("status")["reason"]
    assert "manages 10.32.0.0/12: launch this host without --iprange, not with --iprange 10.96.0.0/12" in reason
    assert late.http("GET", "/readyz")[0] == 503
    for host in (one, two):
        warning = lab.until("it is mentioned", lambda host=host: host.view("status")["warnings"])
        assert warning == [
            "h3 was launched with --iprange 10.96.0.0/12, and this cluster manages 10.32.0.0/12: launch h3 without"
            " --iprange"
        ]
        assert host.state() == "ready"
        assert host.log.count("10.96.0.0/12") == 1

    late.stop()
    lab.ranges = ()
    late.launch(one, two)

    lab.until("all are ready", lambda: {host.state() for host in lab.hosts} == {"ready"})
    lab.until("both have let it in", lambda: "h3" in links(one) & links(two))
    assert one.view("status")["warnings"] == two.view("status")["warnings"] == []


def test_rings_of_two_ranges_refuse_each_other_and_both_still_serve(simulate: Simulate) -> None:
    """This also holds if the ranges overlap."""
    lab = simulate(2)
    one, two = lab.hosts
    one.launch()
    lab.ranges = ("10.32.0.0/13",)
    two.launch(init="alone")
    for host in lab.hosts:
        host.cli("prime")

    two.cli("connect", one.endpoint)

    for host in lab.hosts:
        lab.until(f"{host.name} says so", lambda host=host: host.state() == "refusing")
        assert "belongs to another ring" in host.view("status")["reason"]
        assert host.cli("allocate", "c1").strip()


def test_more_hosts_than_were_announced_form_no_ring_and_say_so(simulate: Simulate) -> None:
    """Otherwise each side of a partition could form a ring."""
    lab = simulate(3)
    first, *others = lab.hosts
    first.launch(init="consensus=2")
    for host in others:
        host.launch(first, init="consensus=2")
    lab.until("the first host knows both others", lambda: len(links(first)) == 2)

    status, why = first.fails("allocate", "c1", "--timeout", "10")

    assert status == 1
    assert "launch them all with --init consensus=3" in why


def test_a_host_without_a_range_and_without_a_ring_waits(simulate: Simulate) -> None:
    lab = simulate(2, "10.32.0.0/24")
    first, second = lab.hosts
    lab.ranges = ()
    second.launch(first)

    status, _ = second.fails("allocate", "early", "--timeout", "2")
    assert status == 1
    lab.ranges = ("10.32.0.0/24",)
    first.launch()

    assert second.allocate("later")
    assert first.view("status")["cluster"] == second.view("status")["cluster"]
