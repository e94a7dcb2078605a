"""A release has one version number, and checksums of its files. test_packages.py tries the builds themselves."""

import re
import shutil
import subprocess
from pathlib import Path

import pytest

from packages import release
from packages.tools import ROOT, VERSION, BuildError


@pytest.fixture
def checkout(tmp_path: Path) -> Path:
    """A copy of the files that repeat the version."""
    for name in release.VERSIONED:
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / name, tmp_path / name)
    return tmp_path


def refusal(checkout: Path, version: str = VERSION) -> str:
    with pytest.raises(BuildError) as raised:
        release.check_versions(checkout, version)
    return str(raised.value)


@pytest.mark.parametrize(
    ("name", "before"),
    [
        ("charts/ringipam/Chart.yaml", "\nversion: "),
        ("charts/ringipam/Chart.yaml", "\nappVersion: "),
        ("packages/ansible/galaxy.yml", "\nversion: "),
        (release.MANIFEST, "image: localhost/ringipam:"),
        ("docs/install.md", "./ringipam_"),
        ("README.md", "./dist/ringipam_"),
    ],
)
def test_only_the_file_with_another_version_is_named(checkout: Path, name: str, before: str) -> None:
    path = checkout / name
    path.write_text(path.read_text().replace(before + VERSION, before + "0.0.9", 1))

    assert refusal(checkout) == f"the versions differ: ringipam/version.py has {VERSION}, but {name} has 0.0.9"


def test_every_page_that_names_a_file_of_the_release_is_checked() -> None:
    pages = [ROOT / "README.md", *(ROOT / "docs").rglob("*.md")]
    naming = [page for page in pages if re.search(rf"ringipam[-_:]{re.escape(VERSION)}", page.read_text())]

    assert naming
    assert {str(page.relative_to(ROOT)) for page in naming} <= release.VERSIONED.keys()


def test_the_newest_section_of_the_changelog_counts(checkout: Path) -> None:
    (checkout / "CHANGELOG.md").write_text(f"# Changelog\n\n## 99.1, 2040-01-01\n\n## {VERSION}\n")

    assert refusal(checkout).endswith("but CHANGELOG.md has 99.1")


def test_a_file_without_a_version_is_named(checkout: Path) -> None:
    (checkout / "packages/ansible/galaxy.yml").write_text("name: ringipam\n")

    assert refusal(checkout).endswith("but packages/ansible/galaxy.yml has no version")


def test_a_new_number_in_the_source_alone_builds_nothing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(release, "VERSION", "99.0.0")

    with pytest.raises(BuildError) as raised:
        release.build(tmp_path / "dist")

    [line] = str(raised.value).splitlines()
    assert all(name in line for name in release.VERSIONED)
    assert not (tmp_path / "dist").exists()


def test_sha256sum_checks_the_files_of_the_release_and_no_others(tmp_path: Path) -> None:
    for name in ("a.deb", "b.whl", "earlier.deb"):
        (tmp_path / name).write_text(name)

    checksums = release.write_checksums([tmp_path / "b.whl", tmp_path / "a.deb"], tmp_path)

    output = subprocess.check_output(["sha256sum", "--check", checksums], cwd=tmp_path, env={"LC_ALL": "C"}, text=True)
    assert output == "a.deb: OK\nb.whl: OK\n"
