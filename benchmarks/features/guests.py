"""Measures what a guest waits for its network: `allocate` and `connect_guest`, beside a CNI ADD.

    python -m benchmarks.features.guests [--guests 200] [--against COMMIT] [--json]
    python -m benchmarks.features.guests --ports [--among 5 500] [--turns 15] [--json]

Needs root, `nft`, `iptables` and the standard CNI plugins. Two hosts in network namespaces have a daemon each. On the
first, a `Client` allocates and connects. On the second, the plugins of `ringipam cni install` run in their order, as a
runtime runs them: `ptp`, which calls ringipam's plugin, and those behind it. The two take turns, and the guests stay.
In the end, one `reconcile` removes all guests of the first host. With `--against`, a third host takes its turns too,
with the daemon and the client of that commit.

With `--ports`, each timed guest has a published port, which `portmap` makes for CNI. It is removed after its turn, so
the number of other guests stays. On the first host, these have a port each. On the second they have no rules of
iptables, which saves minutes and only favours CNI.
"""

import argparse
import json
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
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
FIRST_PORT, TIMED_PORT = 10000, 8080
SETTLE_S = 0.2
"""The pause before a turn with ports, in which the daemons finish the last removal."""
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


def call_cni(command: str, network: dict[str, Any], plugins: Path, namespace: str, port: int | None = None) -> None:
    variables = {
        "CNI_COMMAND": command,
        "CNI_CONTAINERID": namespace,
        "CNI_NETNS": str(NAMED / namespace),
        "CNI_IFNAME": "eth0",
        "CNI_PATH": str(plugins),
        "PATH": "/usr/sbin:/usr/bin:/sbin:/bin",
    }
    shared = {"name": network["name"], "cniVersion": network["cniVersion"]}
    published = {"runtimeConfig": {"portMappings": [{"hostPort": port, "containerPort": 80, "protocol": "tcp"}]}}
    for plugin in network["plugins"] if command == "ADD" else reversed(network["plugins"]):
        ports = published if port and plugin["type"] == "portmap" else {}
        config = json.dumps(plugin | shared | ports).encode()
        done = subprocess.run([plugins / plugin["type"]], input=config, env=variables, capture_output=True, check=True)
        if command == "ADD":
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
    host.is_forked = False  # a fork would run the code of the working tree
    host.waits_for_older_ring = True  # an earlier release cannot skip that wait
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
            call = partial(call_cni, "ADD", network, second.directory / "bin", new_namespace(second))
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
        **summary_of(waits),
        "against": median(waits[OURS]) / median(waits[against]) if against else None,
        "reconcile_ms": reconcile_ms,
        "links_left": links_left,
    }


class WithPorts:
    """Two hosts whose guests have published ports: by the library on the first, and by CNI on the second."""

    def __init__(self, first: Host, second: Host, client: Client) -> None:
        self._first = first
        self._second = second
        self._client = client
        self._network = install_cni(second)
        self._others = 0

    def fill(self, guests: int) -> None:
        def on_first() -> None:
            for number in range(self._others, guests):
                self._connect(new_namespace(self._first), FIRST_PORT + number)

        def on_second() -> None:
            bare = self._network | {"plugins": [self._network["plugins"][0] | {"ipMasq": False}]}
            for _ in tqdm(range(self._others, guests), desc="other guests", disable=None):
                add = partial(call_cni, "ADD", bare, self._second.directory / "bin", new_namespace(self._second))
                inside(self._second.namespace, add)

        with ThreadPoolExecutor() as threads:
            for filling in threads.submit(on_first), threads.submit(on_second):
                filling.result()
        self._others = guests

    def time_ours(self) -> float:
        namespace = new_namespace(self._first)
        waited_ms = self._connect(namespace, TIMED_PORT)
        assert f"tcp . {TIMED_PORT} :" in run(*self._first.inside, "nft", "list", "maps")
        self._client.release(namespace)
        return waited_ms

    def time_cni(self) -> float:
        namespace = new_namespace(self._second)
        waited_ms = self._call_cni("ADD", namespace)
        assert f"--dport {TIMED_PORT} " in run(*self._second.inside, "iptables-save", "-t", "nat")
        self._call_cni("DEL", namespace)
        return waited_ms

    def _connect(self, namespace: str, port: int) -> float:
        def connect() -> None:
            self._client.connect_guest(self._client.allocate(namespace), netns=namespace, ports={port: 80})

        return inside(self._first.namespace, partial(milliseconds, connect))

    def _call_cni(self, command: str, namespace: str) -> float:
        call = partial(call_cni, command, self._network, self._second.directory / "bin", namespace, TIMED_PORT)
        return inside(self._second.namespace, partial(milliseconds, call))


def measure_ports(sizes: Sequence[int], turns: int) -> list[dict[str, Any]]:
    found = []
    with tempfile.TemporaryDirectory() as directory, Lab(Path(directory), 2) as lab, ExitStack() as stack:
        first, second = lab.hosts
        start_daemon(first)
        start_daemon(second)
        hosts = WithPorts(first, second, stack.enter_context(Client(first.socket)))
        for among in sorted(sizes):
            hosts.fill(among)
            ways = {OURS: hosts.time_ours, CNI: hosts.time_cni}
            waits: dict[str, list[float]] = {way: [] for way in ways}
            for _ in tqdm(range(turns), desc=f"among {among}", disable=None):
                for way, take_turn in ways.items():
                    time.sleep(SETTLE_S)
                    waits[way].append(take_turn())
            found.append({"among": among, **summary_of(waits)})
    return found


def summary_of(waits: dict[str, list[float]]) -> dict[str, Any]:
    return {
        "p50_ms": {way: median(found) for way, found in waits.items()},
        "p95_ms": {way: quantiles(found, n=20, method="inclusive")[-1] for way, found in waits.items()},
        "ratio": median(waits[OURS]) / median(waits[CNI]),
    }


def print_waits(heading: str, found: dict[str, Any]) -> None:
    print(f"{heading:32}{'p50 ms':>8}{'p95 ms':>8}")
    for way in found["p50_ms"]:
        print(f"{way:32}{found['p50_ms'][way]:8.1f}{found['p95_ms'][way]:8.1f}")


def report_ports(sizes: list[dict[str, Any]], *, as_json: bool) -> None:
    if as_json:
        print(json.dumps(sizes))
        return
    for found in sizes:
        print_waits(f"with a port, among {found['among']} guests", found)
        print(f"ratio of the medians: {found['ratio']:.2f}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--guests", type=int, default=200)
    parser.add_argument("--against", metavar="COMMIT", help="measure this commit too; release 0.6 or later")
    parser.add_argument("--ports", action="store_true", help="time guests with a published port")
    parser.add_argument("--among", type=int, nargs="+", default=[5, 500], help="with --ports: the other guests")
    parser.add_argument("--turns", type=int, default=15, help="with --ports: the timed guests for each number")
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    if min(options.guests, options.turns) < 2:
        parser.error("--guests and --turns are at least 2")
    if options.ports and options.against:
        parser.error("give either --ports or --against")
    if options.ports:
        report_ports(measure_ports(options.among, options.turns), as_json=options.json)
        return
    found = measure(options.guests, options.against)
    if options.json:
        print(json.dumps(found))
        return
    print_waits("", found)
    print(f"ratio of the medians: {found['ratio']:.2f}; the plugins were {', '.join(found['plugins'])}")
    if options.against:
        print(f"working tree ÷ {options.against}: {found['against']:.2f}")
    print(f"reconcile of {found['guests']} guests: {found['reconcile_ms']:.0f} ms, {found['links_left']} links left")


if __name__ == "__main__":
    main()
