"""What `make fuzz` imports runs on Python 3.14, where no import is lazy (CONTRIBUTING.md, "Python 3.15")."""

import subprocess
import sys
from pathlib import Path

from campaign import COVERED, SERVED

HERE = Path(__file__).parent
ROOT = HERE.parents[1]
OWN_FOLDERS = tuple(
    f"{ROOT}/{name}/" for name in ("ringipam", "ringipam_sim", "sim", "benchmarks", "packages", "tests")
)
IMPORT_EAGERLY = """
import sys
sys.set_lazy_imports_filter(lambda *_: False)
import importlib, pkgutil, ringipam
own = [module.name for module in pkgutil.walk_packages(ringipam.__path__, "ringipam.")]
for name in (*own, *sys.argv[1:]):
    importlib.import_module(name)
for module in list(sys.modules.values()):
    print(vars(module).get("__file__") or "")
"""


def test_the_fuzzer_needs_no_lazy_import_and_no_syntax_or_builtin_of_a_later_python(monkeypatch):
    monkeypatch.setenv("PYTHONPATH", f"{ROOT}:{ROOT / 'tests'}:{ROOT / 'tests/hosts'}:{HERE}")
    targets = [f"{name}_target" for name in COVERED]
    tests = [file.removesuffix(".py") for file in SERVED.values()]
    program = [sys.executable, "-c", IMPORT_EAGERLY, "campaign", "conftest", *targets, *tests]

    imported = subprocess.run(program, capture_output=True, text=True, check=False, timeout=120)

    assert imported.returncode == 0, imported.stderr
    own_files = [file for file in imported.stdout.splitlines() if file.startswith(OWN_FOLDERS)]
    assert str(HERE / "peer_target.py") in own_files

    ruff = [sys.executable, "-m", "ruff", "check", "--isolated", "--target-version=py314", "--select=F821"]
    checked = subprocess.run([*ruff, ROOT / "hatch_build.py", *own_files], capture_output=True, text=True, check=False)

    assert checked.returncode == 0, checked.stdout + checked.stderr
