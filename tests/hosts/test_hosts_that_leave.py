"""A host that leaves gives its ranges to heirs, even if it is killed meanwhile, and can join again later (S11)."""

import json
import shlex
import shutil
import signal
import subprocess
from collections.abc import Callable

import pytest
from daemons import until
from lab import RINGIPAM, Lab, assert_no_address_twice, leases_of, rings_equal

from ringipam import Client
from ringipam.cli.claimed import advise_claims
from ringipam.model.lease import Lease

pytestmark = [pytest.mark.long, pytest.mark.root]


def test_a_host_leaves_when_its_leases_are_gone_and_may_come_back(make_lab: Callable[..., Lab]) -> None:
    lab = make_lab(2)
    h1, h2 = lab.hosts
    lab.launch_all("--init", "consensus=2")
    for host in lab.hosts:
        host.allocate(f"{host.name}-c")
    former, owned = h2.peer, h2.owned(h2.peer)
    assert owned > 0

    status, why = h2.fails("leave", "--yes")

    assert status == 1
    assert why.startswith("ringipam: 1 lease is held here: h2-c (")
    assert (h2.state(), h2.owned(former)) == ("ready", owned), "a refusal changes nothing"

    done = json.loads(h2.cli("leave", "--drop-leases", "--yes", "--json"))

    assert done == {"heirs": {"h1": owned}, "changed": True}
    assert (h1.owned(former), h1.owned(h1.peer)) == (0, 1 << 20)
    assert leases_of(h2) == []
    status, why = h2.fails("allocate", "h2-again")
    assert status == 1
    assert "this host has left the ring" in why
    assert "left" in h1.cli("peers")

    h2.cli("rejoin", "--yes")

    assert h2.allocate("h2-again", 10)
    assert h2.peer != former
    until("the rings are equal", lambda: rings_equal(lab.hosts), 10)
    assert assert_no_address_twice(lab.hosts) == 2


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
    assert "keeps trying: waiting for h3" in why
    h2.stop(signal.SIGKILL)
    h2.launch(*options, *lab.peers_of(h2))

    waiting = "leaving the ring, waiting for h3 ("
    until("only h3 is missing", lambda: str(h2.view("status")["reason"]).startswith(waiting))
    assert h2.owned(leaver) > 0, "nothing is given away before everybody agreed"

    h3.mend()
    until("it has left", lambda: "has left the ring" in str(h2.view("status")["reason"]), 30)
    until("the others have it all", lambda: h1.owned(leaver) == h3.owned(leaver) == 0, 10)
    until("the rings are equal", lambda: rings_equal([h1, h3]), 10)
    for host in (h1, h3):
        assert host.allocate(f"{host.name}-after")
    assert assert_no_address_twice(lab.hosts) == 4


@pytest.mark.parametrize("is_reinstalled", [False, True])
def test_a_printer_that_was_claimed_on_a_host_is_named_when_that_leaves_or_is_removed(
    make_lab: Callable[..., Lab], is_reinstalled: bool
) -> None:
    lab = make_lab(2)
    h1, h2 = lab.hosts
    lab.launch_all("--init", "consensus=2")
    h2.allocate("container")
    (plan := h2.directory / "plan").write_text('[pool.kept]\ncidr = "10.33.0.0/24"\nmanaged = false\n')
    h2.cli("apply", str(plan), "--yes")
    h2.cli("claim", "switch", "10.33.0.9/24")
    h2.cli("claim", "printer", "10.34.0.9/24")
    until("h1 has a copy", lambda: "1 of 2: h1" in h2.cli("status"))
    assert "Claim it on another host" in h2.fails("leave", "--yes")[1]
    old = h2.peer
    h2.stop()
    until("h2 is missed", lambda: h1.alive() == 0, 30)
    if is_reinstalled:
        shutil.rmtree(h2.data)
        h2.launch("--copies", "0", "--init", "observer", h1.endpoint)  # it restores nothing, as after a reboot
        until("h2 is back", lambda: h1.alive() == 1, 30)

    def advice(*options: str) -> str:
        command = *RINGIPAM, "remove-peer", "--socket", str(h1.socket), old, *options
        done = subprocess.run(command, capture_output=True, text=True, check=True)
        return done.stderr + done.stdout

    managed = plan.read_text().replace("managed = false", "")  # the switch stays a device
    plan.write_text(managed + '[pool.lan]\ncidr = "10.34.0.0/24"\nexclude = ["10.34.0.9"]\n')
    h1.cli("apply", str(plan), "--yes")
    assert "these claims stay, as their holders may be elsewhere: printer (10.34.0.9)\n" in advice("--dry-run")
    said = advice("--off", "--yes")
    (release,) = [line for line in said.splitlines() if "ringipam release" in line]
    assert "ringipam claim" not in said
    assert "in use by printer" in h1.fails("claim", "other", "10.34.0.9/24")[1]
    h1.cli(*shlex.split(release)[1:])
    h1.cli("claim", "other", "10.34.0.9/24")


