"""The commands for joining, leaving, removal and conflicts: their output, and when they ask first (docs/cli.md)."""

import json
import os
import pty
import subprocess
import sys

import pytest
from asking import FakeNode
from running import Run

from ringipam.api.cluster import AddRange, Leave, Rejoin, RemovePeers, Resolve
from ringipam.api.views import ShowStatus
from ringipam.errors import RequestError, RequestTimeoutError

DANGEROUS = (
    ["leave"],
    ["leave", "--drop-leases"],
    ["remove-peer", "host2", "--off"],
    ["remove-peer", "host2", "host3", "--off", "--force"],
    ["rejoin"],
    ["range", "add", "10.64.0.0/12"],
    ["conflicts", "resolve", "10.32.0.9"],
    ["conflicts", "resolve", "10.32.0.0/24", "--take"],
)


PLANNED = (
    "host2 was last heard 12 s ago and has 9 leases",
    "would remove host2",
    "would take over 64 addresses, about 9 of them in use",
    "must answer: host3",
)


def changes(book: FakeNode) -> list[object]:
    """The requests to the daemon that would change anything."""
    return [
        verb
        for verb in book.asked
        if isinstance(verb, Leave | Resolve | AddRange)
        or (isinstance(verb, RemovePeers) and verb.off and not verb.dry_run)
        or (isinstance(verb, Rejoin) and not verb.dry_run)
    ]


@pytest.mark.parametrize("command", DANGEROUS, ids=" ".join)
def test_without_a_terminal_nothing_is_done_unless_yes_is_given(run: Run, book: FakeNode, command: list[str]) -> None:
    done = run(*command)

    assert (done.status, done.out) == (2, "")
    assert done.err.startswith("ringipam: ")
    assert "confirm this with --yes" in done.err
    assert changes(book) == []

    assert run(*command, "--yes").status == 0
    assert len(changes(book)) == 1


@pytest.mark.parametrize("options", [("--yes",), (), ("--yes", "--force")], ids=" ".join)
def test_without_a_terminal_no_host_is_removed_unless_it_is_said_to_be_off(
    run: Run, book: FakeNode, options: tuple[str, ...]
) -> None:
    done = run("remove-peer", "host2", *options)

    assert (done.status, done.out) == (1, "")
    assert "say with --off" in done.err
    assert changes(book) == []


@pytest.mark.parametrize(("typed", "done"), [("y\n", True), ("yes\n", True), ("n\n", False), ("\n", False)])
def test_on_a_terminal_the_user_is_asked_and_the_question_is_not_in_the_json(
    book: FakeNode, typed: str, done: bool
) -> None:
    ours, theirs = pty.openpty()
    os.write(ours, typed.encode())

    answered = subprocess.run(
        [sys.executable, "-m", "ringipam", "remove-peer", "host2", "--force", "--json"],
        stdin=theirs,
        capture_output=True,
        text=True,
        check=False,
        timeout=30,
    )

    os.close(ours)
    os.close(theirs)
    assert "host2 was last heard 12 s ago and has 9 leases. Is host2 switched off for good?" in answered.stderr
    assert "is not off for good, or if it has given addresses to a host that does not answer" in answered.stderr
    assert answered.returncode == (0 if done else 1)
    assert len(changes(book)) == done
    if done:
        assert json.loads(answered.stdout)["removed"] == ["host2"]
    else:
        assert answered.stdout == ""
        assert "nothing was done" in answered.stderr


def test_a_removal_of_several_hosts_warns_of_the_leases_that_only_they_knew(run: Run, book: FakeNode) -> None:
    assert "only these hosts knew" in run("remove-peer", "host2", "host3", "--dry-run").out
    assert "only these hosts knew" not in run("remove-peer", "host2", "--dry-run").out
    assert "only these hosts knew" in run("remove-peer", "host2", "host3", "--off", "--yes").err
    assert "only these hosts knew" not in run("remove-peer", "host2", "--off", "--yes").err


def test_leave_names_the_heirs(run: Run, book: FakeNode) -> None:
    out = run("leave", "--drop-leases", "--timeout", "7", "--yes").out

    assert [line.split() for line in out.splitlines()[:3]] == [
        ["HEIR", "ADDRESSES"],
        ["host2", "4,096"],
        ["host3", "4,096"],
    ]
    assert out.endswith("\nthis host has left the ring: its daemon can be stopped\n")
    assert book.asked == [ShowStatus(), Leave(7_000, True)]
    assert json.loads(run("leave", "--yes", "--json").out) == {"heirs": {"host2": 4096, "host3": 4096}, "changed": True}


def test_remove_peer_says_what_was_taken_over(run: Run, book: FakeNode) -> None:
    done = run("remove-peer", "host2", "host4.77c1", "--off", "--yes")

    assert (done.status, done.out) == (0, "removed host2, host4.77c1: 64 addresses taken over\n")
    assert [verb for verb in book.asked if isinstance(verb, RemovePeers)] == [
        RemovePeers(("host2", "host4.77c1"), 30_000, dry_run=True),
        RemovePeers(("host2", "host4.77c1"), 30_000, off=True),
    ]
    answer = json.loads(run("remove-peer", "host2", "--off", "--yes", "--json").out)
    assert answer == {"removed": ["host2"], "taken": 64, "without": [], "also": [], "changed": True}


