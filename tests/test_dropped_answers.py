"""The check of `make lint` finds tests that could miss a refusal, and no others."""

import pytest
from dropped_answers import DROPPED, NOT_IN_TIME, ONLY_TRUE, findings

HELPERS = """
from support.verbs import answer, answer_or_refusal
def attempt(world): return answer_or_refusal(world, "h1", verb)
def attempt_again(world): return attempt(world)
def apply(world): return answer(world, "h1", verb)
"""
IMPORTS = "from support.verbs import answer, answer_or_refusal; from support.commands import cli; "
IMPORTS += "from support.helpers import apply, attempt_again as again"


def found_in(line: str) -> list[str]:
    test = f"{IMPORTS}\nasync def test_it():\n    for host in hosts:\n        {line}\n"
    return list(findings({"support/helpers.py": HELPERS, "test_it.py": test}))


@pytest.mark.parametrize(
    ("line", "problem"),
    [
        ("answer_or_refusal(world, host, verb)", DROPPED),
        ("solo.answer_or_refusal(verb)", DROPPED),
        ("world.ask(host, verb)", DROPPED),
        ("_ = solo.ask(verb)", DROPPED),
        ("[world.ask(host, verb) for verb in verbs]", DROPPED),
        ("again(world)", DROPPED),
        ("host.http('POST', '/v1/prime')", DROPPED),
        ("_, text = host.http('POST', '/v1/prime')", DROPPED),
        ("cli(daemon, 'leave')", DROPPED),
        ("assert answer(world, host, verb)", ONLY_TRUE),
        ("assert ready and answer_or_refusal(world, host, verb)", ONLY_TRUE),
        ("assert all(request.answer for request in requests)", ONLY_TRUE),
        ("assert solo.answers[number]", ONLY_TRUE),
        ("assert host.fails('leave')", ONLY_TRUE),
        ("if not again(world): return", ONLY_TRUE),
        ("world.run_until(is_ready, 5_000)", NOT_IN_TIME),
    ],
)
def test_a_result_that_may_be_an_error_is_neither_dropped_nor_only_true(line: str, problem: str) -> None:
    assert found_in(line) == [f"test_it.py:4: {problem}"]


@pytest.mark.parametrize(
    "line",
    [
        "answer(world, host, verb)",
        "apply(world)",
        "await node.ask(verb)",
        "request = world.ask(host, verb)",
        "assert isinstance(again(world), Leased)",
        "assert cli(daemon, 'leave').returncode == 0",
        "assert not world.run_until(is_ready, 5_000)",
        "world.loop.run_until(5_000)",
    ],
)
def test_calls_that_raise_and_results_that_are_checked_pass(line: str) -> None:
    assert found_in(line) == []


def test_a_request_of_which_a_test_reads_only_whether_it_is_open_counts_as_dropped() -> None:
    test = "def test_it():\n    request = world.ask(host, verb)\n    assert not request.open\n"

    assert list(findings({"test_it.py": test})) == [f"test_it.py:2: {DROPPED}"]
    assert list(findings({"test_it.py": f"{test}    assert request.answer is None\n"})) == []
