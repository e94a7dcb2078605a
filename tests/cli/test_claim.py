"""Claims of an exact address: on this host or another, outside the range, or without an id."""

import json

import pytest
from daemons import answer
from simulated_lab import Simulate, SimulatedHost

REFUSED = 1


@pytest.fixture
def pair(simulate: Simulate) -> tuple[SimulatedHost, SimulatedHost]:
    """Two hosts. The first owns the lower half of 10.32.0.0/24, the second the upper half."""
    lab = simulate(2, "10.32.0.0/24")
    lab.launch_all()
    one, two = lab.hosts
    lab.until("each owns its half", lambda: [host.view("status")["owned"] for host in (one, two)] == [128, 128])
    owner = {token["first"]: token["owner"].partition(".")[0] for token in one.view("ring")["tokens"]}
    return (one, two) if owner["10.32.0.0"] == "h1" else (two, one)


def test_a_free_address_is_claimed_and_claimed_again_by_the_same_id(pair: tuple[SimulatedHost, SimulatedHost]) -> None:
    low, _ = pair

    assert low.cli("claim", "c1", "10.32.0.5/24").strip() == "10.32.0.5/24"
    assert low.cli("claim", "c1", "10.32.0.5/24").strip() == "10.32.0.5/24"
    assert low.http("PUT", "/v1/leases/c1/10.32.0.5/24")[0] == 200
    assert low.http("PUT", "/v1/leases/c1/10.32.0.6/24")[0] == 201
    assert low.http("PUT", "/ip/c1/10.32.0.6/24") == (204, "")


def test_an_address_in_use_here_is_refused_and_its_holder_named(pair: tuple[SimulatedHost, SimulatedHost]) -> None:
    low, _ = pair
    low.cli("claim", "c1", "10.32.0.5/24")

    assert low.fails("claim", "c2", "10.32.0.5/24") == (
        REFUSED,
        f"ringipam: 10.32.0.5 is in use by c1 on {low.name}",
    )
    status, text = low.http("PUT", "/v1/leases/c2/10.32.0.5/24")
    assert status == 409
    assert json.loads(text)["error"]["holder"] == {"id": "c1", "host": low.name}
    assert low.http("PUT", "/ip/c2/10.32.0.5/24") == (
        400,
        f"Unable to claim: 10.32.0.5 is in use by c1 on {low.name}\n",
    )


@pytest.mark.parametrize("holder", ["c2", "c1"])
def test_an_address_held_on_another_host_is_refused_to_every_id_and_holder_and_host_are_named(
    pair: tuple[SimulatedHost, SimulatedHost], holder: str
) -> None:
    low, high = pair
    low.cli("claim", "c1", "10.32.0.5/24")

    assert high.fails("claim", holder, "10.32.0.5/24") == (
        REFUSED,
        f"ringipam: 10.32.0.5 is in use by c1 on {low.name}",
    )
    assert low.lab.assert_no_address_twice() == 1


def test_a_free_address_of_another_host_is_claimed_and_that_host_does_not_issue_it(
    pair: tuple[SimulatedHost, SimulatedHost],
) -> None:
    low, high = pair

    assert high.cli("claim", "c1", "10.32.0.1/24", "--timeout", "10").strip() == "10.32.0.1/24"

    assert low.allocate("c2") == "10.32.0.2/24"
    assert low.fails("claim", "c3", "10.32.0.1/24")[1] == f"ringipam: 10.32.0.1 is in use by c1 on {high.name}"


def test_an_address_of_a_host_that_cannot_be_reached_is_refused_in_time_and_that_host_named(
    pair: tuple[SimulatedHost, SimulatedHost],
) -> None:
    low, high = pair
    low.cut()

    status, message = high.fails("claim", "c1", "10.32.0.5/24", "--timeout", "8")

    assert status == REFUSED
    assert message.startswith(f"ringipam: 10.32.0.5 could not be claimed within 8 s: {low.name} owns it (")
    assert high.cli("claim", "c1", "10.32.0.200/24").strip() == "10.32.0.200/24"


def test_a_claim_waits_for_the_ring_and_what_it_gets_is_not_given_out(simulate: Simulate) -> None:
    lab = simulate(2, "10.32.0.0/24")
    one, two = lab.hosts
    one.launch(two, init="consensus=2")
    status, message = one.fails("claim", "c1", "10.32.0.1/24", "--timeout", "6")
    assert (status, message) == (
        REFUSED,
        "ringipam: no ring yet after 6 s: consensus of 2 needs 2 hosts, 1 known",
    )

    two.launch(one, init="consensus=2")

    assert one.cli("claim", "c1", "10.32.0.1/24", "--timeout", "20").strip() == "10.32.0.1/24"
    for number in range(20):
        one.allocate(f"one{number}")
        two.allocate(f"two{number}")
    assert lab.assert_no_address_twice() == 41


def test_a_claimed_address_is_what_a_later_allocation_in_that_subnet_returns(
    pair: tuple[SimulatedHost, SimulatedHost],
) -> None:
    low, _ = pair
    low.cli("claim", "c1", "10.32.0.5/24")
    low.cli("claim", "c1", "10.32.0.70/26")

    assert low.allocate("c1") == "10.32.0.5/24"
    assert low.cli("allocate", "c1", "--subnet", "10.32.0.64/26").strip() == "10.32.0.70/26"
    assert low.cli("allocate", "c1", "--subnet", "10.32.0.32/27").strip() == "10.32.0.33/27"


