"""What an import finds there already is not ended by an earlier release that is still on its way (S29)."""

import time
from pathlib import Path

import pytest
from import_samples import Launch
from ports import free_port
from running import Run

from ringipam.api.leases import Allocate, Leased, Release
from ringipam.features.importing.ground import Keep
from sim.assembly import World

pytestmark = pytest.mark.long


def test_a_late_release_does_not_end_a_lease_that_was_kept() -> None:
    world = World(hosts=4, init="consensus=4", copies=2, checked=False)
    asked = world.ask("h1", Allocate("user:ann", None, 10_000))
    world.run_for(10_000)
    assert isinstance(asked.answer, Leased)
    lease = asked.answer.lease
    world.network.clog("h2", "h1", world.loop.now + 3_000)
    late = world.ask("h2", Release(lease.id))
    world.run_for(500)
    world.cancel(late)

    kept = world.ask("h3", Keep(lease.at, lease.lease, 5_000))
    world.run_for(15_000)

    assert (kept.open, kept.answer) == (False, None)
    assert world.hosts["h1"].peer.state.register.at(lease.at) == lease
    ended = world.ask("h3", Keep(lease.at, "the lease of an earlier holder", 5_000))
    world.run_for(1_000)
    assert "released meanwhile" in str(ended.answer)


def test_an_import_fails_if_a_lease_cannot_be_confirmed_again(launch: Launch, run: Run, tmp_path: Path) -> None:
    """h3 is silent, and the owner makes no copies any more."""
    listen, other = (f"127.0.0.1:{free_port()}" for _ in range(2))
    seeds = "--init", "seed=h1,h2,h3"
    launch("--listen", listen, *seeds, name="h2")
    third, _ = launch("--listen", other, *seeds, listen, name="h3")
    owner, first = launch(*seeds, listen, other)
    (file := tmp_path / "file").write_text("ip,name\n10.33.0.5/24,printer\n")
    first.allocate("user:ready", "10.34.0.0/24")  # waits until they know each other
    assert run("import", file, "--yes").status == 0
    third.stop()
    assert run("import", file, "--yes").out.endswith("no changes\n")
    owner.stop()
    _, first = launch("--copies", "0", *seeds, listen, other)
    assert any(first.status()["state"] == "ready" or time.sleep(0.05) for _ in range(400))

    done = run("import", file, "--yes", "--timeout", "0.5")

    assert (done.status, "10.33.0.5 for printer is not confirmed" in done.err) == (1, True), done
