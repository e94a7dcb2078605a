"""docs/operations/warnings.md has an entry for every warning that operators can see, and no outdated entries.

For a new warning, copy the lines that this test prints into the right group, and write what to do. If the
warning goes on to name the next step, its entry may end in "…" in place of that part. A user searches the page
for the first words of a warning, so the entry must keep enough of them.
"""

import re
from pathlib import Path

import pytest
from message_templates import Message, template, texts, warnings

PAGE = Path(__file__).parent.parent / "docs/operations/warnings.md"
STUB = "WHAT TO DO."
AND_SO_ON = " …"
WORDS_TO_SEARCH_FOR = 4


def entries(page: str) -> dict[str, str]:
    """The advice for each template. An entry is a list item: first lines of code, then the advice."""
    found: dict[str, str] = {}
    for item in re.findall(r"^- `.*(?:\n  .*)*", page, re.MULTILINE):
        lines = [line[2:] for line in item.split("\n")]
        names = [_code(line) for line in lines]
        advice = " ".join(line for line, name in zip(lines, names, strict=True) if name is None)
        found.update({template(name): advice for name in names if name is not None})
    return found


def _code(line: str) -> str | None:
    """The text of a line that is a single code span, in one or two backticks."""
    span = re.fullmatch(r"(`+)(?!`)(.*?)(?<!`)\1", line)
    return span[2].strip() if span else None


def fits(entry: str, text: str) -> bool:
    """Whether the entry is the template `text`, or its beginning."""
    if entry.endswith(AND_SO_ON):
        return text.startswith(entry.removesuffix(AND_SO_ON))
    return entry == text


def missing(page: str, found: list[Message]) -> dict[str, list[Message]]:
    """The messages without an entry, by template."""
    there = entries(page)
    lacking: dict[str, list[Message]] = {}
    for message in found:
        if not any(fits(entry, message.template) for entry in there):
            lacking.setdefault(message.template, []).append(message)
    return lacking


def to_paste(lacking: dict[str, list[Message]]) -> str:
    lines = []
    for places in lacking.values():
        lines += [f"({', '.join(f'{message.where}:{message.line}' for message in places)})"]
        fence = "``" if "`" in places[0].text else "`"
        padding = " " if places[0].text.endswith("`") else ""
        lines += [f"- {fence}{places[0].text}{padding}{fence}", f"  {STUB}", ""]
    return "\n".join(lines)


def test_every_warning_has_an_entry() -> None:
    lacking = missing(PAGE.read_text(), warnings())

    if lacking:
        pytest.fail(f"{PAGE} lacks {len(lacking)}; add there:\n\n{to_paste(lacking)}", pytrace=False)


@pytest.mark.feature("by_routes", "routes", "virtual", "spares", "machines", "setup", "podman")
def test_no_entry_is_of_a_message_that_is_gone() -> None:
    in_source = texts()
    gone = [entry for entry in entries(PAGE.read_text()) if not any(fits(entry, text) for text in in_source)]

    assert not gone, f"{PAGE} has entries for messages that are not in the source:\n" + "\n".join(gone)


def test_no_entry_stands_for_two_warnings() -> None:
    templates = {message.template for message in warnings()}
    vague = [entry for entry in entries(PAGE.read_text()) if sum(fits(entry, text) for text in templates) > 1]

    assert not vague, f"{PAGE} needs more words of:\n" + "\n".join(vague)


def test_a_shortened_entry_keeps_enough_words_to_search_for() -> None:
    shortened = [entry for entry in entries(PAGE.read_text()) if entry.endswith(AND_SO_ON)]
    too_short = [entry for entry in shortened if len(re.findall(r"[\w-]+", entry)) < WORDS_TO_SEARCH_FOR]

    assert not too_short, f"{PAGE} needs more words of:\n" + "\n".join(too_short)


def test_every_entry_says_what_to_do() -> None:
    empty = [entry for entry, advice in entries(PAGE.read_text()).items() if len(advice.split()) < 3 or STUB in advice]

    assert not empty, f"{PAGE} does not say what to do about:\n" + "\n".join(empty)


def test_a_warning_without_an_entry_is_named_and_what_is_to_be_pasted_is_an_entry() -> None:
    new = Message("ringipam/x.py", 7, "no `peer` of {name!r} is {what}")
    page = "# Warnings\n\n- `the disk is {what}`\n  Look at it.\n"

    pasted = to_paste(missing(page, [new, Message("ringipam/y.py", 1, "the disk is {self.state}")]))

    assert "ringipam/x.py:7" in pasted
    assert "the disk" not in pasted
    assert missing(page + pasted, [new]) == {}


def test_warnings_are_found_wherever_they_begin() -> None:
    found = {message.template for message in warnings()}

    for known in (
        "cannot reach {}: {}",  # a warning of the core, logged and shown in `status`
        "{} stays in doubt, as {} still uses it",  # assigned to a variable first
        "the disk works again",  # a call of a logger
        "{} is gone and still owns addresses. Check that its machine is off for good. If the machine is a member"
        " again, check instead that `ringipam list` there shows every address in use there. Then run"
        " `ringipam remove-peer {} --off` again",  # shown only in `status`
        "{} expires at {}Z: replace the file, no restart is needed",  # returned by a function
        "it was leaving the ring, which it does not remember: its disk was rolled back",  # of a fence
    ):
        assert known in found
    assert "formed the ring {} of {}" not in found, "level info"
