"""The check of plain code finds each kind that it names, and leaves the plain forms alone."""

import pytest
from plain_code import findings


@pytest.mark.parametrize(
    ("source", "problem"),
    [
        ("for one in leases: pass", "`one` says nothing"),
        ("[name for name, its in pools]", "`its` says nothing"),
        ("sorted(leases, key=lambda each: each.at)", "`each` says nothing"),
        ("lines = [f'wrote {path}'] * is_changed", "multiplied by a boolean"),
        ("text = 's' * (count != 1)", "multiplied by a boolean"),
        ("for table in tables if is_short else (): pass", "a loop over nothing"),
        ("[table for table in (() if is_short else tables)]", "a loop over nothing"),
        ("self.kernel, self.gateways, self.is_due = None, None, True", "three or more assignments"),
        ("size = 1 if is_small else 2 if is_medium else 3", "inside another"),
        ("running(*tasks if is_on else (remove,))", "is unpacked"),
        ("watch(inputs if is_on else bool)", "does nothing"),
        ("def notices(): yield list", "does nothing"),
        ("def start(excluded=tuple): pass", "does nothing"),
    ],
)
def test_a_trick_is_found(source, problem):
    ((line, text),) = findings(f"\n{source}")

    assert line == 2
    assert problem in text


@pytest.mark.parametrize(
    "source",
    [
        "for lease in leases: pass",
        "first, second = second, first",
        "first, second, third = third, first, second",
        "host, port, zone = endpoint",
        "rule = '-' * width",
        "size = 1 if is_small else 2",
        "pools = defaultdict(list)",
    ],
)
def test_a_plain_line_passes(source):
    assert list(findings(source)) == []
