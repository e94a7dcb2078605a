"""The advice of `play` is enough when a user writes it into the files, and half of its size is not."""

import json
import re
import tomllib
from itertools import product
from pathlib import Path
from random import Random
from typing import Any
from unittest.mock import Mock

import pytest
from effort import times
from msgspec import structs

from ringipam.errors import NotReadyError
from sim.__main__ import main
from sim.checkers import Violation
from sim.play.alternatives import Search
from sim.play.answer import advice, in_words
from sim.play.deployment import Deployment
from sim.play.edits import Editor, edits_text
from sim.play.outcome import Advice, Outcome
from sim.play.player import Player, play
from sim.play.reading import load
from sim.play.sizes import Result, is_hopeless, next_size

TWO = 'iprange = "10.32.0.0/26"\nhosts = { a = 1, b = 1 }\n'
NETWORK = 'pool.web = { cidr = "10.32.0.0/26", hosts = ["ringipam.networks"] }\nnetwork.web.subnets = ["10.32.0.0/26"]'


@pytest.fixture(autouse=True)
def _in_an_empty_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def save(setting: str, burst: int, plan: str = "", event: str = 'at = "3s", split = ["b"]', seconds: int = 10) -> None:
    if plan:
        Path("plan.toml").write_text(plan)
        setting += '\nplan = "plan.toml"'
    events = f'{{ {event} }}, {{ at = "4s", burst = {burst}, on = "b" }}'
    Path("my.toml").write_text(f'{setting}\nduration = "{seconds}s"\nevent = [{events}]\n')


def played() -> Outcome:
    """Play `my.toml`, and check by the progress that this takes at most five more plays."""
    tasks = set()
    outcome = play(load(Path("my.toml")), 1, lambda task, done, total: tasks.add(task))
    assert outcome.violation is None
    assert len([task for task in tasks if task.endswith(": playing")]) == len(outcome.trials) <= 5
    return outcome


def toml(value: object) -> str:
    if isinstance(value, dict):
        return "{ " + ", ".join(f"{json.dumps(key)} = {toml(inner)}" for key, inner in value.items()) + " }"
    return f"[{', '.join(map(toml, value))}]" if isinstance(value, list) else json.dumps(value)


def write(line: str, path: Path) -> None:
    """Put a line such as `pool.web.cidr = "…"` into a file, in place of the key's value."""
    values = tomllib.loads(path.read_text())
    key, _, value = line.partition(" = ")
    *outer, last = key.split(".")
    table: dict[str, Any] = values
    for name in outer:
        table = table[name]
    table[last] = tomllib.loads(f"value = {value}")["value"]
    path.write_text("".join(f"{name} = {toml(inner)}\n" for name, inner in values.items()))


def follow(outcome: Outcome) -> str:
    """Edit the files as the printed advice says, check that no start is refused then, and return the advice."""
    said = in_words(outcome).splitlines()[-1]
    found = re.fullmatch(r"Advice: set (.*?)\.( [A-Z].*)?", said)
    assert found, advice(outcome)
    for line in found[1].split("; "):
        write(line.removesuffix(" in the plan"), Path("plan.toml" if line.endswith(" in the plan") else "my.toml"))
    assert {refusal.code for refusal in Player(load(Path("my.toml")), 1).play().refusals} <= {"unreachable"}
    return said.removeprefix("Advice: set ")


@pytest.mark.long
def test_the_advice_names_the_smallest_range() -> None:
    save(f"{TWO}founders = 1", 100)

    outcome = played()

    assert follow(outcome) == 'iprange = "10.32.0.0/22". Half the size was not enough.'
    assert 'Played again with iprange = "10.32.0.0/22": enough with this seed.' in advice(outcome)
    assert "Played again with founders = 2: not enough, 69 refused." in advice(outcome)
    assert [(tried.change, tried.helps) for tried in outcome.reserves[1].alternatives] == [
        ("iprange", True),
        ("founders", True),
    ]
    write('iprange = "10.32.0.0/23"', Path("my.toml"))
    assert Player(load(Path("my.toml")), 1).play().refused


