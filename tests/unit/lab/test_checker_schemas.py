"""Goal: `ddl-is-atomic` allows exactly the states that the outcomes of the changes allow.

Method: hand-written histories of one schema, whose last change has each outcome.
"""

from __future__ import annotations

import pytest

from lab.checkers import EXPECTATIONS
from lab.results.history import END
from lab.results.result import VerdictStatus
from tests.support.lab.histories import FAILED, OK, UNKNOWN, operation

_FILLED = ["schema", "table", "fill"]
_BEFORE = [operation(("ddl", 1, change, "t"), asked_s=at) for at, change in enumerate(_FILLED)]


@pytest.mark.parametrize(
    ("change", "after"),
    [
        ("index", [*_FILLED, "index"]),
        ("truncate", ["schema", "table"]),
        ("drop-table", ["schema"]),
        ("drop-schema", []),
    ],
)
@pytest.mark.parametrize(
    ("outcome", "allowed"), [(OK, {"after"}), (FAILED, {"before"}), (UNKNOWN, {"before", "after"})]
)
def test_the_last_change(change, after, outcome, allowed) -> None:
    history = [*_BEFORE, operation(("ddl", 1, change, "t"), asked_s=5, outcome=outcome)]

    def violates(shown: list[str]) -> bool:
        end = operation(END, *[("schema", 1, shown)] * bool(shown), asked_s=9)
        return EXPECTATIONS["ddl-is-atomic"].judge([*history, end]).holds is VerdictStatus.FAILED

    states = {"before": _FILLED, "after": after, "damaged": ["schema", "table", "wrong rows"]}
    assert {name for name, shown in states.items() if not violates(shown)} == allowed


def test_without_a_final_read_it_is_void() -> None:
    assert EXPECTATIONS["ddl-is-atomic"].judge(_BEFORE * 5).holds is VerdictStatus.VOID