def test_a_removal_names_the_user_of_a_former_ring_that_only_its_host_keeps(make_lab: Callable[..., Lab]) -> None:
    h1, h2 = make_lab(2).hosts
    for host, holder in (h1, "container"), (h2, "user:ann"):
        host.launch("--init", "alone")
        host.cli("claim", holder, "10.34.0.9/12")
    h2.cli("claim", "user:bob", "10.34.0.10/12")
    h2.cli("connect", h1.endpoint)
    until("h2 is refused", lambda: h2.view("status")["state"] == "refusing")
    h2.cli("rejoin", "--yes")
    until("h2 keeps the user", lambda: "user:ann" in h1.cli("list", "--cluster"), 30)
    until("h1 has a copy", lambda: "1 of 2: h1" in h2.cli("status") and "former ring" not in h2.cli("status"), 30)
    h2.stop()
    until("h2 is missed", lambda: h1.alive() == 0, 30)

    command = *RINGIPAM, "remove-peer", "--socket", str(h1.socket), "h2", "--dry-run"

    assert (
        "new peer: user:ann (10.34.0.9). " in subprocess.run(command, capture_output=True, text=True, check=True).stderr
    )


def test_a_removal_says_that_claims_end_if_no_host_has_a_copy(make_lab: Callable[..., Lab]) -> None:
    lab = make_lab(2)
    h1, h2 = lab.hosts
    lab.launch_all("--init", "consensus=2", "--copies", "0")
    h2.cli("claim", "printer", "10.35.0.9/24")

    command = *RINGIPAM, "remove-peer", "--socket", str(h1.socket), "h2", "--dry-run"
    advice = subprocess.run(command, capture_output=True, text=True, check=True).stderr

    assert "no copy of the leases of h2 was found, so its claims end. If a holder goes on" in advice


def test_the_commands_that_a_removal_prints_lease_a_block_and_the_claim_in_it(
    make_lab: Callable[..., Lab], capsys: pytest.CaptureFixture[str]
) -> None:
    """Copied claims are rarely left out of an adoption. So here they end by a release."""
    lab = make_lab(2)
    h1, h2 = lab.hosts
    lab.launch_all("--init", "consensus=2")
    h2.cli("allocate", "net", "--block", "28", "--subnet", "10.34.0.32/28")
    h2.cli("claim", "router", "10.34.0.33/28")
    h2.cli("claim", "printer", "10.35.0.9/24")
    claimed = [Lease.from_json(lease) for lease in h2.view("leases")["leases"]]
    for holder in "router", "printer", "net":
        h2.cli("release", holder)
    with Client(h1.socket) as daemon:
        advise_claims(daemon, claimed, {"adopted": []})
    advice = capsys.readouterr().err

    program = f'ringipam() {{ {shlex.join(RINGIPAM)} "$@" --socket {h1.socket}; }}'
    script = [program, *(line for line in advice.splitlines() if line.startswith("  "))]
    subprocess.run(["sh", "-ec", "\n".join(script)], check=True, timeout=90)

    assert {lease["id"] for lease in h1.view("leases")["leases"]} == {"net", "router", "printer"}
