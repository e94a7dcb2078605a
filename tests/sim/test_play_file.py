"""The file of a deployment is read as people save it, and a mistake is refused with its line."""

from pathlib import Path

import pytest

from ringipam.errors import RequestError
from sim.play.reading import load
from sim.play.times import parse_ms, time_text

FILE = """\
iprange = "10.32.0.0/22"
hosts = { rack1 = 3, rack2 = 2 }
starts_per_minute = 60
duration = "30m"

[[event]]
at = "1m"
crash = "rack1-1"

[[event]]
at = "5m"
split = [["rack1"], ["rack2"]]
for = "15m"
"""
SPLIT = 'split = [["rack1"], ["rack2"]]\nfor = "15m"'


@pytest.mark.parametrize(
    ("old", "new", "line", "said"),
    [
        ("duration", "duraton", 4, "did you mean `duration`?"),
        ('at = "5m"', 'when = "5m"', 11, "unknown key 'when'"),
        ('at = "5m"', "", 12, "at is missing"),
        ('at = "5m"', "at = 5", 11, "with its unit"),
        ('at = "5m"', 'at = "30m"', 11, "the run ends at 30m"),
        ('["rack2"]', '["rak2"]', 12, "there is no host or group 'rak2': did you mean `rack2`?"),
        ('["rack2"]', '["rack1-2"]', 12, "rack1-2 is on two sides"),
        ('"], ["', '", "', 12, "all hosts are on one side"),
        ('for = "15m"', 'every = "1m"', 13, "`every` does not go with `split`"),
        ('for = "15m"', 'for = "0s"', 13, "above 0"),
        ('for = "15m"', "burst = 3", 13, "exactly one of"),
        (SPLIT, "loss = 0.1", 12, '"0.1%" to "100%"'),
        (SPLIT, 'delay = "11s"', 12, "at most 10s"),
        (SPLIT, "burst = 5001", 12, "from 1 to 5000"),
        (SPLIT, 'leave = ["rack1", "rack2"]', 12, "at least one host must stay"),
        (SPLIT, 'reboot = "rack1"\nevery = "20m"', 13, "rack1-3 comes after the end"),
        (SPLIT, "join = 246", 12, "at most 250 hosts"),
        (
            'crash = "rack1-1"',
            'remove = "rack2"\n[[event]]\nat = "2m"\ncrash = "rack2"',
            11,
            "not in the cluster at 2m",
        ),
        ("10.32.0.0/22", "10.32.0.0/33", 1, "iprange: "),
        ('"10.32.0.0/22"', "[]", 1, "iprange needs at least one range"),
        ('"10.32.0.0/22"', '["10.32.0.0/22", "10.32.1.0/24"]', 1, "10.32.1.0/24 lies inside"),
        ('"10.32.0.0/22"', '[["10.32.0.0/22"]]', 1, "must be text, not list"),
        ('"10.32.0.0/22"', '{ "10.32.0.0/22" = 1 }', 1, "or a list of ranges"),
        ("rack1 = 3", "rack1 = 249", 2, "at most 250 hosts"),
        ("= 60", "= 60\nnetworks = 2", 4, "write a list of names"),
        ("= 60", '= 60\nnetworks = ["Web!"]', 4, "the name of a network"),
        ("= 60", '= 60\nnetworks = ["web", "web"]', 4, "web is named twice"),
        ("= 60", "= 60\nnetworks = { web = 22 }", 4, "such as { size = 22 }"),
        ("= 60", "= 60\nnetworks.web.sise = 22", 4, "did you mean `size`?"),
        ("= 60", "= 60\nnetworks.web.size = 31", 4, "too small"),
        ("= 60", "= 60\nnetworks.web.ipv6 = true", 4, "needs a range of IPv6"),
        ("= 60", '= 60\nnetworks = ["web"]\npool = { wep = 1 }', 5, "did you mean `web`?"),
        ("= 60", '= 60\nnetworks = ["web"]\npool = { web = -1 }', 5, "the weight of 'web'"),
        ("= 60", '= 60\nnetworks = ["web"]\npool = { rack1 = { web = 0 } }', 5, "a weight above 0"),
        ("= 60", '= 60\nnetworks = ["web"]\npool = ["web"]', 5, "a weight for each pool"),
        ("rack1 = 3", "rack1 = true", 2, "a number of hosts"),
        ("rack1 = 3", '"<b>" = 3', 2, "the name of a group"),
        ("rack1 = 3", "rack2-1 = 3", 2, "rack2-1 is the name of a host and of a group"),
        ("= 60", "= 60\nfounders = 6", 4, "founders: write a whole number from 1 to 5, not 6"),
        ("= 60", "= 60\nfounders = true", 4, "founders: write a whole number"),
        ("= 60", "= nan", 3, "a number from 0"),
        ("= 60", "= { rack3 = 1 }", 3, "no host or group 'rack3'"),
        ("= 60", "= 4000", 3, "600,000 starts"),
        ('"30m"', '"25h"', 4, "at most 24h"),
        (SPLIT, "starts_per_minute = 5000", 3, "626,500 starts"),
        (SPLIT, "starts_per_minute = -1", 12, "a number from 0"),
        (SPLIT, "starts_per_minute = {}", 12, "name a host or a group"),
        (SPLIT, 'starts_per_minute = { rack1 = 1 }\non = "rack2"', 13, "`on` does not go with a table"),
        ('for = "15m"', "starts_per_minute = 3", 13, "or move it above the first [[event]]"),
        ("= 60", "= 60\nexpect = { refuse = 0 }", 4, "did you mean `refused`?"),
        ("= 60", '= 60\npool = "pods"', 4, "name an address plan"),
        ("= 60", '= 60\nplan = "none.toml"', 4, "No such file"),
        ("= 60", '= 60\nplan = "plan.toml"', 4, "plan.toml, line 3: pool pods: unknown field `gatway`"),
    ],
)
def test_a_mistake_is_refused_with_its_line(old: str, new: str, line: int, said: str, tmp_path: Path) -> None:
    (tmp_path / "plan.toml").write_text('[pool.pods]\ncidr = "10.32.0.0/24"\ngatway = "10.32.0.1"\n')
    path = tmp_path / "my.toml"
    path.write_text(FILE.replace(old, new))

    with pytest.raises(RequestError) as refused:
        load(path)

    assert refused.value.message.startswith(f"{path}, line {line}: ")
    assert said in refused.value.message
    assert "\n" not in refused.value.message


