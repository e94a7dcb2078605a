"""A host is ready if an allocation would succeed. `status` and `/readyz` agree on that."""

import pytest
from daemons import warnings
from simulated_lab import Simulate, SimulatedHost

from ringipam.core.identity.history import TRUST_MS


def is_ready(host: SimulatedHost) -> bool:
    """Whether `/readyz` succeeds. `status` must say the same."""
    ready = host.http("GET", "/readyz")[0] == 200
    assert host.view("status")["serving"] is ready
    return ready


def test_a_host_that_reaches_no_other_is_not_ready_and_names_them(simulate: Simulate) -> None:
    lab = simulate(2)
    host = lab.hosts[0]
    host.launch(lab.hosts[1])

    assert not is_ready(host)
    lab.until("it names the host that is missing", lambda: lab.hosts[1].endpoint in host.view("status")["reason"])
    assert not is_ready(host)


@pytest.mark.long
def test_nobody_is_ready_while_the_range_is_full_and_a_warning_comes_before(simulate: Simulate) -> None:
    lab = simulate(2, "10.32.0.0/27")
    one, two = lab.hosts
    one.launch()
    two.launch(one)
    lab.until("both are ready", lambda: is_ready(one) and is_ready(two))

    for number in range(28):
        one.cli("allocate", f"c{number}", "--timeout", "10")
    two_free = 'ringipam_range_free_addresses{range="10.32.0.0/27"} 2.0'
    for host in lab.hosts:
        lab.until("it warns", lambda host=host: "an eighth of 10.32.0.0/27 is free" in warnings(host))
        assert is_ready(host)
        lab.until("it counts two free addresses", lambda host=host: two_free in host.http("GET", "/metrics")[1])
    for number in range(2):
        one.cli("allocate", f"last{number}", "--timeout", "10")

    for host in lab.hosts:
        lab.until("it is not ready", lambda host=host: not is_ready(host))
        lab.until("it says that there is no space", lambda host=host: host.state() == "no_space")
        assert "no free address in 10.32.0.0/27: h1 owns" in host.view("status")["reason"]
    one.cli("release", "c1")
    lab.until("both are ready again", lambda: is_ready(one) and is_ready(two))


def test_a_host_whose_only_donor_is_down_is_not_ready_and_says_since_when(simulate: Simulate) -> None:
    lab = simulate(2, "10.32.0.0/30")
    one, two = lab.hosts
    one.launch()
    one.cli("allocate", "c1")
    two.launch(one)
    lab.until("it has learned the ring", lambda: is_ready(two))
    one.cut()

    # After the loss of its last link, h2 is on hold for a moment. It can then be ready again until h1 counts as dead.
    lab.until("it says that h1 is gone", lambda: "h1 owns 2 (unreachable for " in str(two.view("status")["reason"]))
    assert not is_ready(two)


def test_a_host_that_loses_its_last_link_is_on_hold_for_a_moment_and_then_works_on_alone(simulate: Simulate) -> None:
    lab = simulate(2)
    one, two = lab.hosts
    one.launch()
    two.launch(one)
    lab.until("the second has some addresses", lambda: two.view("status")["free"])
    lab.wait(10)
    assert is_ready(two)

    one.stop()

    lab.until("the link has ended", lambda: not two.view("peers")["peers"][0]["linked"])
    assert not is_ready(two)
    assert two.fails("allocate", "early", "--timeout", "1")[0] == 1
    lab.wait(TRUST_MS / 1000)
    assert is_ready(two)
    assert two.cli("allocate", "c1", "--timeout", "1").strip()
