"""Goal: `Rehearsal.assert_recovers` fails unless every client recovers.

Method: a check that needs no database, and rules with shorter times.
"""

import threading
from itertools import count

import pytest

from boreal.testing import Rehearsal, rehearsal


@pytest.fixture(autouse=True)
def _short_times(monkeypatch):
    for name in ("_PAUSE_S", "_QUIET_S", "_STOP_S"):
        monkeypatch.setattr(rehearsal, name, 0.005)


def _run(after_fault, within_s):
    """`after_fault` gets the number of the call."""
    faulty, numbers = threading.Event(), count()

    def check():
        if faulty.is_set():
            after_fault(next(numbers))

    return Rehearsal(dsn="", reader_dsn="").assert_recovers(check, faulty.set, within_s=within_s)


def test_errors_that_end_pass():
    assert _run(lambda number: 1 / (number >= 10), within_s=60) > 0


def test_one_call_of_four_that_keeps_failing_fails():
    with pytest.raises(AssertionError, match=r"still fails.*ZeroDivisionError"):
        _run(lambda number: 1 / (number % 4), within_s=0.1)


def test_one_call_that_hangs_fails(monkeypatch):
    monkeypatch.setattr(rehearsal, "_OVERDUE_S", 0.1)
    over = threading.Event()
    with pytest.raises(AssertionError, match="has hung"):
        _run(lambda number: number or over.wait(), within_s=0.1)
    over.set()
