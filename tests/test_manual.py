"""The generated parts of the manual are current, and the pages that the source names exist.

`make docs` checks the links between pages.
"""

from __future__ import annotations

import re
from pathlib import Path

import cli_page
import pytest

from ringipam.cli import build_parser

ROOT = Path(__file__).parents[1]


@pytest.mark.feature("by_routes", "routes", "virtual", "spares", "machines", "importing", "podman")
def test_the_reference_of_the_command_line_is_current() -> None:
    if cli_page.PAGE.read_text() != cli_page.current():
        pytest.fail(f"docs/cli.md differs from the help texts: run `{cli_page.COMMAND}`", pytrace=False)


def test_the_reference_has_every_option_that_the_help_of_a_command_shows(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("COLUMNS", "1000")  # no option is broken at a hyphen
    sections = dict(re.findall(r"^### (.*)\n((?:(?!#).*\n)*)", cli_page.current(), re.MULTILINE))
    commands = list(cli_page._commands(build_parser()))

    assert {"ringipam launch", "ringipam conflicts", "ringipam conflicts resolve"} <= {one.prog for one in commands}
    for command in commands:
        section = sections[f"`{command.prog.removeprefix('ringipam ')}`"]
        section = section.replace(cli_page.CONNECTION, sections["Connection options"])
        assert _options(command.format_help()) - {"--help"} <= _options(section), command.prog


def _options(text: str) -> set[str]:
    return set(re.findall(r"--[a-z][\w-]*", text))


def test_the_pages_that_the_product_names_exist() -> None:
    texts = [path.read_text() for path in (ROOT / "ringipam").rglob("*.py")]
    named = {page for text in texts for page in re.findall(r"docs/[\w/-]+\.md", text)}

    assert "docs/routes.md" in named
    assert {page for page in named if not (ROOT / page).exists()} == set()
