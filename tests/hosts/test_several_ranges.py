"""With an IPv4 and an IPv6 range, a container gets an address of both or none, even if hosts and links fail."""

import http.client
import itertools
import json
import random
import signal
import threading
import time
from collections import defaultdict
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import pytest
from daemons import until
from lab import Host, Lab, assert_no_address_twice, leases_of, rings_equal

pytestmark = [pytest.mark.long, pytest.mark.root]

V4, V6 = "10.32.0.0/24", "fd00:10::/120"
TROUBLE_S = 25
CALLERS = 3


def allocate_both(host: Host, holder: str, timeout_s: float = 5) -> list[str]:
    """Allocate an IPv4 and an IPv6 address. Returns [] if the host refuses. Raises OSError or HTTPException if it does
    not answer."""
    body = json.dumps({"id": holder, "subnets": [V4, V6], "timeout_s": timeout_s})
    status, text = host.http("POST", "/v1/leases/all", body)
    assert status != 400, text
    return [lease["address"] for lease in json.loads(text)["leases"]] if status in (200, 201) else []


def families_of(hosts: list[Host]) -> dict[str, list[int]]:
    """The IP versions of each holder's addresses."""
    found = defaultdict(list)
    for host in hosts:
        for lease in leases_of(host):
            found[lease["id"]].append(6 if ":" in lease["address"] else 4)
    return {holder: sorted(families) for holder, families in found.items()}


def start(make_lab: Callable[..., Lab], hosts: int, *ranges: str) -> Lab:
    lab = make_lab(hosts, *ranges)
    lab.launch_all("--init", f"consensus={hosts}")
    for host in lab.hosts:
        assert len(allocate_both(host, f"{host.name}-first", 30)) == 2
    return lab


@pytest.mark.slow
def test_an_allocation_of_both_families_is_never_half_done_while_links_and_daemons_break(
    make_lab: Callable[..., Lab],
) -> None:
    lab = start(make_lab, 3, V4, V6)
    over = threading.Event()

    def call(host: Host, caller: int) -> dict[str, list[str]]:
        """Start and stop containers. Returns the addresses of those that still run."""
        granted = {}
        for number in itertools.count():
            if over.is_set():
                return granted
            holder = f"{host.name}-{caller}-{number}"
            try:
                if addresses := allocate_both(host, holder):
                    granted[holder] = addresses
                if addresses and number % 4:
                    del granted[holder]  # the outcome is unknown if the daemon is killed now
                    status, text = host.http("DELETE", f"/v1/leases/{holder}")
                    assert status < 300 or status == 503, text  # 503: it is stopping
            except OSError, http.client.HTTPException:
                time.sleep(0.1)  # the daemon was killed
        raise AssertionError("there is always an end")

    with ThreadPoolExecutor(3 * CALLERS) as pool:
        jobs = [pool.submit(call, host, caller) for host in lab.hosts for caller in range(CALLERS)]
        try:
            make_trouble(lab)
        finally:
            over.set()
        granted = {holder: addresses for job in jobs for holder, addresses in job.result().items()}

    until(
        "they are one ring again", lambda: rings_equal(lab.hosts) and all(host.alive() == 2 for host in lab.hosts), 60
    )
    families = families_of(lab.hosts)
    assert {tuple(held) for held in families.values()} == {(4, 6)}, families
    assert_no_address_twice(lab.hosts)
    held = {lease["address"]: lease["id"] for host in lab.hosts for lease in leases_of(host)}
    assert granted, "some containers have come and stayed"
    for holder, addresses in granted.items():
        assert [held.get(address) for address in addresses] == [holder, holder]


def make_trouble(lab: Lab) -> None:
    """Cut off and kill one host after another. At the end, all are up and connected."""
    rng = random.Random(7)
    end = time.monotonic() + TROUBLE_S
    while time.monotonic() < end:
        host = rng.choice(lab.hosts)
        if rng.random() < 0.5:
            host.cut()
            time.sleep(rng.uniform(0.5, 4))
            host.mend()
        else:
            host.stop(signal.SIGKILL)
            host.launch(*lab.peers_of(host))
        time.sleep(rng.uniform(0.1, 1))


def test_a_host_without_a_range_joins_and_learns_them_all(make_lab: Callable[..., Lab]) -> None:
    lab = make_lab(3, V4, V6)
    first, second, late = lab.hosts
    first.launch()
    second.launch(first.endpoint)
    assert len(allocate_both(first, "first", 30)) == 2

    lab.ranges = ()
    late.launch(second.endpoint)

    assert len(allocate_both(late, "late", 30)) == 2
    assert [shown["range"] for shown in late.view("status")["ranges"]] == [V4, V6]
    until("the rings are equal", lambda: rings_equal(lab.hosts))
    late.stop(signal.SIGKILL)
    late.launch(second.endpoint)
    assert len(allocate_both(late, "late-again", 30)) == 2
    assert assert_no_address_twice(lab.hosts) == 6
