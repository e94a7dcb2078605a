"""Programs written for a release do the same with today's daemon and library as with their own."""

from __future__ import annotations

import json
import subprocess
import sys
import tomllib
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

import pytest
from programs import OWN, SOCKET, TODAY, Users
from release import HERE, RELEASES, Release
from support.releases import with_features
from surface import launched

PRINT_SCHEMA = """
from msgspec import defstruct, json

from ringipam import Client  # loads the features, which add their tables

try:
    from ringipam.model import plan
except ImportError:  # release 0.2
    from ringipam import plan

tables = [(name, table.form) for name, table in getattr(plan, "TABLES", {}).items()]
print(json.encode(json.schema(defstruct("File", tables, bases=(plan.Plan,), kw_only=True))).decode())
"""


@pytest.fixture(scope="module")
def releases(tmp_path_factory: pytest.TempPathFactory) -> dict[str, Release]:
    return {commit: Release(commit, tmp_path_factory.mktemp(commit)) for commit in RELEASES}


@pytest.mark.feature("by_routes", "routes", "virtual", "spares", "machines", "importing", "page")
@pytest.mark.parametrize("commit", with_features(RELEASES))
def test_programs_go_on_working(releases: dict[str, Release], tmp_path: Path, commit: str) -> None:
    users = Users(releases[commit], tmp_path, TODAY, TODAY)

    with launched(tmp_path, users.daemon, SOCKET):
        users.use_daemon()
    users.embed()
    users.simulate()


@pytest.mark.feature("by_routes", "routes", "virtual", "spares", "machines", "importing", "page")
@pytest.mark.parametrize("commit", with_features(RELEASES))
def test_clients_of_a_release_can_ask_todays_daemon(releases: dict[str, Release], tmp_path: Path, commit: str) -> None:
    users = Users(releases[commit], tmp_path, OWN, TODAY)

    with launched(tmp_path, users.daemon, SOCKET):
        users.run(sys.executable, "clients.py")


@pytest.mark.parametrize("commit", with_features(path.parts[-3] for path in HERE.glob("*/programs/typed.py")))
def test_a_typed_program_still_passes_mypy(tmp_path: Path, commit: str) -> None:
    program = HERE / commit / "programs/typed.py"
    command = [sys.executable, "-m", "mypy", "--strict", "--follow-imports=silent", f"--cache-dir={tmp_path}", program]

    done = subprocess.run(command, cwd=HERE.parents[1], capture_output=True, text=True, check=False, timeout=300)

    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.root
@pytest.mark.parametrize("commit", with_features(RELEASES))
def test_the_documented_runtime_goes_on_working(releases: dict[str, Release], tmp_path: Path, commit: str) -> None:
    users = Users(releases[commit], tmp_path, TODAY, TODAY)

    with launched(tmp_path, users.daemon, SOCKET):
        users.run_container()


@pytest.mark.parametrize("commit", [path.parent.parent.name for path in HERE.glob("*/programs/plan.toml")])
def test_the_plan_uses_every_setting_of_its_release(releases: dict[str, Release], commit: str) -> None:
    release = releases[commit]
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
