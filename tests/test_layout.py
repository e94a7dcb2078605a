"""What belongs to a feature has its name."""

import tomllib
from pathlib import Path

import pytest

from ringipam.features import FEATURES

ROOT = Path(__file__).parents[1]


@pytest.mark.parametrize("tree", ["ringipam", "sim", "tests", "benchmarks"])
def test_every_folder_of_a_feature_is_in_the_list(tree: str) -> None:
    """The simulator finds its folders by that list, and would ignore one with another name."""
    folder = ROOT / tree / "features"
    files = folder.glob("*.py" if tree == "benchmarks" else "*/**/*.py")
    names = {path.relative_to(folder).parts[0].removesuffix(".py") for path in files}

    assert names - {"__init__"} <= {*FEATURES}


@pytest.mark.parametrize("listed", ["long.toml", "beyond_ci.toml"])
def test_a_list_of_long_tests_names_tests_and_files_that_exist(listed: str) -> None:
    tests = Path(__file__).parent
    for name, rows in tomllib.loads((tests / listed).read_text()).items():
        if name.startswith("features/") and name.split("/")[1] not in FEATURES:
            continue
        if quick := rows.pop("but", ""):
            assert f"def test_{quick}" in (tests / name).read_text(), (name, quick)
        for beginning, instead in rows.items():
            assert f"def test_{beginning}" in (tests / name).read_text(), (name, beginning)
            assert (tests / instead).exists(), instead
