"""Fuzzes for a long time, guided by coverage: `python tests/fuzz/campaign.py SECONDS TARGET…` (see `make fuzz`).

Each target runs in its own process, as libFuzzer ends its process. Useful inputs stay in .state/fuzz/TARGET, where the
next campaign continues. Inputs that break something stay in tests/fuzz/found/TARGET, and `make test` always tries them.
For targets with a real daemon, the printed seed reproduces a failure.
"""

import hashlib
import os
import subprocess
import sys
import time
from importlib import import_module
from pathlib import Path
from random import Random
from types import ModuleType

HERE = Path(__file__).parent
FOUND = HERE / "found"
CORPUS = HERE.parent.parent / ".state" / "fuzz"
SEED = 20_261_121
INPUT_BYTES_MAX = 8_192
HANG_S = 20
MEMORY_MB_MAX = 2_048

COVERED = {
    "codec": ("ringipam/core/wire/*", "ringipam/features/*/messages.py"),
    "peer": ("ringipam/core/*",),
    "http": ("ringipam/server/*",),
    "cni": ("ringipam/runtimes/cni/*",),
    "config": (
        "ringipam/model/config*.py",
        "ringipam/model/hostport.py",
        "ringipam/model/forming.py",
        "ringipam/model/locations.py",
        "ringipam/model/times.py",
        "ringipam/model/address.py",
        "ringipam/cli/*",
    ),
}
"""The targets that are guided by coverage, and the code that each should cover."""
SERVED = {"served": "test_served.py", "launch": "test_launched.py"}
"""Targets with a real daemon, whose coverage is not measured. Their tests are repeated with new seeds."""
SERVED_EXAMPLES = 200
INSTRUMENTED = ["ringipam", "tomllib", "argparse"]


def main(arguments: list[str]) -> int:
    """Exit status: 1 if a target found something."""
    if arguments[0] == "--guided":
        _guided(arguments[1], int(arguments[2]))
    if arguments[0] == "--replay":
        _replay(arguments[1])
        return 0
    campaigns = {**dict.fromkeys(COVERED, _campaign), **dict.fromkeys(SERVED, _repeat)}
    failed = [name for name in arguments[1:] or campaigns if not campaigns[name](name, int(arguments[0]))]
    for name in failed:
        print(f"{name}: found something, see {FOUND / name} and the output above", file=sys.stderr)
    return bool(failed)


def _campaign(name: str, seconds: int) -> bool:
    """Fuzz a target and print its coverage. Returns whether it found nothing."""
    print(f"── {name}: {seconds} s", flush=True)
    _write_seeds(name)
    done = subprocess.run([sys.executable, __file__, "--guided", name, str(seconds)], check=False)
    coverage = [sys.executable, "-m", "coverage"]
    data = f"--data-file={CORPUS / f'{name}.coverage'}"
    subprocess.run([*coverage, "run", data, __file__, "--replay", name], check=False)
    subprocess.run([*coverage, "report", data, f"--include={','.join(COVERED[name])}"], check=False)
    return done.returncode == 0


def _repeat(name: str, seconds: int) -> bool:
    """Run a test file with one seed after another. Returns whether all tests passed."""
    print(f"── {name}: {seconds} s", flush=True)
    end, seed = time.monotonic() + seconds, SEED
    environment = {**os.environ, "FUZZ_EXAMPLES": str(SERVED_EXAMPLES)}
    while time.monotonic() < end:
        tests = [sys.executable, "-m", "pytest", "-q", f"--hypothesis-seed={seed}", str(HERE / SERVED[name])]
        print(f"{name}: seed {seed}, {SERVED_EXAMPLES} examples of each test", flush=True)
        if subprocess.run(tests, env=environment, check=False).returncode:
            return False
        seed += 1
    return True


def _write_seeds(name: str) -> None:
    """Write the seeds to the directory from which libFuzzer reads inputs."""
    (CORPUS / name).mkdir(parents=True, exist_ok=True)
    (FOUND / name).mkdir(parents=True, exist_ok=True)
    for seed in _target(name).seeds():
        (CORPUS / name / hashlib.sha1(seed).hexdigest()).write_bytes(seed)


def _replay(name: str) -> None:
    """Run all stored inputs again, to measure their coverage."""
    target = _target(name)
    inputs = [*(CORPUS / name).iterdir(), *(FOUND / name).iterdir()]
    for path in sorted(inputs):
        try:
            target.check(path.read_bytes())
        except Exception as error:
            print(f"{path}: {error!r}")


def _guided(name: str, seconds: int) -> None:
    """Fuzz until the time is up or something breaks, and end this process."""
    import atheris

    with atheris.instrument_imports(include=INSTRUMENTED):
        target = _target(name)

    def mutate(data: bytes, size_max: int, seed: int) -> bytes:
        if Random(seed).random() < 0.5:
            return atheris.Mutate(data, size_max)  # type: ignore[no-any-return]
        return bytes(target.mutate(data, seed)[:size_max])

    options = {
        "max_total_time": seconds,
        "max_len": INPUT_BYTES_MAX,
        "timeout": HANG_S,
        "rss_limit_mb": MEMORY_MB_MAX,
        "seed": SEED,
        "artifact_prefix": f"{FOUND / name}{os.sep}",
        "print_final_stats": 1,
        "len_control": 20,
    }
    arguments = [sys.argv[0], *(f"-{key}={value}" for key, value in options.items()), str(CORPUS / name)]
    atheris.Setup(arguments, target.check, custom_mutator=mutate)
    atheris.Fuzz()


def _target(name: str) -> ModuleType:
    return import_module(f"{name}_target")


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
