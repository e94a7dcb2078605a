"""Operators who change the address plan on two sides of a partition are both told what became of that (V5)."""

import json
from pathlib import Path

from simulated_lab import Simulate, SimulatedHost, SimulatedLab


def apply(host: SimulatedHost, cidr: str) -> None:
    status, text = host.http("PUT", "/v1/plan", json.dumps({"plan": {"pool": {"pods": {"cidr": cidr}}}}))
    assert status == 200, text


def plans(lab: SimulatedLab) -> set[str]:
    return {json.dumps(host.view("plan")) for host in lab.hosts}


def test_all_hosts_agree_10_seconds_after_the_partition_heals_and_status_names_both(simulate: Simulate) -> None:
    lab = simulate(3)
    lab.launch_all()
    first, _, cut_off = lab.hosts
    first.allocate("c1")
    apply(first, "10.32.0.0/16")
    lab.until("all know the first plan", lambda: len(plans(lab)) == 1)

    cut_off.cut()
    apply(first, "10.32.0.0/17")
    apply(cut_off, "10.32.0.0/18")
    lab.until("each side has its own", lambda: len(plans(lab)) == 2)
    cut_off.mend()

    lab.until("they agree again", lambda: len(plans(lab)) == 1, 10)
    for host in lab.hosts:
        [warning] = [text for text in host.view("status")["warnings"] if "the pool pods" in text]
        assert "at the same time" in warning
        assert {"h1", "h3"} <= {*warning.replace(",", "").split()}


def test_a_file_without_changes_wins_against_an_earlier_plan_of_a_silent_host(
    simulate: Simulate, tmp_path: Path
) -> None:
    lab = simulate(3)
    lab.launch_all()
    first, _, cut_off = lab.hosts
    (file := tmp_path / "plan.toml").write_text('[pool.pods]\ncidr = "10.32.0.0/16"\n')
    first.cli("apply", str(file), "--yes")
    lab.until("all know the first plan", lambda: len(plans(lab)) == 1)
    cut_off.cut()
    apply(cut_off, "10.32.0.0/18")

    lab.until("h3 is silent", lambda: "cannot be reached" in first.cli("apply", str(file), "--yes"), 60)
    cut_off.mend()

    lab.until("they agree again", lambda: len(plans(lab)) == 1)
    assert cut_off.view("plan")["plan"]["pool"]["pods"]["cidr"] == "10.32.0.0/16"
