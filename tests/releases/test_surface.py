"""Programs written against an earlier release go on working: today has each command, path, field and function."""

from __future__ import annotations

import json
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from copy import deepcopy
from pathlib import Path

import pytest
import surface
from release import RELEASES, Release
from support.releases import with_features
from surface import CONFIGURATION, DOCKER, Surface, broken_promises

CORRECTED = {
    ("65d34e1", "`GET /healthz answers default with text/plain`"): "its errors were JSON, other than the document said",
    ("65d34e1", "`GET /readyz answers default with text/plain`"): "the same",
    ("65d34e1", "`GET /metrics answers default with text/plain`"): "the same",
    ("a8de303", "`GET /v1/status answers 200 with application/json.universe in every answer`"): "it is, but is old",
    ("a8de303", "`GET /v1/ring answers 200 with application/json.universe in every answer`"): "the same",
    ("a8de303", "`ringipam.Config(argument "): "0.2 has another order, so only names can serve both",
    ("a8de303", "`ringipam.DualStack("): "only `open_dual_stack` creates it",
}
"""What a release had, or said to have, and is no loss. Each with the beginning of its line in the report, and why."""


@pytest.fixture(scope="module")
def surfaces(tmp_path_factory: pytest.TempPathFactory) -> dict[str, Surface]:
    """The surface of each release, and of `today`."""
    releases = [Release(commit, tmp_path_factory.mktemp(commit)) for commit in RELEASES]
    pages = [str(release.source / "docs/integrating.md") for release in releases]
    environments = {release.commit: release.environment for release in releases} | {"today": None}

    def read(environment: dict[str, str] | None) -> Surface:
        command = [sys.executable, surface.__file__, *pages]
        done = subprocess.run(command, capture_output=True, text=True, check=False, env=environment, timeout=120)
        assert done.returncode == 0, done.stderr
        found: Surface = json.loads(done.stdout)
        return found

    with ThreadPoolExecutor() as threads:
        return dict(zip(environments, threads.map(read, environments.values()), strict=True))


def is_corrected(release: str, line: str) -> bool:
    beginning = f"promise: programs written for {release} go on working: "
    return any(line.startswith(beginning + what) for commit, what in CORRECTED if commit == release)


@pytest.mark.feature("by_routes", "routes", "virtual", "spares", "machines", "importing", "setup", "page")
@pytest.mark.parametrize("release", with_features(RELEASES))
def test_programs_written_for_a_release_find_all_that_they_use(surfaces: dict[str, Surface], release: str) -> None:
    broken = broken_promises(release, surfaces[release], surfaces["today"])

    assert [line for line in broken if not is_corrected(release, line)] == []


def test_every_correction_is_one(surfaces: dict[str, Surface]) -> None:
    broken = [line for release in RELEASES for line in broken_promises(release, surfaces[release], surfaces["today"])]

    for release, what in CORRECTED:
        assert any(f"for {release} go on working: {what}" in line for line in broken), (release, what)


@pytest.mark.parametrize(
    "part",
    [
        ("ringipam allocate",),
        ("ringipam launch", " --iprange"),
        ("ringipam launch", " --on-restart", " verify"),
        ("ringipam machine", " add"),
        (CONFIGURATION, " peers"),
        (CONFIGURATION, " peers", " as a list"),
        ("GET /v1/leases",),
        ("POST /v1/leases", " with labels"),
        ("GET /v1/status", " answers 200 with application/json", ".peers", ".alive"),
        ("GET /metrics", " shows ringipam_leases"),
        ("POST /ip/{}",),
        (DOCKER, " /IpamDriver.RequestPool"),
        ("ringipam.open_node",),
        ("ringipam.Client", ".allocate"),
        ("ringipam.Client", ".allocate", "(labels=)"),
        ("ringipam.Lease", ".address"),
        ("ringipam.NoSpaceError", ".code == 'no_space'"),
        ("ringipam.kernel.addresses.add_address",),
    ],
    ids="".join,
)
def test_what_is_lost_breaks_a_promise_that_the_report_names(surfaces: dict[str, Surface], part: tuple[str]) -> None:
    less = deepcopy(surfaces["today"])
    inside = less
    for key in part[:-1]:
        inside = inside[key]
    del inside[part[-1]]

    expected = f"promise: programs written for 65d34e1 go on working: `{''.join(part)}` is gone"
    assert expected in broken_promises("65d34e1", surfaces["65d34e1"], less)


def test_the_simulator_is_promised_since_release_0_4(surfaces: dict[str, Surface]) -> None:
    less = deepcopy(surfaces["today"])
    del less["ringipam_sim.Cluster"][".heal"]

    expected = "promise: programs written for aa07e0e go on working: `ringipam_sim.Cluster.heal` is gone"
    assert expected in broken_promises("aa07e0e", surfaces["aa07e0e"], less)
    assert "ringipam_sim.Cluster" not in surfaces["6d3012d"]


@pytest.mark.parametrize(
    ("where", "demand", "report"),
    [
        ("ringipam allocate", "needs --subnet", "`ringipam allocate` now needs --subnet"),
        ("POST /v1/leases", "needs labels", "`POST /v1/leases` now needs labels"),
        ("ringipam.open_node", "needs log", "`ringipam.open_node` now needs log"),
    ],
)
def test_what_programs_must_give_and_did_not_know_breaks_it_too(
    surfaces: dict[str, Surface], where: str, demand: str, report: str
) -> None:
    more = deepcopy(surfaces["today"])
    more[where][surface.DEMAND + demand] = {}

    expected = f"promise: programs written for 65d34e1 go on working: {report}"
    assert expected in broken_promises("65d34e1", surfaces["65d34e1"], more)


def test_a_page_names_its_modules(tmp_path: Path) -> None:
    page = "```python\nfrom ringipam.kernel.links import set_up, add_veth\nfrom ringipam import Client\n```"

    assert list(surface.imported(page)) == [
        ("ringipam.kernel.links", "set_up"),
        ("ringipam.kernel.links", "add_veth"),
    ]
