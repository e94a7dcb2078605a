"""A deployment can have several ranges, networks, and several pools on one host."""

import json
from ipaddress import ip_network
from pathlib import Path

import pytest

from ringipam import Config
from ringipam.errors import NoSpaceError, RequestError
from ringipam_sim import Cluster
from sim.__main__ import main
from sim.play.outcome import Outcome
from sim.play.player import play
from sim.play.reading import load

HOSTS = 'hosts = { a = 2, b = 1 }\nstarts_per_minute = 60\nduration = "41s"\n'
SPLIT = 'event = [{ at = "40s", split = ["b"] }]\n'


@pytest.fixture(autouse=True)
def _in_an_empty_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("plan.toml").write_text('pool.web = { cidr = "10.32.0.0/22" }')


def saved(text: str) -> Path:
    Path("my.toml").write_text(text)
    return Path("my.toml")


def played(text: str) -> Outcome:
    outcome = play(load(saved(text)), 1)
    assert outcome.violation is None
    return outcome


def test_a_cluster_has_the_ranges_that_a_config_has() -> None:
    iprange = ["10.40.0.0/30", ip_network("fd00::/64"), "10.32.0.1/30", "10.40.0.0/30"]
    host = Cluster(hosts=1, iprange=iprange)["host1"]

    leased = {str(host.allocate(f"web{number}").address) for number in range(4)}

    assert leased == {"10.32.0.1", "10.32.0.2", "10.40.0.1", "10.40.0.2"}
    assert host.allocate("six", subnet="fd00::/64").address in ip_network("fd00::/64")
    with pytest.raises(NoSpaceError):
        host.allocate("one-more", timeout=1)


@pytest.mark.parametrize(
    ("iprange", "said"),
    [
        (["10.32.0.0/16", "10.32.4.0/24"], "10.32.4.0/24 lies inside"),
        ([f"10.{number}.0.0/16" for number in range(65)], "at most 64"),
        (["10.32.0.0/16", 5], "each of iprange must be text"),
        (["127.0.0.0/24"], "no container can have"),
    ],
)
def test_a_cluster_refuses_the_ranges_that_a_config_refuses(iprange: list[str], said: str) -> None:
    for take in Config, Cluster:
        with pytest.raises(RequestError, match=said):
            take(iprange=iprange)


def test_starts_without_a_pool_use_all_ranges_of_ipv4() -> None:
    outcome = played(f'iprange = ["fd00::/64", "10.40.0.0/26", "10.32.0.0/26"]\n{HOSTS}')

    assert (outcome.iprange, outcome.ranges) == ("10.32.0.0/26", ["10.32.0.0/26", "10.40.0.0/26", "fd00::/64"])
    assert (outcome.served + outcome.delayed, outcome.refused) == (123, 0)
    assert sum(outcome.samples[0].free.values()) == 124


def test_a_range_of_ipv6_is_counted_and_drawn(capsys: pytest.CaptureFixture[str]) -> None:
    file = saved(f'iprange = ["fd00::/48"]\n{HOSTS}{SPLIT}')

    assert main(["play", str(file), "--json", "--html", "page.html"]) == 0

    outcome = json.loads(capsys.readouterr().out)
    assert outcome["served"] == 123
    assert sum(outcome["samples"][0]["free"].values()) > 2**79
    assert "fd00::/48" in Path("page.html").read_text()


def test_a_host_divides_its_starts_among_pools_and_networks_by_weights() -> None:
    outcome = played(
        f'iprange = ["10.32.0.0/16", "fd00::/48"]\n{HOSTS}{SPLIT}plan = "plan.toml"\n'
        'networks = { db = { subnet = "10.32.8.0/24" }, edge = { size = 25, ipv6 = true } }\n'
        'pool = { a = { web = 3, db = 1, edge = 0 }, b = { edge = 1, "edge.v6" = 1, "" = 2 } }'
    )

    running = {(reserve.side, reserve.pool): reserve.running_at_start for reserve in outcome.reserves}
    wanted = {("a", "web"): 60, ("a", "db"): 20, ("b", "edge"): 10, ("b", "edge.v6"): 10, ("b", ""): 20}
    assert running == pytest.approx(wanted, abs=2)
    assert outcome.refused == 0


@pytest.mark.long
def test_a_full_network_refuses_only_its_own_starts() -> None:
    outcome = played(
        f'iprange = "10.32.0.0/16"\n{HOSTS}timeout = "5s"\nevent = [{{ at = "1s", split = ["b"] }}]\n'
        "networks = { small = { size = 28 }, large = {} }\npool = { small = 1, large = 1 }"
    )

    assert {reserve.pool for reserve in outcome.reserves if reserve.lacked} == {"small"}
    assert {reserve.pool for reserve in outcome.reserves if reserve.refused[-1]} == {"small"}


def test_hosts_with_one_start_each_do_not_all_choose_the_same_pool() -> None:
    outcome = played(
        'iprange = "10.32.0.0/16"\nhosts = 9\nduration = "3s"\nnetworks = ["x", "y"]\npool = { x = 1, y = 1 }\n'
        'event = [{ at = "0s", burst = 1 }, { at = "2s", split = ["host9"] }]'
    )

    assert all(reserve.running_at_start for reserve in outcome.reserves if len(reserve.hosts) > 1)


@pytest.mark.parametrize(
    ("network", "said"),
    [('{ subnet = "10.32.0.0/24" }', "overlaps a pool"), ("{ size = 8 }", "no empty subnet of that size")],
)
def test_a_network_that_the_hosts_refuse_gets_one_line(
    network: str, said: str, capsys: pytest.CaptureFixture[str]
) -> None:
    file = saved(f'iprange = "10.32.0.0/16"\n{HOSTS}plan = "plan.toml"\nnetworks.db = {network}')

    assert main(["play", str(file)]) == 2

    [line] = capsys.readouterr().err.splitlines()
    assert "my.toml: the hosts refuse the network db: " in line
    assert said in line


@pytest.mark.feature("networks")
@pytest.mark.parametrize("pool", ["{ web.v6 = 1 }", "{ web = 1, db.v6 = 1 }", "{ host1 = { web.v6 = 1 } }"])
def test_a_name_with_a_dot_needs_quotes(tmp_path: Path, pool: str) -> None:
    setting = 'iprange = ["10.32.0.0/16", "fd00:32::/48"]\nhosts = 1\nduration = "1s"'
    networks = "networks = { web = { ipv6 = true }, db = { ipv6 = true } }"
    (tmp_path / "my.toml").write_text(f"{setting}\n{networks}\npool = {pool}\n")

    with pytest.raises(RequestError, match=r'in quotes: "\w+\.v6"'):
        load(tmp_path / "my.toml")
