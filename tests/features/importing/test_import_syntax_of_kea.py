"""Kea's files are not quite JSON. What its lexer accepts is read, and what no Kea accepts is refused with its line."""

from pathlib import Path

import pytest
from import_previews import addresses, planned, saved
from running import Run

pytestmark = pytest.mark.usefixtures("empty")

NAS = "machine 10.41.0.30/24 machine:nas1"
FILE = """{ "Dhcp4": {
  "t1-percent": VALUE,
  "subnet4": [ { "subnet": "10.41.0.0/24", "reservations": [
    { "hw-address": "02:00:5e:10:00:01", "ip-address": "10.41.0.30", "hostname": "nas1", "comment": "NOTE" } ] } ] } }
"""


def read(run: Run, tmp_path: Path, value: str = "0", note: str = "") -> list[str]:
    return addresses(planned(run, saved(tmp_path, FILE.replace("VALUE", value).replace("NOTE", note))))


@pytest.mark.parametrize(
    "value",
    [
        "[.5, -.5, 5., -5., 0., .5e1, 5.E-1, 1e+3]",
        "[007, -007, 00, 00.5, 01e2, -0]",
        "[+1, +.5, +01.]",
        "[true, false, null]",
        "[.5# one\n, 5.// two\n, 05/* three\n*/, /*/ four */ 4, /** five **/ 5]",
        '[1,, 2,, {"a": .5,, "b": [],,},]',
        r'["# /* // <?include", "\"\\\/\b\f\n\r\t", "\\u00c3", "\u0000\u0022\u00ff"]',
    ],
    ids=["points", "zeros", "plus", "literals", "comments", "commas", "strings"],
)
def test_values_that_kea_accepts_are_read(run: Run, tmp_path: Path, value: str) -> None:
    assert read(run, tmp_path, value) == [NAS]


@pytest.mark.parametrize("value", [".", "-", "+", "e5", ".e5", "1e", "1.2.3", "--1", "0x10", "1 2", "True", "NULL"])
def test_what_kea_refuses_is_refused_with_its_line(run: Run, tmp_path: Path, value: str) -> None:
    done = run("import", saved(tmp_path, FILE.replace("VALUE", value)), "--dry-run")

    assert done.status == 1
    assert "file:2: this is not JSON" in done.err


def test_leading_zeros_keep_a_number_whole(run: Run, tmp_path: Path) -> None:
    options = '0, "option-data": [{"code": 003, "data": "10.41.0.1"}]'

    plan = planned(run, saved(tmp_path, FILE.replace("VALUE", options)))

    assert (plan["problems"], plan["pools"]["net-10.41.0.0-24"]["gateway"]) == ([], "10.41.0.1")


@pytest.mark.parametrize(
    ("note", "meant"),
    [
        (r"B\u00c3\u00BCro", "Büro"),
        (r"B\u00fcro", "Büro"),
        (r"\\u00c3\\u00bc", r"\u00c3\u00bc"),
        (r"rack .5\/007,]", "rack .5/007,]"),
        (r"first\nsecond\tthird", "first second third"),
    ],
)
def test_a_text_means_what_it_means_to_kea(run: Run, tmp_path: Path, note: str, meant: str) -> None:
    assert read(run, tmp_path, note=note) == [f"{NAS} {meant}"]


@pytest.mark.parametrize(
    "text",
    [
        '{"Dhcp4" /* v4 */ : # ours\n {"subnet4" // all\n : /* one */ [{"subnet": "10.41.0.0/24"}]}}',
        '<? include\n"other" ?>',
        '<?include"other"?>',
    ],
)
def test_the_format_is_recognised_whatever_stands_between_its_tokens(run: Run, tmp_path: Path, text: str) -> None:
    (tmp_path / "other").write_text('{"subnet4": [{"subnet": "10.41.0.0/24"}]}')

    plan = planned(run, saved(tmp_path, text), "--includes")

    assert (plan["format"], list(plan["pools"])) == ("kea", ["net-10.41.0.0-24"])


def test_a_server_without_subnets_is_still_called_kea(run: Run, tmp_path: Path) -> None:
    done = run("import", saved(tmp_path, '{"Dhcp6": {"t2-percent": 0.8}}'), "--dry-run")

    assert done.status == 1
    assert "found no address in" in done.err
    assert "read as kea" in done.err
