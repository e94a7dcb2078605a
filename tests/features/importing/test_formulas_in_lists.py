"""No cell of `list --csv` is a formula, wherever a spreadsheet splits it, and `import` reads the list back."""

import csv
import io
import json
import re
from contextlib import redirect_stdout
from pathlib import Path
from unittest.mock import MagicMock

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from ringipam.features.importing.formats import read
from ringipam.features.importing.found import Choices
from ringipam.terminal.output import print_csv, write_xlsx

PIECES = *"=+-@;,'\"\\#|│＝a", ";=", ";'", "<?include ", ";host x {"
TEXTS = st.lists(st.sampled_from([*PIECES, " "]), min_size=1, max_size=6).map("".join)
IDS = TEXTS.map(lambda text: text.replace(" ", "")).filter(bool)


def row(holder: str, note: str) -> dict[str, object]:
    where = {"address": "10.32.0.1", "prefix_len": 24, "subnet": "10.32.0.0/24"}
    return {"lease": "L1", "id": holder, **where, "class": "container", "host": "h1", "labels": {"note": note}}


def as_csv(holder: str, note: str) -> str:
    with redirect_stdout(io.StringIO()) as printed:
        print_csv([row(holder, note)])
    return printed.getvalue()


@given(IDS, TEXTS)
@example("a;=1+1;", 'b; "@SUM(A1);')
def test_no_cell_is_a_formula_at_commas_or_at_semicolons(holder: str, note: str) -> None:
    text = as_csv(holder, note)
    cells = [cell for separator in ",;" for line in csv.reader(io.StringIO(text), delimiter=separator) for cell in line]

    assert [cell for cell in (*cells, *text.split(";")) if re.match(r'[ "]*[-=+@＝]', cell)] == []
    assert json.loads(next(csv.DictReader(io.StringIO(text)))["labels"]) == {"note": note}


@pytest.mark.long
@pytest.mark.parametrize("kind", ["csv", "xlsx"])
@settings(max_examples=40, deadline=None)
@given(IDS, TEXTS)
@example("a;=1;'=2;''=3", "b;=1;'=2 │ <?include ;host x {")
def test_import_reads_a_list_back_unchanged(
    tmp_path_factory: pytest.TempPathFactory, kind: str, holder: str, note: str
) -> None:
    path: Path = tmp_path_factory.mktemp("lists") / f"leases.{kind}"
    if kind == "csv":
        path.write_text(as_csv(holder, note))
    else:
        write_xlsx(str(path), [row(holder, note)])

    found = read(str(path), None, Choices(MagicMock()))

    assert [(entry.id, entry.labels) for entry in found.entries] == [(holder, {"note": note})]
