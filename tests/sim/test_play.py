"""`play` runs a user's deployment, and its answer is true."""

import gc
import json
import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from types import FunctionType, ModuleType
from typing import Any

import pytest

from ringipam.core.wire.leases import PastLease
from ringipam.model.lease import Lease
from sim.__main__ import main
from sim.mutants import applied
from sim.play.answer import in_words
from sim.play.chart import page
from sim.play.containers import Containers
from sim.play.outcome import Outcome
from sim.play.player import Player, play
from sim.play.reading import load
from sim.play.site import Site
from sim.play.times import parse_ms
from sim.world.cluster import BareWorld
from sim.world.requests import Request

pytestmark = pytest.mark.long


SMALL = """\
iprange = "10.32.0.0/26"
hosts = { a = 2, b = 1 }
starts_per_minute = 30
lifetime = "10s"
duration = "40s"
"""
FULL = SMALL.replace("/26", "/28").replace('lifetime = "10s"\n', "")


@pytest.fixture(autouse=True)
def _in_an_empty_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def saved(text: str, *events: str) -> str:
    Path("my.toml").write_text(f"{text}event = [{', '.join(f'{{ {event} }}' for event in events)}]\n")
    return "my.toml"


def played(*events: str, text: str = SMALL) -> Outcome:
    outcome = Player(load(Path(saved(text, *events))), 1).play()
    assert outcome.violation is None
    return outcome


def counts(outcome: Outcome) -> list[tuple[str, str, int, int]]:
    return [(p.what, s.name, s.served + s.delayed, s.refused) for p in outcome.phases for s in p.sides]


def healed(outcome: Outcome) -> list[tuple[str, int]]:
    return [(one.after, one.at_ms) for one in outcome.healings if one.took_ms is not None]


def test_a_split_is_counted_by_side_and_phase() -> None:
    outcome = played('at = "10s", split = ["b"], for = "20s"')

    assert counts(outcome) == [
        ("calm", "all", 15, 0),
        ("split", "a", 20, 0),
        ("split", "b", 10, 0),
        ("calm", "all", 15, 0),
    ]
    assert healed(outcome) == [("split", 30_000)]


def test_two_splits_make_three_sides_until_one_ends() -> None:
    outcome = played('at = "0s", split = ["b"]', 'at = "0s", split = ["a-1"], for = "20s"')

    assert [name for _, name, _, _ in counts(outcome)] == ["a-1", "a-2", "b", "a", "b"]


def test_a_crashed_daemon_refuses_starts_and_a_machine_that_is_off_has_none() -> None:
    outcome = played('at = "0s", crash = "b", for = "10s"', 'at = "20s", reboot = "b", for = "10s"')

    assert [row[2:] for row in counts(outcome)] == [(10, 5), (15, 0), (10, 0), (15, 0)]
    assert [(one.code, one.host, one.count) for one in outcome.refusals] == [("unreachable", "b-1", 5)]
    assert outcome.ran_dry_ms == {}


@pytest.mark.parametrize("kind", ["reboot", "lose_disk", "leave", "remove"])
def test_all_addresses_of_an_ended_host_become_free_again(kind: str) -> None:
    text = SMALL.replace("starts_per_minute = 30\n", "").replace('lifetime = "10s"\n', "")
    length = ', for = "5s"' if kind in ("reboot", "lose_disk") else ""

    outcome = played('at = "1s", burst = 7, on = "b"', f'at = "5s", {kind} = "b"{length}', text=text)

    assert [sum(outcome.samples[at].free.values()) for at in (0, 20, -1)] == [62, 55, 62]
    assert (outcome.samples[-1].free["b"] > 0) == bool(length)
    assert len(healed(outcome)) == 1


@pytest.mark.parametrize("kind", ["leave", "remove"])
def test_a_departure_waits_for_the_end_of_a_split(kind: str) -> None:
    outcome = played('at = "0s", split = ["a-1"], for = "38s"', f'at = "5s", {kind} = "b"')

    assert outcome.healings[0].took_ms is not None
    assert outcome.healings[0].took_ms >= 33_000


def test_a_removal_that_never_succeeds_says_why() -> None:
    [healing] = played('at = "0s", crash = "a-2"', 'at = "1s", remove = "b"').healings

    assert healing.took_ms is None
    assert "a-2" in healing.waits_for


