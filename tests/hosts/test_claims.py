"""Claims through real daemons. tests/cli/test_claim.py has all other cases."""

from collections.abc import Callable

import pytest
from daemons import until
from lab import Host, Lab

pytestmark = [pytest.mark.long, pytest.mark.root]

REFUSED = 1


@pytest.fixture
def pair(make_lab: Callable[..., Lab]) -> tuple[Host, Host]:
    """Two hosts. The first owns the lower half of 10.32.0.0/24, the second the upper half."""
    lab = make_lab(2, "10.32.0.0/24")
    lab.launch_all("--init", "consensus=2")
    one, two = lab.hosts
    for host in (one, two):
        host.cli("prime")
    until("each owns its half", lambda: [host.view("status")["owned"] for host in (one, two)] == [128, 128])
    owner = {token["first"]: token["owner"].partition(".")[0] for token in one.view("ring")["tokens"]}
    return (one, two) if owner["10.32.0.0"] == "h1" else (two, one)


def test_a_free_address_of_another_host_is_claimed_and_that_host_does_not_issue_it(pair: tuple[Host, Host]) -> None:
    low, high = pair

    assert high.cli("claim", "c1", "10.32.0.1/24", "--timeout", "10").strip() == "10.32.0.1/24"

    assert low.allocate("c2") == "10.32.0.2/24"
    assert low.fails("claim", "c3", "10.32.0.1/24")[1] == f"ringipam: 10.32.0.1 is in use by c1 on {high.name}"
    assert high.http("PUT", "/v1/leases/c1/10.32.0.1/24")[0] == 200
    assert low.http("PUT", "/ip/c3/10.32.0.1/24") == (
        400,
        f"Unable to claim: 10.32.0.1 is in use by c1 on {high.name}\n",
    )


def test_excluded_addresses_are_never_allocated_but_can_be_claimed(make_lab: Callable[..., Lab]) -> None:
    lab = make_lab(1, "10.32.0.0/28")
    host = lab.hosts[0]
    host.launch("--exclude", "10.32.0.1", "--exclude", "10.32.0.4/30")

    assert host.cli("claim", "router", "10.32.0.1/28").strip() == "10.32.0.1/28"
    host.cli("claim", "printer", "10.32.0.5/28")
    host.cli("release", "printer")
    issued = [host.allocate(f"c{number}") for number in range(9)]

    assert issued == [f"10.32.0.{number}/28" for number in (2, 3, *range(8, 15))]
    assert host.fails("allocate", "one-too-many")[0] == REFUSED
    assert host.cli("claim", "printer", "10.32.0.5/28").strip() == "10.32.0.5/28"
