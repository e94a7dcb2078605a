"""Allocation in several subnets and ranges, and the errors if a subnet is full or its owner unreachable."""

import json
import re
from ipaddress import ip_interface, ip_network

import pytest
from simulated_lab import Simulate, SimulatedLab

V4 = "10.32.0.0/24"


def three(simulate: Simulate, iprange: str = "10.32.0.0/16") -> SimulatedLab:
    lab = simulate(3, iprange)
    lab.launch_all()
    for host in lab.hosts:
        lab.until("it has addresses of its own", lambda host=host: host.view("status")["free"])
    return lab


def owner_of(lab: SimulatedLab, first: str) -> str:
    """The name of the host whose share begins at `first`."""
    return next(t["owner"].partition(".")[0] for t in lab.hosts[0].view("ring")["tokens"] if t["first"] == first)


def test_every_host_allocates_in_every_subnet_and_addresses_carry_its_length(simulate: Simulate) -> None:
    lab = three(simulate)

    for host in lab.hosts:
        for subnet in ("10.32.5.0/24", "10.32.200.64/26"):
            issued = ip_interface(host.cli("allocate", host.name, "--subnet", subnet, "--timeout", "10").strip())
            assert issued.network == ip_network(subnet)
        assert len(host.cli("lookup", host.name).split()) == 2

    assert lab.assert_no_address_twice() == 6


def test_a_subnet_that_cannot_be_is_refused(simulate: Simulate) -> None:
    lab = simulate(1, "10.32.0.0/16")
    host = lab.hosts[0]
    host.launch()

    assert host.fails("allocate", "c1", "--subnet", "10.32.2.3/30")[0] == 2
    assert host.fails("allocate", "c1", "--subnet", "10.32.2.2/31")[0] == 2
    assert host.fails("allocate", "c1", "--subnet", "10.33.0.0/24") == (
        1,
        "ringipam: the subnet 10.33.0.0/24 does not lie inside 10.32.0.0/16",
    )
    assert host.view("leases")["leases"] == []


def test_an_exhausted_subnet_names_its_holders_in_time_and_others_go_on(
    simulate: Simulate,
) -> None:
    lab = three(simulate)
    subnet = "10.32.5.0/29"
    for number in range(6):
        lab.hosts[number % 3].cli("allocate", f"c{number}", "--subnet", subnet, "--timeout", "10")

    for host in lab.hosts:
        status, message = host.fails("allocate", "one-too-many", "--subnet", subnet, "--timeout", "10")

        assert status == 1
        assert message.startswith(f"ringipam: no free address in {subnet}: ")
        assert sum(int(owned) for owned in re.findall(r"h\d owns (\d+) \(none free\)", message)) == 6
        assert host.cli("allocate", "elsewhere", "--subnet", "10.32.6.0/24", "--timeout", "10")
    assert lab.assert_no_address_twice() == 9


def test_the_owner_of_a_subnet_that_cannot_be_reached_is_named_within_the_timeout(simulate: Simulate) -> None:
    lab = three(simulate)
    by_name = {host.name: host for host in lab.hosts}
    gone = by_name.pop(owner_of(lab, "10.32.0.0"))
    gone.cut()
    for host in by_name.values():
        lab.until("it is known to be gone", lambda host=host: host.view("status")["peers"]["alive"] == 1, 30)

        status, message = host.fails("allocate", "c1", "--subnet", "10.32.5.0/24", "--timeout", "5")

        assert status == 1
        assert re.search(rf"no free address in 10.32.5.0/24.*: {gone.name} owns 254 \(unreachable for \d+ s\)", message)
        assert host.cli("allocate", "c1").strip(), "what it owns itself it goes on issuing"
    assert gone.cli("allocate", "c1", "--subnet", "10.32.5.0/24").strip() == "10.32.5.1/24"

    gone.mend()
    lab.until("all see each other", lambda: all(host.view("status")["peers"]["alive"] == 2 for host in lab.hosts), 10)

    for host in by_name.values():
        assert host.cli("allocate", "c2", "--subnet", "10.32.5.0/24", "--timeout", "20").strip()
    assert lab.assert_no_address_twice() == 5


@pytest.mark.parametrize(("subnet", "last"), [("10.32.5.0/28", 14), ("10.32.5.0/30", 2)])
def test_the_last_free_address_of_a_subnet_goes_to_whoever_asks(simulate: Simulate, subnet: str, last: int) -> None:
    lab = three(simulate)
    for number in range(last - 1):
        lab.hosts[0].cli("allocate", f"c{number}", "--subnet", subnet, "--timeout", "10")

    assert lab.hosts[2].cli("allocate", "last", "--subnet", subnet, "--timeout", "10").strip()

    assert lab.assert_no_address_twice() == last
    lab.hosts[2].cli("release", "last")
    assert lab.hosts[1].cli("allocate", "next", "--subnet", subnet, "--timeout", "10").strip()


def test_if_one_family_is_full_everywhere_nothing_of_the_other_is_leased(simulate: Simulate) -> None:
    small = "fd00:10::/125"  # it has seven usable addresses
    lab = simulate(3, V4, small)
    lab.launch_all()

    got = [
        lab.hosts[number % 3].fails("allocate", f"c{number}", "--subnet", V4, "--subnet", small) for number in range(9)
    ]

    assert sorted(status for status, _ in got) == [0] * 7 + [1] * 2
    assert all(f"no free address in {small}" in why for status, why in got if status)
    families: dict[str, list[int]] = {}
    for host in lab.hosts:
        for lease in host.leases():
            families.setdefault(lease["id"], []).append(ip_interface(lease["address"]).version)
    assert [sorted(held) for held in families.values()] == [[4, 6]] * 7
    lab.assert_no_address_twice()


def test_a_subnet_named_twice_gives_two_addresses_and_the_same_two_again(simulate: Simulate) -> None:
    host = simulate(1, V4).hosts[0]
    host.launch()
    body = json.dumps({"id": "c1", "subnets": [V4, V4]})

    first, again = (json.loads(host.http("POST", "/v1/leases/all", body)[1])["leases"] for _ in range(2))

    assert len({lease["address"] for lease in first}) == 2
    assert first == again
