"""Compares the table in rows/limits.py with the member's list of limits."""

import re

from harness import ROOT
from rows.limits import EXEMPT, FILLED, SAME_AS, TABLE


def read_kinds():
    """Returns the kind of each limit that a member can report as full."""
    source = (ROOT / "crates/types/src/capacity.rs").read_text()
    entries = source.partition("\ncapacities! {\n")[2].partition("\n}\n")[0]
    return dict(re.findall(r"^ +(\w+): (\w+) =", entries, re.MULTILINE))


def test_each_limit_has_a_line_or_a_reason():
    assert sorted([*FILLED, *SAME_AS, *EXEMPT]) == sorted(read_kinds()), "update rows/limits.py"
    assert set(FILLED.values()) <= set(TABLE)


def test_a_limit_stands_in_only_for_those_of_its_kind():
    kinds = read_kinds()
    for limit, filled in SAME_AS.items():
        assert filled in FILLED and kinds[limit] == kinds[filled], f"{filled} cannot stand in for {limit}"
