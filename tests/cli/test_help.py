"""The help leads a newcomer to the right command."""

import re
import subprocess
import sys

import pytest
from running import Run

from ringipam.cli import build_parser
from ringipam.terminal.arguments import subcommands


def groups(run: Run) -> dict[str, list[str]]:
    """Return the commands that `ringipam --help` shows under each heading."""
    sections = re.findall(r"^(\S.*):\n((?:  .*\n)+)", run("--help").out, re.MULTILINE)
    return {heading: re.findall(r"^  (\S+)", lines, re.MULTILINE) for heading, lines in sections}


def test_the_help_begins_with_the_first_steps_and_ends_with_repairs(run: Run) -> None:
    first, *_, last = groups(run).items()

    assert (first[0], first[1][:4]) == ("First steps", ["launch", "allocate", "list", "status"])
    assert last[0] == "Back up and repair"


def test_the_help_shows_every_command_once(run: Run) -> None:
    shown = [name for names in groups(run).values() for name in names]

    assert sorted(shown) == sorted(subcommands(build_parser()))


@pytest.mark.feature("setup", "virtual")
def test_a_feature_adds_its_commands_to_a_group_or_has_a_group_of_its_own(run: Run) -> None:
    shown = groups(run)

    assert "setup" in shown["First steps"]
    assert "uninstall" in shown["Add and remove hosts"]
    assert shown["Keep a service address up"] == ["groups", "move", "drain"]


def test_without_a_feature_the_help_lacks_its_commands_and_its_group(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ringipam.cli.FEATURES", ())

    shown = groups(run)

    assert "setup" not in shown["First steps"]
    assert "Keep a service address up" not in shown


def test_the_help_of_launch_begins_with_iprange(run: Run) -> None:
    shown = run("launch", "--help").out

    assert shown.startswith("usage: ringipam launch [--iprange CIDR] ")
    assert re.findall(r"^  (\S+)", shown, re.MULTILINE)[:3] == ["--iprange", "PEER", "--password-file"]


@pytest.mark.parametrize(
    ("command", "module"),
    [
        ("backup", "ringipam.cli.disk"),
        pytest.param("drain", "ringipam.features.virtual.cli", marks=pytest.mark.feature("virtual")),
    ],
)
def test_a_command_loads_no_other_module_with_commands(command: str, module: str) -> None:
    program = f"import sys; from ringipam.cli import build_parser; build_parser([{command!r}]); print(*sys.modules)"

    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True, timeout=60)

    assert re.findall(r"ringipam\.(?:cli\.\w+|features\.\w+\.cli)\b", done.stdout) == [module]


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("alocate", "allocate"),
        ("stauts", "status"),
        ("STATUS", "status"),
        ("ls", "list"),
        ("remove", "remove-peer"),
        ("llocate", "allocate"),
    ],
)
def test_a_mistyped_command_gets_one_line_with_one_suggestion(run: Run, typed: str, meant: str) -> None:
    done = run(typed, "c1")

    assert (done.status, done.out) == (2, "")
    assert done.err == f"ringipam: unknown command '{typed}'; did you mean `ringipam {meant}`? (see ringipam --help)\n"


@pytest.mark.parametrize(
    ("command", "typed", "meant"),
    [("cni", "isntall", "install"), ("range", "lst", "list"), ("conflicts", "reslove", "resolve")],
)
def test_a_mistyped_subcommand_gets_one_suggestion_too(run: Run, command: str, typed: str, meant: str) -> None:
    done = run(command, typed)

    suggestion = f"did you mean `ringipam {command} {meant}`?"
    assert (done.status, done.out) == (2, "")
    assert done.err == f"ringipam: unknown command '{typed}'; {suggestion} (see ringipam {command} --help)\n"


@pytest.mark.parametrize("typed", ["fly", "help", ""])
def test_a_word_that_resembles_no_command_is_sent_to_the_help(run: Run, typed: str) -> None:
    assert run(typed).err == f"ringipam: unknown command '{typed}' (see ringipam --help)\n"


@pytest.mark.parametrize("typed", ["install", "join", "get", "leases"])
def test_no_harmful_command_is_suggested_because_it_contains_the_word(run: Run, typed: str) -> None:
    assert not re.search("uninstall|rejoin|forget|release", run(typed).err)


def test_a_wrong_value_of_an_option_still_gets_its_few_choices(run: Run) -> None:
    assert re.search("trust.*verify", run("launch", "--on-restart", "never").err)
