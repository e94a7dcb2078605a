"""Where our calls are among the rules of iptables: behind policy engines and Docker's calls, and one at the end."""

import shutil
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path

import pytest
from lab import Lab, run

from ringipam.kernel.filter import iptables
from ringipam.kernel.filter.opening import Opening
from ringipam.kernel.namespaces import inside
from ringipam.model.address import parse_cidr

pytestmark = [pytest.mark.root, pytest.mark.skipif(shutil.which("iptables") is None, reason="needs iptables")]

FIRST, LAST = "-j RINGIPAM-6783", "-j RINGIPAM-6783-LAST"
RANGE = parse_cidr("10.32.0.0/12")
DOCKER = ["-j DOCKER-USER", "-j DOCKER-FORWARD"]
ENGINES = {
    "kube-router": ['-m comment --comment "kube-router netpol" -j KUBE-ROUTER-FORWARD', "-j KUBE-FORWARD"],
    "Calico": ['-m comment --comment "cali:wUHhoiAYhphO9Mso" -j cali-FORWARD'],
    "Cilium": ["-j CILIUM_FORWARD"],
    "Weave": ["-i weave -j WEAVE-NPC-EGRESS", "-o weave -j WEAVE-NPC", "-o weave -j DROP"],
    "Antrea": ["-j ANTREA-FORWARD"],
    "Azure": ["-j AZURE-NPM"],
}


class Rules:
    """The rules of one host, and a daemon's memory of its own."""

    def __init__(self, lab: Lab) -> None:
        self.namespace = lab.hosts[0].namespace
        self.iptables = partial(run, *lab.hosts[0].inside, "iptables", "-w")
        self._restore = partial(run, *lab.hosts[0].inside, "iptables-restore", "--noflush")
        self._written: iptables.Written = {}

    def add(self, verb: str, rules: Sequence[str], chain: str = "FORWARD", table: str = "filter") -> None:
        """Append (`-A`) or insert (`-I`) rules in this order. The chains that they call are made."""
        there = self.iptables("-t", table, "-S").split()
        called = {rule.rpartition("-j ")[2].split()[0] for rule in rules} - {"ACCEPT", "DROP", "MARK", "MASQUERADE"}
        lines = [f"-N {name}" for name in called if name not in there]
        lines += [f"{verb} {chain} {rule}" for rule in (rules if verb == "-A" else reversed(rules))]
        self._restore(input_text="\n".join((f"*{table}", *lines, "COMMIT\n")))

    def look(self, chain: str = "FORWARD", table: str = "filter", devices: Sequence[str] = ("eth0",)) -> list[str]:
        """Look as a daemon does, and return the rules of a chain."""
        inside(self.namespace, partial(iptables.admit, Opening(6783, [RANGE], [], devices), self._written))
        return [line.split(" ", 2)[2] for line in self.iptables("-t", table, "-S", chain).splitlines()[1:]]


@pytest.fixture
def rules(tmp_path: Path) -> Iterator[Rules]:
    with Lab(tmp_path, 1) as lab:
        yield Rules(lab)


@pytest.mark.parametrize("engine", ENGINES.values(), ids=ENGINES)
def test_a_call_in_front_moves_behind_a_policy_engine_and_stays_there(rules: Rules, engine: list[str]) -> None:
    rules.add("-A", [FIRST, *engine, *DOCKER])

    assert rules.look() == rules.look() == [*engine, *DOCKER, FIRST]


@pytest.mark.parametrize(("table", "chain"), [("nat", "POSTROUTING"), ("raw", "PREROUTING")])
def test_an_engine_keeps_the_lead_in_other_tables_but_docker_does_not(rules: Rules, table: str, chain: str) -> None:
    engine, docker = f"-j cali-{chain}", "-j MASQUERADE" if table == "nat" else "-d 10.32.0.2/32 ! -i dk0 -j DROP"
    rules.add("-A", [engine, docker], chain, table)
    assert rules.look(chain, table) == [engine, FIRST, docker]

    rules.add("-I", [docker], chain, table)
    assert rules.look(chain, table) == [FIRST, docker, engine, docker]


def test_docker_28_is_passed_in_its_own_chain(rules: Rules) -> None:
    engine, drop = ENGINES["Cilium"], "! -i dk0 -o dk0 -j DROP"
    rules.add("-A", [*DOCKER, *engine])
    rules.add("-A", ["-o dk0 -j DOCKER"], "DOCKER-FORWARD")
    rules.add("-A", [drop], "DOCKER")

    assert rules.look() == [*DOCKER, *engine, FIRST]
    assert rules.look("DOCKER") == [FIRST, drop]

    inside(rules.namespace, iptables.withdraw)
    assert "RINGIPAM" not in rules.iptables("-S")


def test_the_last_call_yields_the_end_only_to_rules_that_cannot_drop(rules: Rules) -> None:
    calico = ["-m mark --mark 0x10000/0x10000 -j ACCEPT", "-j MARK --set-xmark 0x10000/0x10000"]
    rules.iptables("-P", "FORWARD", "DROP")
    assert rules.look() == [FIRST, LAST]

    rules.add("-A", calico)
    assert rules.look() == [FIRST, LAST, *calico]

    rules.add("-A", ENGINES["Calico"])
    assert rules.look() == [*calico, *ENGINES["Calico"], FIRST, LAST]


def test_rules_go_when_they_are_not_needed(rules: Rules) -> None:
    rules.iptables("-P", "FORWARD", "DROP")
    rules.look()

    assert rules.look(devices=()) == [LAST]
    rules.iptables("-P", "FORWARD", "ACCEPT")
    rules.look(devices=())
    assert "RINGIPAM" not in rules.iptables("-S") + rules.iptables("-t", "nat", "-S")


@pytest.mark.parametrize(("devices", "programs"), [((), 1), (("eth0",), 3)])
def test_a_look_that_finds_nothing_only_lists(
    rules: Rules, monkeypatch: pytest.MonkeyPatch, devices: Sequence[str], programs: int
) -> None:
    rules.iptables("-P", "FORWARD", "DROP")
    rules.look(devices=devices)
    started, real = [], iptables.output_of

    def noted(*command: str, text: str = "") -> str:
        started.append(command[0])
        return real(*command, text=text)

    monkeypatch.setattr(iptables, "output_of", noted)
    rules.look(devices=devices)

    assert started == ["iptables"] * programs


@pytest.mark.skipif(shutil.which("nft") is None, reason="needs nft")
def test_a_chain_that_only_nft_can_list_is_no_obstacle(rules: Rules) -> None:
    rules.iptables("-P", "FORWARD", "DROP")
    foreign = "add chain ip filter mine; add rule ip filter mine tcp dport { 22, 80 } ct state new accept"
    run("ip", "netns", "exec", rules.namespace, "nft", f"add table ip filter; {foreign}")

    assert rules.look() == [FIRST, LAST]

    inside(rules.namespace, iptables.withdraw)
    assert "RINGIPAM" not in run("ip", "netns", "exec", rules.namespace, "nft", "list", "ruleset")


@pytest.mark.parametrize("chain", iptables.SEPARATIONS)
def test_the_chain_that_closes_dockers_internal_networks_decides_before_our_rules(rules: Rules, chain: str) -> None:
    rules.add("-A", DOCKER)
    rules.add("-A", [f"-j {chain}"], "DOCKER-FORWARD")

    assert rules.look("RINGIPAM-6783-TO") == [f"-d {RANGE} -j {chain}", f"-d {RANGE} -j ACCEPT"]
    assert chain not in str(rules.look("RINGIPAM-6783")), "other packets meet DOCKER-USER first"
