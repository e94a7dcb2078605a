"""Programs written for the latest release do the same with today's daemon and library as with their own."""

import json
import subprocess
import sys
import tomllib
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

import pytest
from programs import OWN, SOCKET, TODAY, Users
from release import HERE, LATEST, Release
from support.releases import ADDED
from surface import launched

pytestmark = [
    pytest.mark.long,
    pytest.mark.feature(*("by_routes", "routes", "virtual", "spares", "machines", "importing", "page"), *ADDED[LATEST]),
]

PRINT_SCHEMA = """
from msgspec import defstruct, json

from ringipam import Client  # loads the features, which add their tables
from ringipam.model import plan

tables = [(name, table.form) for name, table in plan.TABLES.items()]
print(json.encode(json.schema(defstruct("File", tables, bases=(plan.Plan,), kw_only=True))).decode())
"""


@pytest.fixture(scope="module")
def release(tmp_path_factory: pytest.TempPathFactory) -> Release:
    return Release(LATEST, tmp_path_factory.mktemp(LATEST))


def test_programs_go_on_working(release: Release, tmp_path: Path) -> None:
    users = Users(release, tmp_path, TODAY, TODAY)

    with launched(tmp_path, users.daemon, SOCKET):
        users.use_daemon()
    users.embed()
    users.simulate()


def test_clients_of_the_release_can_ask_todays_daemon(release: Release, tmp_path: Path) -> None:
    users = Users(release, tmp_path, OWN, TODAY)

    with launched(tmp_path, users.daemon, SOCKET):
        users.run(sys.executable, "clients.py")


def test_a_typed_program_still_passes_mypy(tmp_path: Path) -> None:
    program = HERE / LATEST / "programs/typed.py"
    command = [sys.executable, "-m", "mypy", "--strict", "--follow-imports=silent", f"--cache-dir={tmp_path}", program]

    done = subprocess.run(command, cwd=HERE.parents[1], capture_output=True, text=True, check=False, timeout=300)

    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.root
def test_the_documented_runtime_goes_on_working(release: Release, tmp_path: Path) -> None:
    users = Users(release, tmp_path, TODAY, TODAY)

    with launched(tmp_path, users.daemon, SOCKET):
        users.run_container()


def test_the_plan_uses_every_setting_of_its_release(release: Release) -> None:
    done = subprocess.run(
        [sys.executable, "-P", "-c", PRINT_SCHEMA], env=release.environment, stdout=subprocess.PIPE, check=True
    )
    plan = tomllib.loads((release.folder / "programs/plan.toml").read_text())

    known = {name for one in json.loads(done.stdout)["$defs"].values() for name in one["properties"]}
    assert known - {"tables"} - set(settings_in(plan)) == set()  # `tables` holds those of features, and is no setting


def settings_in(part: Mapping[str, Any]) -> Iterator[str]:
    for name, value in part.items():
        yield name
        if isinstance(value, dict):
            yield from settings_in(value)
