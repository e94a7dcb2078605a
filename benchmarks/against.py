"""Compares the working tree with an earlier commit, with etcd and with host-local, all taking turns in one run.

    python -m benchmarks.against [COMMIT] [--rounds N] [--seconds S] [--json]

It takes about 90 seconds. The load is that of the rows `callers` and `cni` of `python -m benchmarks`, without leases.
Each ratio is computed for every round; the table shows the median and the quartiles.
"""

import argparse
import json
import tempfile
from dataclasses import asdict, replace
from functools import partial
from pathlib import Path

from benchmarks.__main__ import measure
from benchmarks.cni import host_local, ringipam
from benchmarks.commits import LATEST_RELEASE, source_of
from benchmarks.contender import Contender
from benchmarks.daemons import process, wait_for
from benchmarks.figures import Spread, shown
from benchmarks.filling import RANGES, DirectoryCache
from benchmarks.results import RowResult
from benchmarks.rivals import hostlocal
from benchmarks.rows import Row
from benchmarks.rows.cni import Plugged
from benchmarks.scale import STANDARD
from benchmarks.setting import Setting, asked, called
from benchmarks.worker import ROOT, python
from ringipam import Client

CALLERS = (1, 32)
RATIOS = (
    *(
        ("allocate", "cpu_us", called(f"new {place}", callers), called(f"old {place}", callers))
        for place in ("in process", "HTTP")
        for callers in CALLERS
    ),
    ("ADD", "p50_ms", "new CNI", "old CNI"),
    ("ADD", "p50_ms", "new CNI", "host-local"),
    ("allocate", "p50_ms", "new HTTP, 1 caller", "etcd JSON, 1 caller"),
    ("allocate", "per_second", "new HTTP, 32 callers", "etcd JSON, 32 callers"),
    ("allocate", "per_second", "new HTTP, 32 callers", "etcd gRPC (Go), 32 callers"),
)
"""A verb, one of its figures, and the two contenders."""


def contenders(old: Path, setting: Setting) -> list[Contender]:
    found: list[Contender] = []
    for age, source in ("old", old), ("new", ROOT):
        inside = setting.kept(python("inprocess", setting.place(), RANGES[4], 0, source=source))
        place = setting.place()
        daemon = setting.stack.enter_context(process(place, "--watch", "none", "--routes", "off", source=source))
        with Client(place / "s") as client:
            wait_for(client)
            client.prime()
        found += asked(f"{age} in process", inside, CALLERS, None)
        found += asked(f"{age} HTTP", setting.kept(python("lean", "unix", place / "s")), CALLERS, daemon.pid)
        found.append(Plugged(f"{age} CNI", ringipam(place), 1))
    if why := hostlocal.missing():
        setting.skipped["host-local"] = why
    else:
        found.append(Plugged("host-local", host_local(setting.directory, 0), 1))
    compared = {rival for *_, rival in RATIOS}
    return found + [etcd for etcd in setting.etcd(CALLERS) if etcd.name in compared]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("commit", nargs="?", default=LATEST_RELEASE, metavar="COMMIT", help="the latest release")
    parser.add_argument("--rounds", type=int, default=7, metavar="N", help="how many turns each one has; 7")
    parser.add_argument("--seconds", type=float, default=0.35, metavar="S", help="how long a turn is; 0.35")
    parser.add_argument("--json", action="store_true", help="machine-readable")
    options = parser.parse_args()
    if options.rounds < 1 or not options.seconds >= 0.1:
        parser.error("it takes at least one round, and turns of at least 0.1 seconds")
    scale = replace(STANDARD, rounds=options.rounds, turn_s=options.seconds)
    result = RowResult("")
    with (
        source_of(options.commit) as old,
        tempfile.TemporaryDirectory(prefix="ringipam-") as name,
        Setting(Path(name, "row"), DirectoryCache(Path(name, "cache")), scale) as setting,
    ):
        measure(Row("against", "", partial(contenders, old)), setting, result)
    rows = {}
    for verb, figure, contender, rival in RATIOS:
        if rival in result.figures:
            ours, theirs = (result.figures[name][verb][figure] for name in (contender, rival))
            ratios = [a / b for a, b in zip(ours, theirs, strict=True)]
            rows[f"{verb} {figure}: {contender} / {rival}"] = Spread.of(ours), Spread.of(theirs), Spread.of(ratios)
    if options.json:
        figures = {
            name: dict(zip(("one", "other", "ratio"), map(asdict, row), strict=True)) for name, row in rows.items()
        }
        print(json.dumps({"ratios": figures, "versions": setting.versions, "skipped": setting.skipped}, indent=1))
        return
    print("| | one | other | ratio |\n|---|---|---|---|")
    for name, (first, second, ratio) in rows.items():
        print(f"| {name} | {shown(first.median)} | {shown(second.median)} | {ratio} |")
    for name, version in setting.versions.items():
        print(f"{name} is {version}")
    for name, why in setting.skipped.items():
        print(f"without {name}: {why}")


if __name__ == "__main__":
    main()
