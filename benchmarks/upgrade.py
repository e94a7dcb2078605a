"""Measures how long allocations pause while apt upgrades the Debian package. Needs root.

    python -m benchmarks.upgrade [--rounds 3] [--leases 1000] [--base DIR] [--json]

The daemon runs under systemd in a Debian root file system. A caller allocates and releases all the time; the pause is
the longest time between two of its addresses. The rounds upgrade and downgrade in turn.
"""

import argparse
import json
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from itertools import cycle, islice
from pathlib import Path

from packages import deb, system, wheels
from packages.machine import Machine, add_packages, booted, next_release
from packages.tools import progress, this_architecture
from ringipam import Client
from ringipam.errors import RingIpamError

SOCKET = "/run/ringipam/ringipam.sock"
BETWEEN_S = 0.02
RETURN_S_MAX = 60


def upgrade(machine: Machine, package: str) -> float:
    """Install a package while a caller allocates, and return the longest pause in seconds."""
    longest_s, last = 0.0, time.monotonic()
    with ThreadPoolExecutor(1) as pool:
        apt = pool.submit(machine.run, f"apt-get install -y --allow-downgrades {package}")
        while time.monotonic() - last < RETURN_S_MAX:
            finished = apt.done()
            with suppress(RingIpamError), Client(machine.path(SOCKET)) as client:
                client.allocate("caller")
                longest_s = max(longest_s, time.monotonic() - last)
                last = time.monotonic()
                client.release("caller")
                if finished:
                    apt.result()
                    return longest_s
            time.sleep(BETWEEN_S)
    raise RuntimeError(f"no address for {RETURN_S_MAX} s; apt said: {apt.result()}")


def measure(directory: Path, base: Path | None, rounds: int, leases: int) -> list[float]:
    if base is None:
        system.bootstrap(base := directory / "base")
        add_packages(base, "systemd", "ca-certificates")
    package = deb.build(wheels.build(this_architecture(), directory), this_architecture(), directory)
    with booted(base.absolute(), directory) as machine:
        older = machine.receive(package)
        newer = machine.receive(next_release(package, directory))
        progress(f"installing the package, and allocating {leases} addresses")
        machine.run(f"apt-get install -y {older}; ringipam setup --yes --iprange 10.32.0.0/12")
        with Client(machine.path(SOCKET)) as client:
            before = [[client.allocate(f"c{number}")] for number in range(leases)]
        pauses_s = []
        for release in islice(cycle((newer, older)), rounds):
            progress(f"installing {release}")
            pauses_s.append(round(upgrade(machine, release), 2))
        with Client(machine.path(SOCKET)) as client:
            if [client.lookup(f"c{number}") for number in range(leases)] != before:
                raise RuntimeError("the addresses have changed")
    return pauses_s


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--leases", type=int, default=1000)
    parser.add_argument("--base", type=Path, metavar="DIR", help="a root file system with systemd (a new one)")
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="ringipam-") as directory:
        pauses_s = measure(Path(directory), options.base, options.rounds, options.leases)
    if options.json:
        print(json.dumps({"leases": options.leases, "pauses_s": pauses_s}))
    else:
        print(f"{options.leases} leases kept; allocations paused for {', '.join(map(str, pauses_s))} s")


if __name__ == "__main__":
    main()
