"""A host that leaves gives its ranges to heirs, even if it is killed meanwhile (S11)."""

import re
import signal
from collections.abc import Callable

import pytest
from daemons import until
from lab import Lab, assert_no_address_twice, rings_equal

pytestmark = [pytest.mark.long, pytest.mark.root]


def test_a_leaver_that_is_killed_half_way_goes_on_after_its_restart(make_lab: Callable[..., Lab]) -> None:
    lab = make_lab(3)
    h1, h2, h3 = lab.hosts
    options = ("--init", "consensus=3")
    lab.launch_all(*options)
    for host in lab.hosts:
        host.allocate(f"{host.name}-c")
    until("all see each other", lambda: all(host.alive() == 2 for host in lab.hosts))
    leaver = h2.peer
    h2.cli("release", "h2-c")
    h3.cut()  # so that the leave cannot finish

    status, why = h2.fails("leave", "--yes", "--timeout", "1")
    assert status == 1
    assert re.search("keeps trying: waiting for .*h3", why)  # h1 may not have answered yet
    h2.stop(signal.SIGKILL)
    h2.launch(*options, *lab.peers_of(h2))

    waiting = "leaving the ring, waiting for h3 ("
    until("only h3 is missing", lambda: str(h2.view("status")["reason"]).startswith(waiting))
    assert h2.owned(leaver) > 0, "nothing is given away before everybody agreed"

    h3.mend()
    until("it has left", lambda: "has left the ring" in str(h2.view("status")["reason"]), 30)
    until("the others have it all", lambda: h1.owned(leaver) == h3.owned(leaver) == 0)
    until("the rings are equal", lambda: rings_equal([h1, h3]))
    for host in (h1, h3):
        assert host.allocate(f"{host.name}-after")
    assert assert_no_address_twice(lab.hosts) == 4