def test_network_and_broadcast_address_are_never_allocated_but_can_be_claimed(simulate: Simulate) -> None:
    lab = simulate(1, "10.32.0.0/29")
    host = lab.hosts[0]
    host.launch()

    issued = [host.allocate(f"c{number}") for number in range(6)]

    assert issued == [f"10.32.0.{number}/29" for number in range(1, 7)]
    assert host.fails("allocate", "c7")[0] == REFUSED
    assert host.cli("claim", "gateway", "10.32.0.0/29").strip() == "10.32.0.0/29"
    assert host.cli("claim", "broadcast", "10.32.0.7/29").strip() == "10.32.0.7/29"


# ── outside the range ─────────────────────────────────────────────────────────────────────────────


def test_an_address_outside_the_range_is_refused_by_the_command_line_and_version_1(
    pair: tuple[SimulatedHost, SimulatedHost],
) -> None:
    low, _ = pair

    assert low.fails("claim", "c1", "192.0.2.7/24") == (
        REFUSED,
        "ringipam: the address 192.0.2.7 does not lie inside 10.32.0.0/24",
    )
    status, text = low.http("PUT", "/v1/leases/c1/192.0.2.7/24")
    assert (status, json.loads(text)["error"]["code"]) == (422, "out_of_range")
    assert low.view("status")["warnings"] == []


def test_weaves_clients_may_file_an_address_outside_the_range_which_status_warns_of(
    pair: tuple[SimulatedHost, SimulatedHost],
) -> None:
    low, _ = pair

    assert low.http("PUT", "/ip/c1/192.0.2.7/24") == (204, "")
    assert low.http("PUT", "/ip/c1/192.0.2.7/24") == (204, "")

    warnings = low.view("status")["warnings"]
    assert warnings == ["192.0.2.7 was claimed for c1 outside 10.32.0.0/24: no other host was asked"]
    assert warnings[0] in low.log
    assert low.http("PUT", "/ip/c2/192.0.2.7/24") == (
        400,
        f"Unable to claim: 192.0.2.7 is in use by c1 on {low.name}\n",
    )
    assert low.http("DELETE", "/ip/c1/192.0.2.7") == (204, "")
    assert low.view("status")["warnings"] == []
    assert low.http("PUT", "/ip/c2/192.0.2.7/24") == (204, "")


# ── claims without an id ──────────────────────────────────────────────────────────────────────────


def test_an_anonymous_claim_takes_a_free_address_and_never_that_of_a_container(
    pair: tuple[SimulatedHost, SimulatedHost],
) -> None:
    low, high = pair
    low.cli("claim", "c1", "10.32.0.5/24")

    assert low.http("PUT", "/ip/_/10.32.0.6/24") == (204, "")
    for host in (low, high):
        assert host.http("PUT", "/ip/_/10.32.0.5/24") == (
            400,
            f"Unable to claim: 10.32.0.5 is in use by c1 on {low.name}\n",
        )


def test_an_address_is_never_given_to_two_anonymous_containers(pair: tuple[SimulatedHost, SimulatedHost]) -> None:
    low, _ = pair
    taken = f"Unable to claim: 10.32.0.1 is in use by 10.32.0.1 on {low.name}\n"

    assert low.http("POST", "/ip/_") == (200, "10.32.0.1/24")
    assert low.http("PUT", "/ip/_/10.32.0.1/24") == (400, taken)
    assert low.http("POST", "/ip/10.32.0.1")[0] == 400
    assert low.http("PUT", "/ip/10.32.0.1/10.32.0.1/24")[0] == 400

    # Weave's Docker driver does the same: it releases by address, and claims it again when the container restarts.
    assert low.http("DELETE", "/ip/10.32.0.1") == (204, "")
    assert low.http("PUT", "/ip/_/10.32.0.1/24") == (204, "")
    assert low.http("PUT", "/ip/_/10.32.0.1/24") == (400, taken)


def test_an_anonymous_address_is_in_use_for_everybody_else_until_it_is_released(
    pair: tuple[SimulatedHost, SimulatedHost],
) -> None:
    low, _ = pair
    answer(low, "PUT", "/ip/_/10.32.0.6/24")

    assert low.http("PUT", "/ip/c1/10.32.0.6/24") == (
        400,
        f"Unable to claim: 10.32.0.6 is in use by 10.32.0.6 on {low.name}\n",
    )
    assert low.http("DELETE", "/ip/_/10.32.0.6") == (204, "")
    assert low.http("PUT", "/ip/c1/10.32.0.6/24") == (204, "")


def test_anonymous_requests_get_an_address_each_whatever_was_claimed_before(
    pair: tuple[SimulatedHost, SimulatedHost],
) -> None:
    low, _ = pair
    answer(low, "PUT", "/ip/_/10.32.0.1/24")
    answer(low, "PUT", "/ip/_/192.0.2.7/24")

    first, second = low.http("POST", "/ip/_"), low.http("POST", "/ip/_")

    assert (first, second) == ((200, "10.32.0.2/24"), (200, "10.32.0.3/24"))
    assert low.http("GET", "/ip/10.32.0.2") == (200, "10.32.0.2/24")