def test_a_range_that_is_too_small_without_a_split_gets_advice() -> None:
    save(TWO, 130, event='at = "0s", delay = "1ms"')

    assert follow(played()) == 'iprange = "10.32.0.0/24". Half the size was not enough.'


def test_a_list_keeps_its_other_ranges() -> None:
    save(TWO.replace('"10.32.0.0/26"', '["10.32.0.0/27", "10.40.0.0/27", "fd00:32::/64"]'), 40)

    assert follow(played()).startswith('iprange = ["10.32.0.0/26", "10.40.0.0/27", "fd00:32::/64"].')


@pytest.mark.long
@pytest.mark.feature("networks")
@pytest.mark.parametrize(
    ("setting", "plan", "edited"),
    [
        ("", NETWORK, r'pool.web.cidr = "10.32.0.0/\d+" in the plan; network.web.subnets = '),
        ("networks.web.size = 26", "", r"networks = { web = { size = \d+ } }\. Half"),
    ],
)
def test_a_network_grows(setting: str, plan: str, edited: str) -> None:
    save(f'{TWO.replace("/26", "/16")}founders = 1\npool = "web"\n{setting}', 40, plan)

    assert re.match(edited, follow(played()))


@pytest.mark.feature("networks")
def test_the_advice_replaces_a_list_of_networks() -> None:
    save(f'{TWO.replace("/26", "/20")}pool = "web"\nnetworks = ["web", "db"]', 300)

    assert re.search(r"networks = { web = { .* }, db = {} }\.", follow(played()))


@pytest.mark.parametrize(
    ("plan", "advised"),
    [
        ("", '"10.32.0.0/15"'),
        ('pool.web.cidr = "192.168.0.0/24"', '["10.32.0.0/15", "192.168.0.0/16"]'),
    ],
)
def test_a_range_that_cannot_grow_moves_and_leaves_its_pools(plan: str, advised: str) -> None:
    save(TWO.replace("10.32.0.0/26", "192.168.0.0/16"), 1, plan)
    deployment = load(Path("my.toml"))
    editor = Editor(deployment, Player(deployment, 1).subnets)

    editor.enlarge_range(1)

    assert edits_text(editor.edits) == f"iprange = {advised}"
    assert editor.most_doublings("") > 0


def test_the_answer_says_why_the_largest_range_cannot_grow() -> None:
    events = 'at = "0s", join = { b = 1 } }, { at = "3s", split = ["b"]'
    save('iprange = "10.0.0.0/8"\nhosts = { a = 1 }', 4_100, event=events)

    assert "A larger range was not tried: no private range has room for a /7." in advice(played())


def test_a_pool_moves_with_its_gateway_if_another_pool_is_in_the_way() -> None:
    web = 'pool.web = { cidr = "10.32.0.0/28", gateway = "10.32.0.1", exclude = ["10.32.0.4/31"] }'
    plan = f'{web}\npool.db.cidr = "10.32.0.16/28"'
    save(f'{TWO}pool = "web"', 20, plan, event='at = "0s", delay = "1ms"')

    assert re.findall(r"10\.[\d./]+", follow(played())) == ["10.32.0.32/27", "10.32.0.33", "10.32.0.36/31"]


def test_a_pool_of_which_a_side_owns_too_little_at_any_size_gets_equal_parts() -> None:
    save(f'{TWO.replace("/26", "/16")}founders = 1\npool = "web"', 50, 'pool.web.cidr = "10.32.0.0/26"')

    said = follow(played())

    assert said.startswith('iprange = ["10.32.0.0/16", "10.33.0.0/25"]; founders = 2; pool.web.cidr = "10.33.0.0/25"')


