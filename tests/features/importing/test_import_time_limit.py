"""An import whose row runs into the time limit, on a simulated clock: the good rows have this limit, too."""

import json
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from simulated_lab import SimulatedHost, SimulatedLab

from ringipam import Client


@pytest.fixture
def host(tmp_path: Path) -> Iterator[SimulatedHost]:
    """One of two hosts. It owns the lower half of the range, and the other host the half from 10.40.0.0 on."""
    with ExitStack() as stack:
        lab = SimulatedLab(stack, tmp_path, 2)
        lab.launch_all()
        lab.wait(10)  # a host of a new ring keeps no copies at first
        yield lab.hosts[0]


@pytest.fixture
def client(host: SimulatedHost) -> Iterator[Client]:
    with Client(host.socket) as client:
        yield client


def held(client: Client) -> set[tuple[object, ...]]:
    leases = client.leases(cluster=True)
    return {(lease.id, lease.interface, lease.class_, *sorted(lease.labels.items())) for lease in leases}


def test_a_step_that_fails_undoes_all_others_and_a_repetition_completes(
    host: SimulatedHost, client: Client, tmp_path: Path
) -> None:
    client.allocate("stays")
    # No host serves this pool, which shows only when a machine claims an address of it.
    client.apply({"pool": {"metal": {"cidr": "10.41.0.0/24", "announce": ["dhcp"]}}})
    (tmp_path / "file").write_text(
        "ip,name,mac\n10.34.0.5/24,device,\n10.34.0.6/24,fine,02005e100001\n10.41.0.7/24,unserved,02005e100002\n"
    )
    before = held(client), client.plan()["plan"], client.machines()

    done = host.run("import", str(tmp_path / "file"), "--yes", "--timeout", "1")

    assert done.status == 1
    assert f"{tmp_path}/file:4: " in done.err
    assert done.err.endswith("Nothing was imported\n")
    assert (held(client), client.plan()["plan"], client.machines()) == before

    # What a killed command leaves: the pool, a machine without its address, and some addresses.
    client.apply({"pool": {"net-10.34.0.0-24": {"cidr": "10.34.0.0/24", "managed": False}}})
    client.add_machine("fine", "02:00:5e:10:00:01")
    client.claim("device", "10.34.0.5/24")
    assert json.loads(host.cli("import", str(tmp_path / "file"), "--yes", "--json"))["unchanged"] == 1
    assert {lease[0] for lease in held(client)} == {"stays", "device", "machine:fine", "machine:unserved"}