def test_hosts_join_one_after_another_on_the_side_of_their_group() -> None:
    outcome = played('at = "0s", split = ["b"]', 'at = "10s", join = { B = 2 }, every = "10s"')

    assert outcome.phases[-1].sides[1].hosts == ["b-1", "b-2", "b-3"]
    assert counts(outcome)[-1] == ("split", "b", 30, 0)
    assert healed(outcome) == [("join of b-2", 10_000), ("join of b-3", 20_000)]


@pytest.mark.parametrize("weather", ['delay = "600ms"', 'loss = "100%"'])
def test_a_bad_network_delays_a_host_that_needs_space(weather: str) -> None:
    burst = 'at = "10s", burst = 30, on = "b"'

    calm, bad = played(burst), played(burst, f'at = "10s", {weather}, for = "2s"')

    assert (calm.delayed, calm.ran_dry_ms) == (0, {})
    assert bad.delayed > 0
    assert "b-1" in bad.ran_dry_ms


def test_containers_use_the_pool_of_their_group() -> None:
    Path("plan.toml").write_text('[pool.edge]\ncidr = "10.32.0.8/29"\nhosts = ["b"]\n')
    text = SMALL.replace('lifetime = "10s"', 'plan = "plan.toml"\npool = { b = "edge" }')

    outcome = played(text=text)

    assert (outcome.served + outcome.delayed, outcome.refused) == (40 + 6, 14)
    assert list(outcome.ran_dry_ms) == ["b-1"]


@pytest.mark.parametrize(("most", "status"), [(45, 1), (46, 0)])
def test_the_exit_status_tells_whether_expect_holds(most: int, status: int, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["play", saved(f"{FULL}expect = {{ refused = {most} }}\n"), "--json"]) == status

    said: dict[str, Any] = json.loads(capsys.readouterr().out)
    assert (said["refused"], said["most_containers"], said["unmet"]) == (60 - 14, 14, ["refused"] * status)
    assert sum(sum(sample["refused"].values()) for sample in said["samples"]) == said["refused"]


def test_a_broken_core_is_a_violation(capsys: pytest.CaptureFixture[str]) -> None:
    with applied("donor-keeps-what-it-grants"):
        status = main(["play", saved(SMALL, 'at = "5s", burst = 40, on = "b"'), "--html", "page.html"])

    assert status == 1
    assert "VIOLATION: an address was held twice" in capsys.readouterr().out
    assert "VIOLATION" in Path("page.html").read_text()


def test_only_the_seed_changes_the_answer(capsys: pytest.CaptureFixture[str]) -> None:
    def answer(seed: str) -> object:
        main(["play", saved(FULL), "--json", "--seed", seed])
        return json.loads(capsys.readouterr().out) | {"seed": None}

    assert answer("1") == answer("1") != answer("2")


def test_an_event_sets_the_load_of_some_hosts_for_a_time() -> None:
    outcome = played('at = "10s", starts_per_minute = 120, on = "b", for = "20s"')

    assert counts(outcome) == [
        ("calm", "all", 15, 0),
        ("120 starts a minute on b", "all", 60, 0),
        ("calm", "all", 15, 0),
    ]
    assert outcome.healings == []


def test_of_two_loads_the_later_one_counts_while_it_lasts() -> None:
    none = 'at = "10s", starts_per_minute = 0'
    outcome = played(none, 'at = "20s", starts_per_minute = { a = 60, a-2 = 120 }, for = "10s"')

    assert [served for _, _, served, _ in counts(outcome)] == [15, 0, 30, 0]


def test_a_load_counts_for_a_host_that_joins_its_group_later() -> None:
    text = SMALL.replace("starts_per_minute = 30\n", "")
    outcome = played('at = "0s", starts_per_minute = 60, on = "b"', 'at = "20s", join = { b = 1 }', text=text)

    assert outcome.served + outcome.delayed == 40 + 20


def test_machines_die_one_after_another() -> None:
    outcome = played('at = "10s", remove = "a", every = "10s"')

    assert counts(outcome) == [("calm", "all", 15, 0), ("removal of a in turn", "all", 10, 0), ("calm", "all", 10, 0)]
    assert healed(outcome) == [("removal of a-1", 10_000), ("removal of a-2", 20_000)]


@pytest.fixture
def _with_ctrl_c() -> Iterator[None]:
    """A job in the background begins with Ctrl-C ignored."""
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    yield
    signal.signal(signal.SIGINT, before)