def test_of_two_plays_with_as_many_doublings_the_advice_has_fewer_addresses() -> None:
    setting = f'{TWO.replace("/26", "/24")}founders = 1\nstarts_per_minute = 120\npool = {{ "" = 1, web = 1 }}'
    plan = 'pool.web.cidr = "10.32.0.16/28"\npool.db.cidr = "10.32.0.32/28"'
    save(f'{setting}\ntimeout = "4s"', 200, plan, 'at = "3s", crash = "a"')

    outcome = played()

    enough = [trial.edits[0].value for trial in outcome.trials if not trial.refused_for_lack]
    assert enough == [["10.32.0.0/23", "10.32.8.0/21"], ["10.32.0.0/22", "10.32.4.0/22"]]
    assert outcome.advice is not None
    assert outcome.advice.edits[0].value == enough[1]


def test_a_pool_that_was_short_only_beside_a_short_pool_does_not_grow() -> None:
    def play_again(deployment: Deployment, title: str) -> Outcome:
        assert deployment.plan is not None
        is_short = deployment.plan.pool["web"].subnet.size < 32
        return structs.replace(first, refused_for_lack={"web": 1, "db": 1} if is_short else {})

    plan = 'pool.web.cidr = "10.32.0.0/28"\npool.db.cidr = "10.32.0.32/28"'
    save(f"{TWO}pool = {{ web = 1, db = 1 }}", 34, plan, 'at = "0s", delay = "1ms"')
    deployment = load(Path("my.toml"))
    player = Player(deployment, 1)
    first = player.play()

    Search(deployment, player.subnets, first, play_again).run()

    assert advice(first)[-1] == 'Advice: set pool.web.cidr = "10.32.0.0/27" in the plan. Half the size was not enough.'
    first.advice = Advice([], "unknown", smallest=["web"])
    assert advice(first)[-1].endswith("of web was not enough. The other sizes may be larger than needed.")


def test_the_answer_says_if_nothing_is_enough() -> None:
    """A host that joins gets no share of a pool."""
    events = 'at = "0s", join = { b = 1 } }, { at = "3s", split = ["b"]'
    save('iprange = "10.32.0.0/16"\nhosts = { a = 1 }\npool = "web"', 70, 'pool.web.cidr = "10.32.0.0/26"', events)

    outcome = played()

    assert outcome.advice is None
    assert all(trial.refused_for_lack for trial in outcome.trials)
    assert len(set(advice(outcome))) == len(advice(outcome))
    assert advice(outcome)[-1].startswith("Nothing that was played is enough. A side owned no addresses")
    assert "It owned no part of the pool yet" in in_words(outcome)


def test_a_side_that_never_reached_the_ring_does_not_run_dry() -> None:
    events = 'at = "0s", split = [["a-1"], ["a-2"]] }, { at = "1s", join = { b = 1 }'
    save('iprange = "10.32.0.0/26"\nhosts = { a = 2 }\ntimeout = "2s"', 5, event=events)

    said = in_words(played())

    assert "None of its hosts reached the ring" in said
    assert not re.search("It ran dry|for lack", said)


@pytest.mark.long
def test_no_range_is_enough_for_a_host_that_joins_and_needs_more_than_the_largest_share() -> None:
    events = 'at = "0s", join = { b = 1 } }, { at = "3s", split = ["b"]'
    save('iprange = "10.32.0.0/12"\nhosts = { a = 1 }', 4_100, event=events)

    *_, verdict, reason = advice(played())

    assert verdict.startswith("Nothing that was played is enough.")
    assert reason == "The share of a host that joins has at most 4096 addresses."


def test_starts_that_are_refused_for_another_reason_get_no_advice() -> None:
    save(TWO, 5, event='at = "3s", crash = "b"')

    outcome = played()

    assert (outcome.refused, outcome.trials, advice(outcome)) == (5, [], [])


@pytest.mark.parametrize(
    ("error", "why"), [(KeyboardInterrupt(), "interrupted"), (NotReadyError("no ring formed"), "no ring formed")]
)
def test_a_trial_that_does_not_end_gives_no_advice_and_keeps_the_answer(error: BaseException, why: str) -> None:
    def end_the_trials(task: str, done: int, total: int) -> None:
        if task.startswith("trying"):
            raise error

    save(TWO, 40)

    said = in_words(play(load(Path("my.toml")), 1, end_the_trials))

    assert f"A larger range was not tried: {why}." in said
    assert not re.search("PARTIAL|Advice|enough", said)


