"""Measures what a guest waits for its network: `allocate` and `connect_guest`, beside a CNI ADD.

    python -m benchmarks.features.guests [--guests 200] [--json]

Needs root, `nft`, `iptables` and the standard CNI plugins. Two hosts in network namespaces have a daemon each. On the
first, a `Client` allocates and connects. On the second, the plugins of `ringipam cni install` run in their order, as a
runtime runs them: `ptp`, which calls ringipam's plugin, and those behind it. The two take turns, and the guests stay.
In the end, one `reconcile` removes all guests of the first host.
"""

from __future__ import annotations

import argparse
import json
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from statistics import median, quantiles
from typing import Any

from tqdm import tqdm

from ringipam import Client
from ringipam.kernel.namespaces import NAMED, add_namespace, inside

sys.path.insert(0, str(Path(__file__).parents[2] / "tests" / "hosts"))

from lab import RINGIPAM, Host, Lab, run

STANDARD_PLUGINS = Path("/usr/lib/cni")
OURS, CNI = "allocate and connect_guest", "CNI ADD"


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


def connect(client: Client, namespace: str) -> None:
    client.connect_guest(client.allocate(namespace), netns=namespace)


def milliseconds(call: Callable[[], object]) -> float:
    began = time.perf_counter()
    call()
    return 1000 * (time.perf_counter() - began)


def wait_of_a_new_guest(host: Host, start: Callable[[str], None]) -> float:
    namespace = f"{host.namespace}-g{len(host.containers)}"
    add_namespace(namespace)
    host.containers.append(namespace)
    return inside(host.namespace, partial(milliseconds, partial(start, namespace)))


def measure(guests: int) -> dict[str, Any]:
    waits: dict[str, list[float]] = {OURS: [], CNI: []}
    with tempfile.TemporaryDirectory() as directory, Lab(Path(directory), 2) as lab:
        first, second = lab.hosts
        for host in lab.hosts:
            host.launch("--docker-api", "none")
            host.cli("prime")
        network = install_cni(second)
        with Client(first.socket) as client:
            for _ in tqdm(range(guests), desc="guests", disable=None):
                waits[OURS].append(wait_of_a_new_guest(first, partial(connect, client)))
                waits[CNI].append(wait_of_a_new_guest(second, partial(add_by_cni, network, second.directory / "bin")))
            reconcile_ms = milliseconds(lambda: client.reconcile([], older_than=0))
        links_left = run(*first.inside, "ip", "-oneline", "link").count("vethr")
    return {
        "guests": guests,
        "plugins": [plugin["type"] for plugin in network["plugins"]],
        "p50_ms": {way: median(found) for way, found in waits.items()},
        "p95_ms": {way: quantiles(found, n=20, method="inclusive")[-1] for way, found in waits.items()},
        "ratio": median(waits[OURS]) / median(waits[CNI]),
        "reconcile_ms": reconcile_ms,
        "links_left": links_left,
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--guests", type=int, default=200)
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    if options.guests < 2:
        parser.error("--guests is at least 2")
    found = measure(options.guests)
    if options.json:
        print(json.dumps(found))
        return
    print(f"{'':28}{'p50 ms':>8}{'p95 ms':>8}")
    for way in (OURS, CNI):
        print(f"{way:28}{found['p50_ms'][way]:8.1f}{found['p95_ms'][way]:8.1f}")
    print(f"ratio of the medians: {found['ratio']:.2f}; the plugins were {', '.join(found['plugins'])}")
    print(f"reconcile of {found['guests']} guests: {found['reconcile_ms']:.0f} ms, {found['links_left']} links left")


if __name__ == "__main__":
    main()