@pytest.mark.parametrize(
    ("content", "said"),
    [
        (b"", "iprange is missing"),
        (b"hosts = = 3", "line 1"),
        (b"\xff\xd8\xff", "not text"),
        (b"a=" + b"[" * 9_999, "deep"),
    ],
    ids=["empty", "syntax", "picture", "nested"],
)
def test_what_is_no_deployment_is_refused(content: bytes, said: str, tmp_path: Path) -> None:
    (tmp_path / "my.toml").write_bytes(content)

    with pytest.raises(RequestError, match=f"my.toml: .*{said}"):
        load(tmp_path / "my.toml")


def test_a_hundred_hosts_for_eight_hours_are_taken(tmp_path: Path) -> None:
    path = tmp_path / "my.toml"
    path.write_text('iprange = "10.32.0.0/16"\nhosts = 100\nstarts_per_minute = 10\nduration = "8h"\n')

    assert len(load(path).hosts) == 100


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_a_file_is_read_as_people_save_it(encoding: str, tmp_path: Path) -> None:
    text = FILE.replace('["rack2"]', '[" RACK2"]').replace('"15m"', '"15 Min"').replace(" = ", "\u00a0= ")
    (tmp_path / "saved.toml").write_text(text, encoding, newline="\r\n")
    (tmp_path / "plain.toml").write_text(FILE)

    assert load(tmp_path / "saved.toml").events == load(tmp_path / "plain.toml").events


@pytest.mark.parametrize(
    ("text", "ms"), [("0s", 0), ("200ms", 200), ("1.5s", 1_500), ("1m30s", 90_000), ("2h", 7_200_000)]
)
def test_times_are_written_as_they_are_read(text: str, ms: int) -> None:
    assert (parse_ms(text), time_text(ms)) == (ms, text)