def test_a_violation_while_a_trial_forms_its_ring_keeps_the_answer() -> None:
    def break_the_trials(task: str, done: int, total: int) -> None:
        if task.startswith("trying"):
            raise Violation("Checker", "at 1 ms: both possess")

    save(TWO, 40)

    outcome = play(load(Path("my.toml")), 1, break_the_trials)

    assert outcome.violation == 'both possess, in the trial with iprange = "10.32.0.0/25"'
    assert outcome.refused


def test_a_violation_while_the_first_ring_forms_ends_the_command(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr("sim.play.site.Site.settle", Mock(side_effect=Violation("Checker", "at 1 ms: both possess")))
    save(TWO, 1)

    assert main(["play", "my.toml"]) == 1
    assert capsys.readouterr().err == "VIOLATION while the hosts formed the ring: both possess.\n"


def test_ctrl_c_keeps_the_advice_so_far_and_does_not_call_it_the_smallest() -> None:
    def end_the_second_trial(task: str, done: int, total: int) -> None:
        if task.startswith("trying change 2"):
            raise KeyboardInterrupt

    save(TWO, 100)

    assert advice(play(load(Path("my.toml")), 1, end_the_second_trial))[-2:] == [
        "A larger range was not tried further: interrupted.",
        'Advice: set iprange = "10.32.0.0/24". A smaller size may be enough too.',
    ]


def test_five_plays_find_the_smallest_size_however_wrong_the_guesses_are() -> None:
    ample = 9
    for smallest, too_full, too_empty in product(range(1, ample + 1), (0.5, 1.1, 30, 1e6), (1e-6, 0.1, 1)):
        results = [Result(0, 100, too_full)]
        for plays_left in range(5, 0, -1):
            size = next_size(results, ample, plays_left)
            results.append(Result(size, 100, too_full) if size < smallest else Result(size, 0, too_empty))

        assert not is_hopeless(results, ample)
        assert {smallest - 1, smallest} <= {result.doublings for result in results}


def draw_files(draw: Random) -> None:
    """A small range, in which the side b has more starts than any host has addresses."""
    hosts = {"a": draw.randint(1, 2), "b": draw.randint(1, 2)}
    ranges = draw.choice([["10.32.0.0/26"], ["10.32.0.0/24"], ["10.32.0.0/25", "10.40.0.0/27"], ["192.168.0.0/25"]])
    lines = [
        f"iprange = {toml(ranges)}",
        f"hosts = {toml(hosts)}",
        f"founders = {draw.choice([1, sum(hosts.values())])}",
        f"starts_per_minute = {draw.choice([0, 30, 120])}",
        f'lifetime = "{draw.choice([5, 60])}s"',
        'timeout = "8s"',  # it ends before any split does, but after a lone host has stopped waiting for its peers
    ]
    prefix = ranges[0].rpartition(".")[0]
    plan = f'pool.web = {{ cidr = "{prefix}.16/28", gateway = "{prefix}.17" }}\npool.db.cidr = "{prefix}.32/28"'
    pools = draw.choice([{"": 1}, {"web": 1}, {"web": 2, "db": 1}, {"": 1, "web": 1}, {"net": 1}, {"net": 1, "": 3}])
    lines.append(f"pool = {toml(pools)}")
    if "net" in pools:
        lines.append("networks.net = {}")
    event = draw.choice(['split = ["b"]', 'split = ["b"]', 'split = ["b-1"], for = "10s"', 'crash = "a-1"'])
    burst = draw.randint(130, 200) if "" in pools else draw.randint(20, 100)
    save("\n".join(lines), burst, plan if {"web", "db"} & {*pools} else "", f'at = "3s", {event}', seconds=14)


@pytest.mark.long
@pytest.mark.feature("networks")
@pytest.mark.effort
@pytest.mark.parametrize("seed", range(times(2, 60)))
def test_no_start_lacks_an_address_when_the_advice_is_followed(seed: int) -> None:
    draw_files(Random(seed))

    follow(played())
