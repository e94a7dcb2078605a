"""What belongs to a feature has its name."""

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
