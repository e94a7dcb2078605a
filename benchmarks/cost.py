"""Counts the instructions that the interpreter runs for a request, in process and in the daemon, by package.

    python -m benchmarks.cost [--json] [--commit COMMIT] [--functions REQUEST | --save]

Unlike times, the counts are equal on every machine with the same Python and the same libraries. So a test compares them
with those in docs/cost.json. The method is described in benchmarks/counting.py.
"""

import argparse
import json
import os
import re
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Mapping
from pathlib import Path

from benchmarks.commits import source_of
from benchmarks.worker import ROOT

STATED = ROOT / "docs" / "cost.json"
PLACES = ("in process", "daemon")
PYTHON = f"{sys.version_info.major}.{sys.version_info.minor}"
LIBRARIES = {"trio": "trio", "outcome": "trio", "attr": "trio", "sortedcontainers": "sortedcontainers"}

Counts = dict[str, int]


def count(place: str, source: Path) -> dict[str, Counts]:
    """Return the instructions of each kind of request by `FILE:FUNCTION`, for the package `ringipam` in `source`."""
    return counted_by(Path(__file__).with_name("counting.py"), place, source)


def counted_by(program: Path, place: str, source: Path) -> dict[str, Counts]:
    """Like `count`, with another program that takes the arguments of counting.py."""
    environment = os.environ | {"PYTHONPATH": str(source), "PYTHONHASHSEED": "0"}
    environment.pop("NOTIFY_SOCKET", None)
    with tempfile.TemporaryDirectory(prefix="ringipam-") as directory:
        command = [sys.executable, "-P", str(program), place, directory]
        done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=120, check=False)
    if done.returncode:
        raise SystemExit(f"counting failed:\n{done.stderr}")
    found: dict[str, Counts] = json.loads(done.stdout.splitlines()[-1])
    return found


def package_of(function: str) -> str:
    file = function.partition(":")[0]
    if own := re.match(r"ringipam(/\w+(?=/))?", file):
        return own[0].replace("/", ".")
    return LIBRARIES.get(file.partition("/")[0], "other")


def by_package(functions: Mapping[str, int]) -> Counts:
    """Return the sums by package, with `own` for all of ringipam, and `total`."""
    found: Counter[str] = Counter()
    for function, instructions in functions.items():
        found[package_of(function)] += instructions
    own = sum(instructions for package, instructions in found.items() if package.startswith("ringipam"))
    return {"total": found.total(), "own": own, **dict(found.most_common())}


def save(rows: Mapping[str, Counts]) -> None:
    stated = json.loads(STATED.read_text())
    stated[PYTHON] = {name: {"total": row["total"], "own": row["own"]} for name, row in rows.items()}
    STATED.write_text(json.dumps(stated, indent=1) + "\n")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--json", action="store_true", help="machine-readable")
    parser.add_argument("--commit", help="count this commit instead of the working tree")
    either = parser.add_mutually_exclusive_group()
    either.add_argument("--save", action="store_true", help="state these figures for this Python in docs/cost.json")
    either.add_argument("--functions", metavar="REQUEST", help='list the functions of one row, as "daemon, allocate"')
    options = parser.parse_args()
    places = [place for place in PLACES if (options.functions or place).startswith(place)]
    with source_of(options.commit) as source:
        rows = {f"{place}, {verb}": found for place in places for verb, found in count(place, source).items()}
    if options.functions is None:
        rows = {name: by_package(functions) for name, functions in rows.items()}
    elif options.functions in rows:
        rows = {options.functions: dict(Counter(rows[options.functions]).most_common())}
    else:
        parser.error(f"there is no row {options.functions!r}: run without --functions to see them")
    if options.save:
        save(rows)
    if options.json:
        print(json.dumps({PYTHON: rows}, indent=1))
    elif options.functions:
        print("\n".join(f"{count:6} {function}" for function, count in rows[options.functions].items()))
    else:
        print(f"Python {PYTHON}\n\n| request | total | ringipam | by package |\n|---|---|---|---|")
        for name, row in rows.items():
            counts = list(row.items())[2:]
            packages = ", ".join(f"{package.removeprefix('ringipam.')} {count}" for package, count in counts)
            print(f"| {name} | {row['total']} | {row['own']} | {packages} |")


if __name__ == "__main__":
    main()
