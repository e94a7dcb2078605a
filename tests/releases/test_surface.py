"""Programs written for the release before go on working: today has each command, path, field and function."""

import json
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from copy import deepcopy
from pathlib import Path

import pytest
import surface
from release import LATEST, Release
from support.releases import with_features
from surface import CONFIGURATION, DOCKER, Surface, lost

pytestmark = pytest.mark.long


REMOVED: set[str] = set()
"""What was removed on purpose. The changelog gives the replacements. Empty this set after a release."""


@pytest.fixture(scope="module")
def surfaces(tmp_path_factory: pytest.TempPathFactory) -> dict[str, Surface]:
    """The surface of the release before, and of `today`."""
    release = Release(LATEST, tmp_path_factory.mktemp("release"))
    command = [sys.executable, surface.__file__, str(release.source / "docs/integrating.md")]
    environments = {LATEST: release.environment, "today": None}

    def read(environment: dict[str, str] | None) -> Surface:
        done = subprocess.run(command, capture_output=True, text=True, check=False, env=environment, timeout=120)
        assert done.returncode == 0, done.stderr
        found: Surface = json.loads(done.stdout)
        return found

    with ThreadPoolExecutor() as threads:
        return dict(zip(environments, threads.map(read, environments.values()), strict=True))


@pytest.mark.feature("by_routes", "routes", "virtual", "spares", "machines", "importing", "setup", "page")
@pytest.mark.parametrize("release", with_features([LATEST]))
def test_programs_find_all_that_was_not_removed_on_purpose(surfaces: dict[str, Surface], release: str) -> None:
    losses = set(lost(surfaces[release], surfaces["today"]))

    assert losses == {f"`{name}` is gone" for name in REMOVED}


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
        ("ringipam_sim.Cluster", ".heal"),
    ],
    ids="".join,
)
def test_what_is_lost_breaks_a_promise_that_the_report_names(surfaces: dict[str, Surface], part: tuple[str]) -> None:
    less = deepcopy(surfaces["today"])
    inside = less
    for key in part[:-1]:
        inside = inside[key]
    del inside[part[-1]]

    assert f"`{''.join(part)}` is gone" in lost(surfaces[LATEST], less)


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

    assert report in lost(surfaces[LATEST], more)


def test_a_page_names_its_modules(tmp_path: Path) -> None:
    page = "```python\nfrom ringipam.kernel.links import set_up, add_veth\nfrom ringipam import Client\n```"

    assert list(surface.imported(page)) == [
        ("ringipam.kernel.links", "set_up"),
        ("ringipam.kernel.links", "add_veth"),
    ]
