"""Uses the simulator: a cluster in this program, and the command that plays `deployment.toml`."""

import asyncio
import json
import subprocess
import sys
from datetime import timedelta
from pathlib import Path

from ringipam import Client, DaemonUnreachableError, InUseError, NoSpaceError
from ringipam_sim import Cluster, Host, Violation


def run_dry() -> None:
    cluster = Cluster(hosts=3, iprange="10.32.0.0/27", seed=2, founders=3)
    host = cluster["host1"]
    assert isinstance(host, Host)
    assert isinstance(host, Client)
    cluster.split("host1")
    cluster.advance("1m")
    assert cluster.now >= 60
    for number in range(host.status()["free"]):
        host.allocate(f"web{number}")
    try:
        host.allocate("one-more")
    except NoSpaceError:
        cluster.heal()
    else:
        raise AssertionError("a host that is cut off gets more addresses")
    assert host.allocate("one-more").host == "host1"


def restart() -> None:
    Path("pools.toml").write_text('[pool.pods]\ncidr = "10.32.0.128/25"\n')
    cluster = Cluster({"rack1": 2, "rack2": 1}, plan="pools.toml")
    assert [host.name for host in cluster] == ["rack1-1", "rack1-2", "rack2-1"]
    host = cluster.hosts[0]
    lease = host.allocate("pod", pool="pods")
    host.crash()
    try:
        host.status()
    except DaemonUnreachableError:
        host.restart()
    else:
        raise AssertionError("a host answers after its crash")
    cluster.advance(timedelta(seconds=10))
    assert host.lookup("pod") == [lease]


def come_and_go() -> None:
    cluster = Cluster(hosts=3)
    assert cluster["host1"].create_network("staging")["changed"]
    (newcomer,) = cluster.join(1)
    assert newcomer.allocate("web", pool="staging").host == newcomer.name
    cluster.reboot("host2", off="10s")
    cluster.leave("host3")
    cluster.remove("host2")
    assert newcomer.status()["peers"]["alive"] == 1


def move_a_machine() -> None:
    host1, host2, _ = Cluster(hosts=3)
    lease = host1.allocate("machine:vm1")
    guest = host1.connect_guest(lease, tap=True, ports={2222: 22})
    try:
        host2.connect_guest(host2.allocate("machine:vm1"), tap=True)
    except InUseError as error:
        assert error.details["holder"]["host"] == "host1"
    else:
        raise AssertionError("a machine is connected on two hosts")
    host1.disconnect_guest(lease)
    assert host2.connect_guest(host2.allocate("machine:vm1"), tap=True).addresses == guest.addresses


def lose_a_host() -> None:
    cluster = Cluster(hosts=3)
    cluster["host3"].claim("printer", "10.32.0.20/12")
    cluster.advance("10s")
    cluster["host3"].crash()
    cluster.advance("3m")
    assert cluster["host1"].remove_peers("host3", dry_run=True)["would_adopt"]
    assert cluster["host1"].keep_only(lambda: ["host1", "host2"], off=True)["removed"]
    assert [lease.id for lease in cluster["host1"].leases(cluster=True)] == ["printer"]


async def allocate_side_by_side() -> None:
    client = Cluster(hosts=2)["host1"].async_client
    leases = await asyncio.gather(*(client.allocate(f"web{number}") for number in range(5)))
    assert len({lease.address for lease in leases}) == 5


def play() -> None:
    command = [sys.executable, "-m", "ringipam_sim", "play", "deployment.toml"]
    options = ["--seed", "2", "--json", "--html", "played.html"]
    played = json.loads(subprocess.run([*command, *options], stdout=subprocess.PIPE, check=True).stdout)
    assert played.keys() >= {"violation", "served", "delayed", "refused", "phases", "ran_dry_ms", "healings", "unmet"}
    assert played.keys() >= {"reserves", "partial", "refused_for_lack", "trials", "untried", "advice"}
    assert (played["violation"], played["served"] > 0) == (None, True)
    assert Path("played.html").read_text()


if __name__ == "__main__":
    assert issubclass(Violation, Exception)
    run_dry()
    restart()
    come_and_go()
    move_a_machine()
    lose_a_host()
    asyncio.run(allocate_side_by_side())
    play()
