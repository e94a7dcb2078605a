"""The fixed versions of the tools agree with pyproject.toml, and the workflow for GitHub is valid."""

import re
import shutil
import subprocess
import tomllib
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from packages import python

ROOT = Path(__file__).parents[1]
CONSTRAINTS = ROOT / ".ci/constraints.txt"


def dependencies() -> list[Requirement]:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    lines = list(project["dependencies"])
    for name, extra in project["optional-dependencies"].items():
        if name != "fuzz":  # it is for another Python than the constraints
            lines += extra
    return [requirement for requirement in map(Requirement, lines) if requirement.name != "ringipam"]


def fixed_versions() -> dict[str, str]:
    environment = {"python_version": python.VERSION, "python_full_version": f"{python.VERSION}.0"}
    versions = {}
    for constraint in map(Requirement, CONSTRAINTS.read_text().splitlines()):
        if constraint.marker is None or constraint.marker.evaluate(environment):
            [specifier] = constraint.specifier
            versions[constraint.name] = specifier.version
    return versions


def test_each_dependency_has_a_fixed_version_within_its_range() -> None:
    versions = fixed_versions()

    for dependency in dependencies():
        version = versions.get(canonicalize_name(dependency.name))
        assert version, f"{dependency} has no fixed version: run `make constraints`"
        assert version in dependency.specifier, f"{version} contradicts {dependency}: run `make constraints`"


def test_the_constraints_name_versions_but_no_index_or_path() -> None:
    for line in CONSTRAINTS.read_text().splitlines():
        assert re.fullmatch(r"[a-z0-9][a-z0-9-]*==[\w.]+( ; [^/@#]+)?", line)


@pytest.mark.skipif(shutil.which("actionlint") is None, reason="needs actionlint")
def test_the_workflows_pass_actionlint() -> None:
    workflows = list(ROOT.glob(".github/workflows/*.yml"))
    assert workflows

    done = subprocess.run(["actionlint", *workflows], cwd=ROOT, capture_output=True, text=True, check=False)

    assert done.returncode == 0, done.stdout + done.stderr
