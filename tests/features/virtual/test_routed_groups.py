"""Routes to a virtual address inside a range lead to the host that has it up, whoever owns the address."""

from pathlib import Path

import pytest
from daemons import until
from lab import Host, Lab, run

pytestmark = [pytest.mark.root, pytest.mark.feature("routes")]

VIRTUAL = "10.32.9.9"


@pytest.mark.long
def test_the_routes_follow_a_group_when_it_is_moved_and_when_its_host_fails(tmp_path: Path) -> None:
    def way(host: Host) -> str:
        return run(*host.inside, "sh", "-c", f"ip route get {VIRTUAL} || true")

    def lead_to(holder: Host, *others: Host) -> bool:
        return way(holder).startswith("local") and all(f"via {holder.address} " in way(one) for one in others)

    with Lab(tmp_path, 3) as lab:
        lab.launch_all()
        first, second, third = lab.hosts
        first.cli("prime")
        plan = tmp_path / "plan"
        plan.write_text(f'[group.web]\naddresses = ["{VIRTUAL}/32@br0"]\nprefer = "{second.name}"\ntakeover_s = 6\n')
        first.cli("apply", str(plan), "--yes")
        until("routes lead to the first holder", lambda: lead_to(second, first, third), 60)

        first.cli("move", "web", first.name)
        until("routes follow the move", lambda: lead_to(first, second, third), 60)

        first.cut()
        until("routes follow the takeover", lambda: lead_to(second, third), 60)
