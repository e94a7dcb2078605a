"""Executes CNI plugins as a container runtime does, and times each from exec to exit.

It gets a task on standard input and prints the result on standard output, both as JSON (benchmarks/cni.py). To stay
small, it imports only what it needs. It starts processes with posix_spawn, which unlike fork is not slower in a large
process.
"""

import json
import os
import sys
import time
from typing import Any

Plugin = dict[str, str]


def execute(plugin: Plugin, command: str, container: str) -> tuple[float, bytes]:
    """Run a plugin. Returns the milliseconds until it has ended and all its output was read, and the output."""
    env = {
        "CNI_COMMAND": command,
        "CNI_CONTAINERID": container,
        "CNI_NETNS": f"/proc/{os.getpid()}/ns/net",
        "CNI_NETNS_OVERRIDE": "1",
        "CNI_IFNAME": "eth0",
        "CNI_PATH": os.path.dirname(plugin["program"]),
        "PATH": os.environ["PATH"],
    }
    out, out_of_plugin = os.pipe()
    actions = [(os.POSIX_SPAWN_OPEN, 0, plugin["config"], os.O_RDONLY, 0), (os.POSIX_SPAWN_DUP2, out_of_plugin, 1)]
    begin = time.perf_counter()
    process = os.posix_spawn(plugin["program"], [plugin["program"]], env, file_actions=actions)
    os.close(out_of_plugin)
    said = b""
    while part := os.read(out, 65536):
        said += part
    _, status = os.waitpid(process, 0)
    elapsed_ms = (time.perf_counter() - begin) * 1e3
    os.close(out)
    if status:
        raise SystemExit(f"{plugin['program']} {command} {container}: {said.decode(errors='replace')}")
    return elapsed_ms, said


def in_turns(plugins: dict[str, Plugin], caller: str, samples: int) -> dict[str, dict[str, list[float]]]:
    """Add and remove containers with each plugin in turn. Returns the times by plugin and verb."""
    times: dict[str, dict[str, list[float]]] = {name: {"ADD": [], "DEL": []} for name in plugins}
    names = list(plugins)
    for sample in range(samples):
        names.reverse()
        for command in ("ADD", "DEL"):
            for name in names:
                times[name][command].append(execute(plugins[name], command, f"{caller}-{sample}")[0])
    return times


def starts(plugins: dict[str, Plugin], samples: int) -> dict[str, list[float]]:
    """Measure how long each plugin takes to print its versions. Returns the times by plugin."""
    times: dict[str, list[float]] = {name: [] for name in plugins}
    for _ in range(samples):
        for name, plugin in plugins.items():
            times[name].append(execute(plugin, "VERSION", "c")[0])
    return times


def churn(plugin: Plugin, caller: str, containers: int, per_second: float, lifetime: int) -> dict[str, list[Any]]:
    """Add containers at a constant rate, and remove each after `lifetime` more were added.

    Returns the times by verb, and the address of each container with the time in which it was held.
    """
    times: dict[str, list[Any]] = {"ADD": [], "DEL": [], "held": []}
    held: dict[int, tuple[str, float]] = {}
    begin = time.perf_counter()
    for tick in range(containers + lifetime):
        time.sleep(max(0.0, begin + tick / per_second - time.perf_counter()))
        if tick < containers:
            elapsed_ms, said = execute(plugin, "ADD", f"{caller}-{tick}")
            times["ADD"].append(elapsed_ms)
            held[tick] = (json.loads(said)["ips"][0]["address"], time.perf_counter())
        if tick >= lifetime:
            address, since = held.pop(tick - lifetime)
            times["held"].append((address, since, time.perf_counter()))
            times["DEL"].append(execute(plugin, "DEL", f"{caller}-{tick - lifetime}")[0])
    return times


if __name__ == "__main__":
    task = json.load(sys.stdin)
    tasks: dict[str, Any] = {"in_turns": in_turns, "starts": starts, "churn": churn}
    json.dump(tasks[task.pop("do")](**task), sys.stdout)
