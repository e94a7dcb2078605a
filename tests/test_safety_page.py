"""docs/safety.md stays short, and its index names every rule, with code and tests that exist."""

import ast
import re
from functools import cache
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[1]
PAGE = (ROOT / "docs/safety.md").read_text()
ROWS: list[tuple[str, str, str]] = re.findall(r"^\| ([SV]\d+) \| .* \| (.*) \| (.*) \|$", PAGE, re.MULTILINE)
"""Each rule with its cells for code and tests."""


@cache
def _sources(folder: str) -> dict[Path, str]:
    return {path: path.read_text() for path in (ROOT / folder).rglob("*.py")}


def _names(cell: str) -> list[str]:
    names = re.findall(r"`([^`]+)`", cell)
    assert names, f"{cell!r} names nothing"
    return names


def _is_defined(name: str) -> bool:
    """Whether the product has a class, a function or a `Class.method` of this name."""
    outer, _, inner = name.partition(".")
    texts = (text for text in _sources("ringipam").values() if f"class {outer}" in text or f"def {outer}(" in text)
    found = (node for text in texts for node in ast.parse(text).body if getattr(node, "name", "") == outer)
    return any(not inner or inner in (getattr(child, "name", "") for child in ast.iter_child_nodes(n)) for n in found)


def _is_test(name: str) -> bool:
    """Whether a file of tests has this name, or a test begins with what stands before `…`."""
    if name.endswith("…"):
        return any(f"def {name[:-1]}" in text for text in _sources("tests").values())
    return any(path.name == name for path in _sources("tests"))


@pytest.mark.parametrize(("page", "limit"), [("safety.md", 2_000), ("operations/best-effort.md", 1_500)])
def test_a_page_is_short_enough_to_be_checked(page: str, limit: int) -> None:
    assert len((ROOT / "docs" / page).read_text().split()) <= limit


def test_the_index_has_each_rule_that_the_product_cites_once() -> None:
    rules = [rule for rule, _, _ in ROWS]
    cited = {rule for text in _sources("ringipam").values() for rule in re.findall(r"\b[SV][1-9]\d?\b", text)}

    assert "S2" in cited
    assert cited - set(rules) == set()
    assert len(rules) == len(set(rules))


@pytest.mark.feature("virtual", "machines")
def test_the_code_and_the_tests_of_each_rule_exist() -> None:
    assert [(rule, name) for rule, code, _ in ROWS for name in _names(code) if not _is_defined(name)] == []
    assert [(rule, name) for rule, _, tests in ROWS for name in _names(tests) if not _is_test(name)] == []


def test_a_name_that_does_not_exist_is_noticed() -> None:
    assert not any(map(_is_defined, ("Possessio", "Possession.steal", "possesses")))
    assert not any(map(_is_test, ("test_s0_…", "test_of_nothing.py")))
