"""One test for each cell of the table: `scripts/test/libraries.sh`."""

import pytest
from harness.table import ROWS


def test_row(plays, record_property, name, library):
    declared = ROWS[name].lacks.get(library)
    for key, value in {"name": name, "library": library, "text": f"lacks {declared}" if declared else "ok"}.items():
        record_property(key, value)

    outcome = plays[name, library].result()[library]
    if "failure" in outcome:
        pytest.fail(outcome["failure"], pytrace=False)
    if outcome.get("lacks") != declared:
        pytest.fail(f"the library lacks {outcome.get('lacks')}, but the row's `lacks` says {declared}", pytrace=False)
