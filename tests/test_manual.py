"""The manual is within its budget, its generated parts are current, and the pages that the source names exist.

`make docs` checks the links between pages.
"""

import re
from pathlib import Path

import cli_page
import pytest
import references
import zones_table

import ringipam
from ringipam.api.request import OPERATIONS
from ringipam.cli import build_parser

ROOT = Path(__file__).parents[1]
WORDS_MAX = 100_000


def test_the_readme_and_the_manual_are_within_their_budget_of_words() -> None:
    pages = [ROOT / "README.md", *(ROOT / "docs").rglob("*.md")]
    words = sum(len(page.read_text().split()) for page in pages)

    assert words <= WORDS_MAX, "delete mended caveats, and what another page or a message already says"


@pytest.mark.feature("by_routes", "routes", "virtual", "spares", "machines", "importing", "podman")
def test_the_reference_of_the_command_line_is_current() -> None:
    if cli_page.PAGE.read_text() != cli_page.current():
        pytest.fail(f"docs/cli.md differs from the help texts: run `{cli_page.COMMAND}`", pytrace=False)


def test_the_table_of_who_reaches_and_finds_whom_is_current() -> None:
    if zones_table.PAGE.read_text() != zones_table.current():
        pytest.fail(f"docs/networks.md differs from model/zones.py: run `{zones_table.COMMAND}`", pytrace=False)


def test_the_reference_has_every_option_that_the_help_of_a_command_shows(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("COLUMNS", "1000")  # no option is broken at a hyphen
    sections = _sections(cli_page.current())
    commands = list(cli_page._commands(build_parser()))

    assert {"ringipam launch", "ringipam conflicts", "ringipam conflicts resolve"} <= {one.prog for one in commands}
    for command in commands:
        name = f"`{command.prog.removeprefix('ringipam ')}`"
        options = _options(command.format_help()) - {"--help"}
        shared = [sections[title] for title in ("JSON", "Connection options") if f"[{name}]" not in sections[title]]
        shared_options = {option for text in shared for option in re.findall(r"`(--[\w-]+)", text)}

        assert shared_options <= options, command.prog
        assert options <= shared_options | _options(sections[name]), command.prog


def _options(text: str) -> set[str]:
    return set(re.findall(r"--[a-z][\w-]*", text))


def _sections(page: str) -> dict[str, str]:
    return dict(re.findall(r"^### (.*)\n((?:(?!##).*\n)*)", page, re.MULTILINE))


def test_the_http_reference_has_every_request_with_its_notes_and_errors() -> None:
    page = references.filled("http-reference")
    sections = _sections(page)
    routes = {f"`{operation.method} {path}`" for operation in OPERATIONS for path in operation.paths}

    assert {"`POST /v1/leases`", "`GET /v1/events`"} <= routes <= sections.keys()
    assert "raises `in_use` (409) if another holder" in sections["`PUT /v1/leases/{id}/{address}/{len}`"]
    assert "RINGIPAM_FAILED_ADD" in sections["`POST /v1/cni`"]
    assert "null if the host can be reached" in sections["Target"]
    assert set(re.findall(r"\]\(#(\w+)\)", page)) <= {name.lower() for name in sections}
    assert "`make docs` fills" not in page


def test_the_python_reference_has_every_public_name_and_method() -> None:
    sections = _sections(references.filled("python"))
    methods = [f"Client.{operation.name}" for operation in OPERATIONS if operation.has_method]

    assert [name for name in (*ringipam.__all__, *methods, "LeaseDict") if f"`{name}`" not in sections] == []
    assert "    id: str,\n" in sections["`Client.allocate`"]
    assert ">>> lease = host.allocate(" in sections["`Client.allocate`"]
    assert "- `iprange`: The address ranges" in sections["`Config`"]
    assert "- `prefix_len: int`: The prefix length" in sections["`Lease`"]


def test_the_pages_that_the_product_names_exist() -> None:
    texts = [path.read_text() for path in (ROOT / "ringipam").rglob("*.py")]
    named = {page for text in texts for page in re.findall(r"docs/[\w/-]+\.md", text)}

    assert "docs/routes.md" in named
    assert {page for page in named if not (ROOT / page).exists()} == set()