def test_a_range_is_added_for_all_hosts_and_listed(run: Run, book: FakeNode) -> None:
    done = run("range", "add", "10.64.0.0/12", "--yes")

    assert done.out == "this cluster manages 10.32.0.0/12, fd00:32::/64, 10.64.0.0/12\n"
    assert json.loads(run("range", "add", "10.64.0.0/12", "--yes", "--json").out)["added"] == "10.64.0.0/12"
    listed = [line.split() for line in run("range", "list").out.splitlines()]
    assert listed[1:] == [
        ["10.32.0.0/12", "524,288", "524,286", "1,048,570"],
        ["fd00:32::/64", "2^63", "9.2e18", "1.8e19"],
    ]
    assert [shown["range"] for shown in json.loads(run("range", "list", "--json").out)["ranges"]] == [
        *("10.32.0.0/12", "fd00:32::/64")
    ]


def test_range_add_asks_first_and_has_no_note_about_a_lower_range(run: Run, book: FakeNode) -> None:
    unasked = run("range", "add", "10.10.10.0/24")
    assert (unasked.status, changes(book)) == (2, [])

    added = run("range", "add", "10.10.10.0/24", "--yes", "--json")
    assert (json.loads(added.out)["added"], added.err) == ("10.10.10.0/24", "")


def test_a_dry_run_needs_no_yes_and_changes_nothing(run: Run, book: FakeNode) -> None:
    run("allocate", "c1")

    removal = run("remove-peer", "host2", "--dry-run").out.splitlines()
    assert removal == list(PLANNED)
    assert json.loads(run("remove-peer", "host2", "--dry-run", "--json").out)["must_answer"] == ["host3"]
    rejoin = run("rejoin", "--dry-run").out.splitlines()
    assert rejoin[0] == "host1.3f9a would become a new peer; 1 lease: kept"
    assert rejoin[2].split()[:2] == ["c1", "10.32.0.1"]
    assert json.loads(run("rejoin", "--dry-run", "--json").out)["to"] is None

    assert changes(book) == []


def test_rejoin_shows_the_leases_first_and_then_what_to_do_next(run: Run, book: FakeNode) -> None:
    run("allocate", "c1")

    out = run("rejoin", "--yes").out

    assert out.startswith("host1.3f9a would become a new peer; 1 lease: kept")
    assert out.splitlines()[-3:] == [
        "this host is now host1.77c1",
        "check that it has stopped",
        "then free the old ranges, on this host: remove it",
    ]
    assert json.loads(run("rejoin", "--yes", "--json").out)["to"] == "host1.77c1"


@pytest.mark.parametrize(
    ("arguments", "shown"),
    [
        (["10.32.0.9"], "10.32.0.9"),
        (["10.32.0.9", "10.32.0.12"], "10.32.0.9 to 10.32.0.12"),
        (["10.32.4.0/24", "--take"], "10.32.4.0 to 10.32.4.255"),
    ],
)
def test_conflicts_resolve_takes_an_address_two_or_a_subnet(
    run: Run, book: FakeNode, arguments: list[str], shown: str
) -> None:
    assert run("conflicts", "resolve", *arguments, "--yes").out == f"no longer in doubt: {shown}\n"
    (asked,) = book.asked
    assert isinstance(asked, Resolve)
    assert asked.take == ("--take" in arguments)
    answer = json.loads(run("conflicts", "resolve", *arguments, "--yes", "--json").out)
    assert " to ".join(dict.fromkeys(answer["resolved"])) == shown


@pytest.mark.parametrize(
    "arguments",
    [
        ["remove-peer", "--yes"],
        ["conflicts", "resolve", "--yes"],
        ["conflicts", "resolve", "there", "--yes"],
        ["conflicts", "resolve", "10.32.0.9", "10.32.0.1", "--yes"],
        ["conflicts", "resolve", "10.32.0.9", "fd00::1", "--yes"],
        ["leave", "--timeout", "0", "--yes"],
        ["range"],
        ["range", "add", "10.65.0.0/12", "--yes"],
        ["range", "add", "::/0", "--yes"],
    ],
    ids=" ".join,
)
def test_a_wrong_argument_is_one_line_and_asks_nothing(run: Run, book: FakeNode, arguments: list[str]) -> None:
    done = run(*arguments)

    assert (done.status, done.out) == (2, "")
    assert done.err.startswith("ringipam: ")
    assert done.err.count("\n") == 1
    assert changes(book) == []


@pytest.mark.parametrize("error", [RequestError("host2 is alive"), RequestTimeoutError("host2 could not be removed")])
@pytest.mark.parametrize("command", [command for command in DANGEROUS if command[0] != "conflicts"], ids=" ".join)
def test_what_the_daemon_refuses_is_one_line_and_exit_status_1(
    run: Run, book: FakeNode, command: list[str], error: Exception
) -> None:
    book.refusal = error

    done = run(*command, "--yes")

    assert (done.status, done.out, done.err) == (1, "", f"ringipam: {error}\n")
