"""The address of a user outlives the host that issued it, and the next one."""

import signal
from collections.abc import Callable

import pytest
from lab import Lab, fill

pytestmark = [pytest.mark.long, pytest.mark.root]


def test_a_user_keeps_the_address_when_its_host_is_lost_and_the_next_one_leaves(make_lab: Callable[..., Lab]) -> None:
    lab = make_lab(4, "10.32.0.0/24")
    lab.launch_all("--init", "consensus=4")
    h1, h2, h3, h4 = lab.hosts
    address = h1.cli("allocate", "--user", "bob").strip()
    assert h2.cli("allocate", "--user", "bob").strip() == address

    h1.stop(signal.SIGKILL)
    h2.cli("remove-peer", "h1", "--off", "--yes", "--timeout", "40")
    assert h3.cli("allocate", "--user", "bob").strip() == address

    h2.cli("leave", "--yes", "--timeout", "20")
    assert h3.cli("lookup", "--user", "bob").strip() == address

    fill(h3)
    assert h4.cli("allocate", "--user", "bob").strip() == address
    held = {lease["address"]: lease["id"] for lease in h4.view("leases?cluster=true")["leases"]}
    assert held[address.split("/")[0]] == "user:bob"
