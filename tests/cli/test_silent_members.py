"""Commands do not wait for members that have long been silent, and say what helps. The hosts are simulated."""

import json
import re

import pytest

from ringipam_sim import Cluster

pytestmark = pytest.mark.long


CHANGES = (["leave"], ["range", "add", "10.64.0.0/24"], ["remove-peer", "host5", "--off"])


@pytest.fixture
def cluster(monkeypatch):
    """The commands run on host1."""
    cluster = Cluster(5)
    monkeypatch.setattr("ringipam.cli.members.client", lambda _: cluster["host1"])
    return cluster


def lose(cluster, time, *names):
    for name in names:
        cluster[name].crash()
    cluster.advance(time)


def members(cluster):
    return [one["name"] for one in cluster["host1"].peers()["peers"] if one["state"] not in ("left", "removed")]


@pytest.mark.parametrize("command", CHANGES, ids=" ".join)
def test_a_change_names_the_silent_members_at_once_and_its_advice_works(run, cluster, command):
    lose(cluster, "90s", "host4", "host5")
    before = cluster.now

    done = run(*command, "--yes")

    assert (done.status, done.out) == (1, "")
    assert cluster.now - before < 3
    assert "host4" in done.err
    assert "cut off" not in done.err
    assert cluster["host1"].status()["state"] == "ready"
    advice = re.search("`ringipam (.*?)`", done.err)[1].split()
    assert run(*advice, "--yes").status == 0
    assert members(cluster) == ["host2", "host3"]
    assert command[0] == "remove-peer" or run(*command, "--yes").status == 0


@pytest.mark.parametrize("command", CHANGES, ids=" ".join)
@pytest.mark.parametrize(("time", "options", "waited"), [("20s", (), 30), ("90s", ("--timeout", "10"), 10)])
def test_a_change_waits_for_a_short_silence_or_with_a_timeout(run, cluster, command, time, options, waited):
    lose(cluster, time, "host4", "host5")
    before = cluster.now

    assert run(*command, "--yes", *options).status == 1
    assert cluster.now - before >= waited


def test_dead_prints_the_command_for_hosts_that_are_silent_for_five_minutes_and_removes_nothing(run, cluster):
    lose(cluster, "3m", "host5")
    early = run("remove-peer", "--dead")
    assert (early.out, members(cluster)[-1]) == ("", "host5")
    assert "host5. Ask again in 2 min" in early.err
    lose(cluster, "150s", "host4")

    done = run("remove-peer", "--dead")

    assert re.fullmatch(r"ringipam remove-peer host5\.[0-9a-f]{12} --off\n", done.out)
    assert json.loads(run("remove-peer", "--dead", "--json").out)["command"] == done.out.strip()
    assert len(members(cluster)) == 4
    assert [run("remove-peer", *more).status for more in ([], ["--dead", "host5"], ["--dead", "--off"])] == [2, 2, 2]


def test_a_host_that_misses_half_of_the_members_may_be_cut_off_itself(run, cluster):
    cluster.split("host1")
    cluster.advance("6m")

    done = run("remove-peer", "--dead")

    assert (done.status, done.out) == (1, "")
    assert "4 of 5 members are silent, so this host may be the one that is cut off" in done.err
    refusal = run("leave", "--yes").err
    assert "cut off" in refusal
    assert "--off" not in refusal
    assert "cut off" in run("remove-peer", "host2", "--dry-run").err


def test_hosts_that_fell_silent_later_count_towards_the_half(run, cluster):
    lose(cluster, "6m", "host5")
    lose(cluster, "30s", "host3", "host4")

    assert "3 of 5 members are silent" in run("remove-peer", "--dead").err


def test_status_has_one_warning_for_all_silent_members_and_none_once_they_are_removed(cluster):
    host = cluster["host1"]
    for name in ("host4", "host5", "stranger"):
        host.connect(name)

    def unreached():
        return sorted(text.split(":")[0] for text in host.status()["warnings"] if text.startswith("cannot reach"))

    lose(cluster, "90s", "host4", "host5")
    assert unreached() == ["cannot reach host4, host5 for more than a minute", "cannot reach stranger"]
    host.remove_peers("host4", "host5", off=True)
    for _ in range(2):
        cluster.advance("90s")
        assert unreached() == ["cannot reach stranger"]
        host.restart()


def test_a_range_that_exists_is_named_before_silent_members(run, cluster):
    lose(cluster, "90s", "host5")

    assert "is already a range" in run("range", "add", cluster["host1"].status()["ranges"][0]["range"], "--yes").err


def test_a_host_that_has_left_waits_for_nobody(cluster):
    cluster["host1"].leave()
    lose(cluster, "90s", "host5")

    assert not any("--dead" in text for text in cluster["host1"].status()["warnings"])
