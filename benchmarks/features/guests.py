"""Measures what a guest waits for its network: `allocate` and `connect_guest`, beside a CNI ADD.

    python -m benchmarks.features.guests [--guests 200] [--against COMMIT] [--json]

Needs root, `nft`, `iptables` and the standard CNI plugins. Two hosts in network namespaces have a daemon each. On the
first, a `Client` allocates and connects. On the second, the plugins of `ringipam cni install` run in their order, as a
runtime runs them: `ptp`, which calls ringipam's plugin, and those behind it. The two take turns, and the guests stay.
In the end, one `reconcile` removes all guests of the first host. With `--against`, a third host takes its turns too,
with the daemon and the client of that commit.
"""

from __future__ import annotations

import argparse
import json
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack, chdir
from functools import partial
from pathlib import Path
from random import sample
from statistics import median, quantiles
from typing import Any

from tqdm import tqdm

from benchmarks.commits import source_of
from ringipam import Client
from ringipam.kernel.namespaces import NAMED, add_namespace, inside

sys.path.insert(0, str(Path(__file__).parents[2] / "tests" / "hosts"))

from lab import RINGIPAM, Host, Lab, run

STANDARD_PLUGINS = Path("/usr/lib/cni")
OURS, CNI = "allocate and connect_guest", "CNI ADD"
CONNECT = """
import sys, time
from ringipam import Client

with Client(sys.argv[1]) as client:
    for line in sys.stdin:
        namespace = line.strip()
        began = time.perf_counter()
        client.connect_guest(client.allocate(namespace), netns=namespace)
        print(1000 * (time.perf_counter() - began), flush=True)
"""
"""Connects each namespace of its input with the code of its working directory, and prints the milliseconds."""


def install_cni(host: Host) -> dict[str, Any]:
    """Return the network that `cni install` writes."""
    plugins = host.directory / "bin"
    plugins.mkdir()
    for plugin in STANDARD_PLUGINS.iterdir():
        (plugins / plugin.name).symlink_to(plugin)
    networks = host.directory / "net.d"
    places = ("--bin-dir", plugins, "--conf-dir", networks, "--socket", host.socket, "--cni-dir", host.data / "cni")
    run(*host.inside, *RINGIPAM, "cni", "install", *map(str, places))
    (file,) = networks.iterdir()
    network: dict[str, Any] = json.loads(file.read_text())
    return network


def add_by_cni(network: dict[str, Any], plugins: Path, namespace: str) -> None:
    variables = {
        "CNI_COMMAND": "ADD",
        "CNI_CONTAINERID": namespace,
        "CNI_NETNS": str(NAMED / namespace),
        "CNI_IFNAME": "eth0",
        "CNI_PATH": str(plugins),
        "PATH": "/usr/sbin:/usr/bin:/sbin:/bin",
    }
    shared = {"name": network["name"], "cniVersion": network["cniVersion"]}
    for plugin in network["plugins"]:
        config = json.dumps(plugin | shared).encode()
        done = subprocess.run([plugins / plugin["type"]], input=config, env=variables, capture_output=True, check=True)
        shared["prevResult"] = json.loads(done.stdout)


def milliseconds(call: Callable[[], object]) -> float:
    began = time.perf_counter()
    call()
    return 1000 * (time.perf_counter() - began)


def new_namespace(host: Host) -> str:
    namespace = f"{host.namespace}-g{len(host.containers)}"
    add_namespace(namespace)
    host.containers.append(namespace)
    return namespace


def start_daemon(host: Host) -> None:
    host.launch("--docker-api", "none")
    host.cli("prime")


def library_of(commit: str | None, host: Host, stack: ExitStack) -> Callable[[], float]:
    """Start a daemon and a client with the code of a commit. Returns a function that times a new guest."""
    with chdir(stack.enter_context(source_of(commit))):
        start_daemon(host)
        command = [*host.inside, sys.executable, "-c", CONNECT, str(host.socket)]
        client = stack.enter_context(subprocess.Popen(command, stdin=-1, stdout=-1, text=True))

    def connect() -> float:
        assert client.stdout is not None
        print(new_namespace(host), file=client.stdin, flush=True)
        return float(client.stdout.readline())

    return connect


def measure(guests: int, against: str | None) -> dict[str, Any]:
    with tempfile.TemporaryDirectory() as directory, Lab(Path(directory), 3) as lab, ExitStack() as stack:
        first, second, third = lab.hosts
        start_daemon(second)
        network = install_cni(second)

        def add() -> float:
            call = partial(add_by_cni, network, second.directory / "bin", new_namespace(second))
            return inside(second.namespace, partial(milliseconds, call))

        ways = {OURS: library_of(None, first, stack), CNI: add}
        if against:
            ways[against] = library_of(against, third, stack)
        waits: dict[str, list[float]] = {way: [] for way in ways}
        for _ in tqdm(range(guests), desc="guests", disable=None):
            for way in ways:
                waits[way].append(ways[way]())
            if against:  # a turn is slowed by what the last daemon does after its answer
                ways = dict(sample(list(ways.items()), len(ways)))
        with Client(first.socket) as client:
            reconcile_ms = milliseconds(lambda: client.reconcile([], older_than=0))
        links_left = run(*first.inside, "ip", "-oneline", "link").count("vethr")
    return {
        "guests": guests,
        "plugins": [plugin["type"] for plugin in network["plugins"]],
        "p50_ms": {way: median(found) for way, found in waits.items()},
        "p95_ms": {way: quantiles(found, n=20, method="inclusive")[-1] for way, found in waits.items()},
        "ratio": median(waits[OURS]) / median(waits[CNI]),
        "against": median(waits[OURS]) / median(waits[against]) if against else None,
        "reconcile_ms": reconcile_ms,
        "links_left": links_left,
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--guests", type=int, default=200)
    parser.add_argument("--against", metavar="COMMIT", help="measure this commit too; release 0.6 or later")
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    if options.guests < 2:
        parser.error("--guests is at least 2")
    found = measure(options.guests, options.against)
    if options.json:
        print(json.dumps(found))
        return
    print(f"{'':28}{'p50 ms':>8}{'p95 ms':>8}")
    for way in found["p50_ms"]:
        print(f"{way:28}{found['p50_ms'][way]:8.1f}{found['p95_ms'][way]:8.1f}")
    print(f"ratio of the medians: {found['ratio']:.2f}; the plugins were {', '.join(found['plugins'])}")
    if options.against:
        print(f"working tree ÷ {options.against}: {found['against']:.2f}")
    print(f"reconcile of {found['guests']} guests: {found['reconcile_ms']:.0f} ms, {found['links_left']} links left")


if __name__ == "__main__":
    main()
