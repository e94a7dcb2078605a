"""Lets packets between the containers of different hosts pass the rules of Docker and CNI plugins.

Docker drops packets that other hosts forward to its containers. Docker and CNI plugins also replace the source address
of packets that leave a host. Our rules come before theirs, in chains of our own.
"""

from __future__ import annotations

import json
import shutil
import subprocess
from collections.abc import Iterable, Sequence
from contextlib import suppress
from itertools import takewhile

from ringipam.model.address import Cidr

PREFIX = "RINGIPAM-"
"""Of the names of our chains. Each daemon of a host has its own ones, named after its port."""
PROGRAMS = {4: "iptables", 6: "ip6tables"}
HOOKS = {"filter": "FORWARD", "nat": "POSTROUTING", "raw": "PREROUTING"}
"""Table → the chain from which ours are called. Ours are in `raw` only if others are there, as since Docker 28."""
ROUTED = "veth"
"""The plugin `ptp` connects containers without a bridge, by interfaces whose names begin like this."""
WAIT = "--wait=5"
"""How many seconds another program may hold the lock of iptables."""


def admit(port: int, ranges: Sequence[Cidr], hosts: Sequence[Cidr], devices: Sequence[str]) -> None:
    """Accept packets between `ranges` and `hosts` on `devices`. Between `ranges`, also keep their source address.

    Does nothing for a family without the program `iptables`, as nobody has made such rules there. Raises OSError.
    """
    chain, targets = f"{PREFIX}{port}", f"{PREFIX}{port}-TO"
    for family, program in PROGRAMS.items():
        inside, known = ([one for one in ones if one.family == family] for ones in (ranges, [*ranges, *hosts]))
        if not inside or shutil.which(program) is None:
            continue
        names = [json.dumps(device, ensure_ascii=False) for device in devices]  # they may contain quotes
        ways = [f"{way} {name} -s {one}" for name in names for way in ("-i", "-o") for one in known]
        lines = []
        arriving = [way for way in ways if way.startswith("-i")]
        ways += [f"-i {ROUTED}+ -o {ROUTED}+ -s {one}" for one in inside]
        # A container that reaches itself by a published port needs another source address.
        direct = [f"-s {one} -m conntrack ! --ctstate DNAT" for one in inside]
        rules = {"filter": (ways, known), "nat": (direct, inside), "raw": (arriving, inside)}
        for table in _tables(program):
            sources, accepted = rules[table]
            lines += [f"*{table}", f":{chain} - [0:0]", f":{targets} - [0:0]"]
            lines += [f"-A {chain} {source} -j {targets}" for source in sources]
            lines += [f"-A {targets} -d {target} -j ACCEPT" for target in accepted]
            jump = f"{HOOKS[table]} -j {chain}"
            lines += [f"-D {jump}" for call in _calls(program, table) if call == jump]
            lines += [f"-I {jump}", "COMMIT"]
        _restore(program, lines)


def are_first(port: int, families: Iterable[int]) -> bool:
    """Return whether our rules still come before all others. Docker puts those of a new network before them."""
    for program in [PROGRAMS[family] for family in families if shutil.which(PROGRAMS[family])]:
        for table in _tables(program):
            ours = takewhile(lambda call: f" -j {PREFIX}" in call, _calls(program, table))
            if f"{HOOKS[table]} -j {PREFIX}{port}" not in ours:
                return False
    return True


def withdraw() -> None:
    """Remove the rules of all daemons. Raises OSError."""
    for program in filter(shutil.which, PROGRAMS.values()):
        for table in _tables(program):
            if chains := _listed(program, table, f"-N {PREFIX}"):
                calls = [f"-D {call}" for call in _calls(program, table) if f" -j {PREFIX}" in call]
                removed = [f"{verb} {chain}" for verb in ("-F", "-X") for chain in chains]
                _restore(program, [f"*{table}", *calls, *removed, "COMMIT"])


def _tables(program: str) -> list[str]:
    """Return the tables in which our rules are needed."""
    with suppress(OSError):  # the kernel lacks `raw`
        if _calls(program, "raw"):
            return list(HOOKS)
    return ["filter", "nat"]


def _calls(program: str, table: str) -> list[str]:
    """Return the rules of the chain from which ours are called, each as `CHAIN …`."""
    return _listed(program, table, "-A ", HOOKS[table])


def _listed(program: str, table: str, start: str, *chain: str) -> list[str]:
    """Return the lines of a table or chain that begin with `start`, without their verb."""
    lines = output_of(program, WAIT, "-t", table, "-S", *chain).splitlines()
    return [line[3:] for line in lines if line.startswith(start)]


def _restore(program: str, lines: list[str]) -> None:
    output_of(f"{program}-restore", WAIT, "--noflush", text="\n".join(lines) + "\n")


def output_of(*command: str, text: str = "") -> str:
    """Run a program with this input. Raises OSError if it fails."""
    done = subprocess.run(command, input=text, capture_output=True, text=True, errors="replace")
    if done.returncode:
        raise OSError(f"{command[0]}: {' '.join(done.stderr.split())}")
    return done.stdout
