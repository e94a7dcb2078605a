"""Compiles a copy of the core and the simulator with mypyc: it is faster, and has the same digests.

It is for long campaigns, needs a C compiler and takes some minutes. No release contains compiled code.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

from ringipam.errors import RequestError

ROOT = Path(__file__).parents[1]
SINGLE = ("ringipam/model/address.py", "ringipam/core/wire/kinds.py")
"""Modules with messages are left out: their encoding follows from annotations, which mypyc erases. It would also
turn the labels of `Lease` into fields of its struct."""
PACKAGES = (
    "ringipam/core/ring",
    "ringipam/core/gossip",
    "ringipam/core",
    "ringipam/core/members",
    "ringipam/core/ownership",
    "ringipam/core/holders",
    "ringipam/core/holders/kinds",
    "ringipam/core/conflicts",
    "ringipam/core/unleased",
    "ringipam/core/plan",
    "ringipam/core/recovery",
    "ringipam/core/lasting",
    "ringipam/core/rounds",
    "ringipam/core/identity",
    "ringipam/core/leases",
    "ringipam/core/leases/finding",
    "sim/checkers",
    "sim/checkers/*",
    "sim/faults",
)
SIMULATOR = (
    *(f"world/{name}" for name in ("loop", "network", "host", "disk", "cluster", "trace")),
    *(f"actors/{name}" for name in ("workload", "gateways", "regrets", "strangers", "unlucky")),
    *("coverage", "runs/run", "measure/load", "features/world"),
)
"""Classes of these modules are subclassed only within them, as mypyc demands."""
OF_FEATURES = ("sim/features/*/daemon.py", "sim/features/*/mixed.py")
DERIVED = re.compile(r"^class \w+\((Part|LastingHooks|GroupPlans|Survey|Checker)\b", re.MULTILINE)
"""Finds the rules and checkers of features. They must be compiled too, as they derive from compiled classes."""


def build(directory: Path) -> None:
    """Compile into `directory`, which must not exist yet. Raises RequestError if that fails."""
    if directory.exists():
        raise RequestError(f"{directory} is there already: remove it, or name another")
    for package in ("ringipam", "sim", "benchmarks"):
        shutil.copytree(ROOT / package, directory / package, ignore=shutil.ignore_patterns("__pycache__"))
    (directory / "mypy.ini").write_text("[mypy]\nignore_missing_imports = True\n")
    done = subprocess.run(
        [sys.executable, "-m", "mypyc", *_modules(directory)],
        cwd=directory,
        env={"MYPYC_OPT_LEVEL": "1", "MYPYC_DEBUG_LEVEL": "0", **os.environ},  # more only makes compiling slower
        capture_output=True,
        text=True,
        check=False,
    )
    if done.returncode:
        raise RequestError(f"mypyc failed: {(done.stderr or done.stdout).strip().splitlines()[-1]}")
    shutil.rmtree(directory / "build")


def _modules(directory: Path) -> list[str]:
    found = [*SINGLE, *(f"sim/{name}.py" for name in SIMULATOR)]
    for pattern in (*(f"{package}/*.py" for package in PACKAGES), *OF_FEATURES):
        found += [str(path.relative_to(directory)) for path in sorted(directory.glob(pattern))]
    of_features = sorted(directory.glob("*/features/*/*.py"))
    found += [str(path.relative_to(directory)) for path in of_features if DERIVED.search(path.read_text())]
    return [path for path in dict.fromkeys(found) if not path.endswith("__init__.py")]