@pytest.mark.usefixtures("_with_ctrl_c")
def test_ctrl_c_prints_the_answer_so_far(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    start = Containers.start

    def start_and_interrupt(containers: Containers, host: str) -> None:
        start(containers, host)
        if containers.world.elapsed_ms > 20_000 and not interrupted:
            interrupted.append(host)
            signal.raise_signal(signal.SIGINT)

    interrupted: list[str] = []
    monkeypatch.setattr(Containers, "start", start_and_interrupt)
    file = saved(f"{SMALL}expect = {{ refused = 0 }}\n", 'at = "5s", split = ["b"]', 'at = "35s", burst = 1')

    assert main(["play", file, "--html", "page.html"]) == 130

    said = capsys.readouterr().out
    until = re.search(r"PARTIAL ANSWER: interrupted after (\S+) ", said)[1]
    assert 10_000 < parse_ms(until) < 25_000
    assert f"The side b was cut off from 5s to {until}," in said
    assert "met so far" in said
    assert "burst" not in said
    assert "PARTIAL ANSWER" in Path("page.html").read_text()
    assert signal.getsignal(signal.SIGINT) is signal.default_int_handler


@pytest.mark.usefixtures("_with_ctrl_c")
def test_ctrl_c_while_the_ring_forms_says_that_there_is_no_answer(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(Site, "await_share", lambda site, name: signal.raise_signal(signal.SIGINT))

    assert main(["play", saved(f"founders = 1\n{SMALL}")]) == 130

    assert capsys.readouterr() == ("", "Interrupted while the hosts formed the ring, so there is no answer yet.\n")


def test_a_run_keeps_nothing_of_the_containers_that_have_ended() -> None:
    kinds = (Request, Lease, PastLease)
    alive = {}

    def count(task: str, done_ms: int, total_ms: int) -> None:
        if done_ms in (60_000, 240_000):
            [world] = [found for found in gc.get_objects() if isinstance(found, BareWorld) and found not in others]
            alive[done_ms] = sum(isinstance(found, kinds) for found in reached_from(world))

    others = [found for found in gc.get_objects() if isinstance(found, BareWorld)]
    play(load(Path(saved(SMALL.replace('"40s"', '"4m"')))), 1, count)

    assert 0 < alive[240_000] < 1.3 * alive[60_000]


def reached_from(root: object) -> list[object]:
    found, waiting = {}, [root]
    while waiting:
        item = waiting.pop()
        if id(item) not in found and not isinstance(item, type | ModuleType | FunctionType):
            found[id(item)] = item
            waiting += gc.get_referents(item)
    return list(found.values())


def test_the_page_has_two_lines_for_each_group_and_keeps_text_as_text() -> None:
    outcome = played(text=FULL)
    outcome.refusals[0].message = outcome.phases[0].what = "<script>"

    html = page(outcome, "<script>.toml")

    assert html.count("<polyline") == 4
    assert "&lt;script&gt;.toml" in html
    assert "<script" not in html
    assert "http" not in html


@pytest.mark.parametrize(
    ("path", "said"), [("my.toml", "would overwrite"), ("no/page.html", "cannot write no/page.html")]
)
def test_a_wrong_place_for_the_page_is_refused(path: str, said: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["play", saved(SMALL), "--html", path]) == 2

    assert said in capsys.readouterr().err
    assert Path("my.toml").read_text().startswith(SMALL)


def test_a_plan_that_the_hosts_refuse_is_a_wrong_file(capsys: pytest.CaptureFixture[str]) -> None:
    Path("plan.toml").write_text('[pool.far]\ncidr = "10.99.0.0/24"\n')

    assert main(["play", saved(f'{SMALL}plan = "plan.toml"\n')]) == 2
    assert "my.toml: the hosts refuse the plan: " in capsys.readouterr().err


def test_a_host_without_a_ring_has_not_run_dry() -> None:
    outcome = played('at = "5s", split = ["c"], for = "34s"', 'at = "6s", join = { c = 1 }')

    assert outcome.delayed + outcome.refused
    assert not outcome.ran_dry_ms


def test_a_host_that_leaves_later_takes_part_until_its_turn() -> None:
    text = SMALL.replace("starts_per_minute = 30\n", "")
    outcome = played('at = "5s", leave = "a", every = "30s"', 'at = "20s", burst = 3', text=text)

    assert outcome.served + outcome.delayed == 2 * 3


def test_starts_that_wait_at_a_reboot_are_refused() -> None:
    text = FULL.replace("starts_per_minute = 30\n", "")
    events = 'at = "5s", split = ["b"]', 'at = "6s", burst = 20, on = "b"', 'at = "6500ms", reboot = "b", for = "5s"'
    outcome = played(*events, text=text)

    assert outcome.refused > 0
    assert outcome.served + outcome.delayed + outcome.refused == 20


def test_a_split_within_another_one_of_the_same_hosts_heals_nothing() -> None:
    outcome = played('at = "5s", split = ["b"], for = "10s"', 'at = "10s", split = ["b"], for = "20s"')

    assert healed(outcome) == [("split", 30_000)]
    assert {phase.what for phase in outcome.phases} == {"calm", "split"}


def test_a_host_that_has_joined_lasts_less_long_alone_and_the_answer_says_who_has_joined() -> None:
    text = 'iprange = "10.32.0.0/22"\nhosts = 4\nduration = "20s"\n'
    events = 'at = "1s", split = ["host4"]', 'at = "10s", burst = 300, on = "host4"'

    equal, joined = played(*events, text=text), played(*events, text=f"{text}founders = 1\n")

    assert equal.served > 3 * joined.served > 0
    assert [(one.founders, one.equal_shares) for one in (equal, joined)] == [(4, True), (1, False)]
    for said in in_words(equal), page(equal, "my.toml"):
        assert "equal shares" in said
        assert "founders = 1" in said
    assert "1 host formed the ring, and 3 joined it" in in_words(joined)
    assert "equal" not in in_words(joined)


def test_the_only_founder_joins_its_ring_again_after_a_lost_disk() -> None:
    outcome = played('at = "5s", lose_disk = "a-1", for = "5s"', text=f"{SMALL}founders = 1\n")

    assert healed(outcome) == [("lost disk of a-1", 10_000)]
    assert outcome.refused == 0


def test_the_answer_names_only_a_few_of_many_hosts() -> None:
    text = 'iprange = "10.32.0.0/26"\nhosts = 12\nduration = "20s"\n'

    outcome = played('at = "1s", split = ["host1"]', 'at = "10s", burst = 9, on = "host1"', text=text)

    assert [side.name for side in outcome.phases[-1].sides] == ["host1", "host2, host3, host4, host5, host6 and 6 more"]
    assert len(outcome.phases[-1].sides[1].hosts) == 11
    assert outcome.refusals[0].message.count(" owns ") == 4
    assert "and 8 more hosts own " in outcome.refusals[0].message


WHOLE_PLAN = """\
pool.pods = { cidr = "10.32.0.16/28" }
pool.blue = { cidr = "10.32.0.32/28", hosts = ["ringipam.networks"] }
pool.lan = { cidr = "10.32.0.48/28", announce = ["dhcp"] }
group.web = { addresses = ["203.0.113.9/24"] }
tenant.acme = { pools = ["pods"] }
network.blue = { subnets = ["10.32.0.32/28"] }
keep.db = { pods = ["db/pg-*"], for = "1h" }
namespaces.shop = { match = ["shop"], pools = ["pods"] }
"""
IN_A_NEW_PROCESS = """\
import sys
from ringipam_sim import Cluster
from sim.__main__ import main
if sys.argv[1] == "play":
    sys.exit(main(["play", "my.toml"]))
assert Cluster(plan="plan.toml")["host1"].allocate("web", pool="blue")
"""


@pytest.mark.feature("tenants", "networks", "pods", "virtual")
@pytest.mark.parametrize("how", ["play", "Cluster"])
def test_a_plan_with_the_tables_of_all_features_is_taken(how: str) -> None:
    """In this process, other tests have loaded the features."""
    Path("plan.toml").write_text(WHOLE_PLAN)
    saved(f'{SMALL}plan = "plan.toml"\npool = {{ a = "pods", b = "blue" }}\nexpect = {{ refused = 0 }}\n')
    env = os.environ | {"PYTHONPATH": str(Path(__file__).parents[2])}

    command = [sys.executable, "-c", IN_A_NEW_PROCESS, how]
    done = subprocess.run(command, env=env, capture_output=True, text=True, timeout=300, check=False)

    assert done.returncode == 0, done.stdout + done.stderr


def test_ctrl_c_need_not_wait_until_the_founders_have_their_ring(monkeypatch: pytest.MonkeyPatch) -> None:
    def interrupt(task: str, done: int, total: int) -> None:
        if settling:
            tasks.append(task)
            raise KeyboardInterrupt

    def settle_noted(site: Site) -> None:
        settling.append(site)
        settle(site)

    settling: list[Site] = []
    tasks: list[str] = []
    settle = Site.settle
    monkeypatch.setattr(Site, "settle", settle_noted)

    with pytest.raises(KeyboardInterrupt):
        play(load(Path(saved(SMALL))), 1, interrupt)

    assert tasks == ["forming the ring"]
