"""A real daemon answers Weave Net's own clients, and the requests in its manual."""

from collections.abc import Callable
from http.client import HTTPConnection

import pytest
from ports import free_port
from process import Daemon
from support.commands import cli

from ringipam import NoSpaceError, OutOfRangeError

pytestmark = pytest.mark.long


Weave = Callable[[str, str], tuple[int, str]]


@pytest.fixture
def weave(daemon: Daemon) -> Weave:
    """Send a request as Weave's clients do: over TCP, answered in plain text."""
    port = free_port()
    daemon.options += ("--http", f"127.0.0.1:{port}")

    def ask(method: str, path: str) -> tuple[int, str]:
        connection = HTTPConnection("127.0.0.1", port, timeout=30)
        connection.request(method, path)
        answer = connection.getresponse()
        body = answer.read().decode()
        connection.close()
        return answer.status, body

    return ask


def test_status_is_served_before_there_is_a_ring(daemon: Daemon, weave: Weave) -> None:
    daemon.options += ("--init", "consensus=2")
    with daemon.start():
        status, text = weave("GET", "/status")

    assert status == 200
    assert text == (
        "        Service: ipam\n"
        "           Name: h1\n"
        "         Status: idle (no ring yet; it is formed when an address is first needed, or by `ringipam prime`)\n"
        "          Range: 10.32.0.0/12\n"
        "  DefaultSubnet: 10.32.0.0/12\n"
    )


def test_the_cni_plugin_exposes_the_bridge(daemon: Daemon, weave: Weave) -> None:
    with daemon.start() as client:
        assert weave("POST", "/ip/weave:expose") == (200, "10.32.0.1/12")
        assert weave("POST", "/expose/10.32.0.1/12?skipNAT=true") == (204, "")

        client.allocate("c1")
        assert weave("POST", "/expose/10.32.0.2/12")[0] == 400, "it is a container's"
        assert weave("POST", "/expose/10.32.0.9/12") == (204, ""), "an address that was chosen by hand"
        assert weave("PUT", "/ip/c2/10.32.0.9/12")[0] == 400

        assert [lease.id for lease in client.reconcile(["c9"], older_than=0)] == ["c1"], "the host keeps its own"

    assert "run `ip address add 10.32.0.1/12 dev weave`" in daemon.log


def test_a_container_keeps_the_address_it_claimed_with_another_prefix_length(daemon: Daemon, weave: Weave) -> None:
    with daemon.start() as client:
        assert weave("PUT", "/ip/f/10.32.0.9/24") == (204, "")

        assert weave("POST", "/ip/f") == (200, "10.32.0.9/12")
        assert weave("POST", "/ip/f/10.32.0.0/28") == (200, "10.32.0.9/28")
        assert weave("POST", "/ip/f/10.32.1.0/24") == (200, "10.32.1.1/24"), "it has none there"
        assert len(client.lookup("f")) == 2


def test_half_of_the_default_subnet_is_left_for_static_addresses(daemon: Daemon, weave: Weave) -> None:
    daemon.iprange = "10.9.0.0/29"
    daemon.options += ("--subnet", "10.9.0.0/28")
    with daemon.start() as client:
        issued = [client.allocate("c0"), *(client.allocate(f"c{i}", "10.9.0.0/28") for i in range(1, 7))]
        assert [lease.interface for lease in issued] == [f"10.9.0.{i}/28" for i in range(1, 8)]
        with pytest.raises(NoSpaceError, match=r"no free address in 10\.9\.0\.0/28: h1 owns 7 \(none free\)"):
            client.allocate("c7")
        for other in ("10.9.0.8/29", "10.9.0.0/27"):
            with pytest.raises(OutOfRangeError):
                client.allocate("c7", other)

        assert weave("PUT", "/ip/static/10.9.0.8/28") == (204, "")
        assert weave("POST", "/ip/static") == (200, "10.9.0.8/28")
        shown = cli(daemon, "status").stdout
        assert "range    10.9.0.0/29: " in shown
        assert "subnet   10.9.0.0/28 by default" in shown


def test_the_upper_half_of_a_default_subnet_may_be_the_range(daemon: Daemon) -> None:
    daemon.iprange = "10.9.0.8/29"
    daemon.options += ("--subnet", "10.9.0.0/28")
    with daemon.start() as client:
        issued = [client.allocate(f"c{i}").interface for i in range(7)]

        assert issued == [f"10.9.0.{i}/28" for i in range(8, 15)]
        with pytest.raises(NoSpaceError):
            client.allocate("c7")
