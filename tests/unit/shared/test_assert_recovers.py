"""Goal: `Rehearsal.assert_recovers` fails unless every client recovers, and its writes arrive.

Method: a check that needs no database, a stand-in for the server, and shorter times.
"""

import threading
import time
from contextlib import nullcontext
from itertools import count

import pytest

from boreal.engines import POSTGRES
from boreal.operations import stored_writes
from boreal.recovery import judge, sampler, session_state
from boreal.recovery.evidence import Symptoms
from boreal.testing import Rehearsal, rehearsal


@pytest.fixture(autouse=True)
def _short_times(monkeypatch):
    monkeypatch.setattr(rehearsal, "_PAUSE_S", 0.005)
    monkeypatch.setattr(rehearsal, "_STOP_S", 0.005)
    monkeypatch.setattr(judge, "_QUIET_S", 0.005)
    monkeypatch.setattr(judge, "OBSERVED_S", 0.3)
    monkeypatch.setattr(sampler, "_INTERVAL_S", 0.005)
    monkeypatch.setattr(session_state, "LASTING_S", 0.005)
    monkeypatch.setattr(stored_writes, "_POLL_S", 0.005)


class _Server:
    """Answers the sampler's queries as PostgreSQL does."""

    def __init__(self):
        self.commits = self.refusals = 0
        self.sessions = []

    def rows_of(self, query):
        if "pg_stat_activity" in query:
            return self.sessions
        if "pg_stat_database" in query:
            return [("rows", self.commits)]
        return [("Boreal_client_commits", self.commits), ("Boreal_client_refusals", self.refusals)]

    def commit(self):
        self.commits += 1

    def new_sampler(self):
        instances = sampler.Instances(
            engine=POSTGRES,
            dsns=lambda: {"db-1": ""},
            connect=lambda _: nullcontext(self.rows_of),
            errors=(),
        )
        symptoms = Symptoms(connections=1, stale_sessions=0, silent_sessions=0, writer_sessions=1)
        return sampler.Sampler(instances, lambda: symptoms, time.monotonic)

    def assert_recovers(self, check, fault=lambda: None, **options):
        judged = Rehearsal(dsn="", reader_dsn="", _new_sampler=self.new_sampler)
        return judged.assert_recovers(check, fault, **options)


def _run(after_fault, within_s):
    """`after_fault` gets the number of the call."""
    faulty, numbers, server = threading.Event(), count(), _Server()

    def check():
        if faulty.is_set():
            after_fault(next(numbers))
        server.commit()

    return server.assert_recovers(check, faulty.set, within_s=within_s)


def test_errors_that_end_pass():
    assert _run(lambda number: 1 / (number >= 10), within_s=60) > 0


def test_one_call_of_four_that_keeps_failing_fails(monkeypatch):
    monkeypatch.setattr(judge, "_SLOW_S", float("-inf"))  # no time is too short for the cluster
    with pytest.raises(AssertionError, match=r"not recovered.*ZeroDivisionError") as raised:
        _run(lambda number: 1 / (number % 4), within_s=0)
    assert isinstance(raised.value.__cause__, ZeroDivisionError)


def test_one_call_that_hangs_fails(monkeypatch):
    monkeypatch.setattr(judge, "_SLOW_S", float("-inf"))
    monkeypatch.setattr(rehearsal, "_OVERDUE_S", 0)
    over = threading.Event()
    with pytest.raises(AssertionError, match="has hung"):
        _run(lambda number: number or over.wait(), within_s=0)
    over.set()


def test_a_check_that_commits_nothing_fails():
    with pytest.raises(AssertionError, match="committed nothing"):
        _Server().assert_recovers(lambda: None, within_s=0)


def test_a_lost_listener_fails_unless_warnings_are_allowed():
    server = _Server()

    def run(**options):
        server.sessions = [("7", 'LISTEN "Jobs"', [])]
        server.assert_recovers(server.commit, server.sessions.clear, within_s=0.5, **options)

    with pytest.raises(AssertionError, match="LISTEN Jobs"):
        run()
    with pytest.warns(UserWarning, match="LISTEN Jobs"):
        run(fail_on_warning=False)


def test_the_totals_go_on_across_a_restart():
    server = _Server()
    sampling = server.new_sampler()
    for server.commits in (5, 9, 2, 3):
        sampling.take()
    assert [each.commits for each in sampling.samples] == [5, 9, 11, 12]


def _run_with_ids(copies_of, *, fails=lambda _: False, shown=list, stored_within_s=0):
    """`copies_of` and `fails` get the number of the call. `shown` gets the stored ids."""
    stored, numbers, server = [], count(), _Server()

    def check(write_id):
        number = next(numbers)
        stored.extend([int(write_id)] * copies_of(number))
        server.commit()
        if fails(number):
            raise ConnectionError

    return server.assert_recovers(
        check, stored_ids=lambda: shown(stored), stored_within_s=stored_within_s
    )


def test_a_failed_call_may_be_stored_or_not():
    assert _run_with_ids(lambda number: number != 5, fails=lambda number: number in {5, 6}) >= 0


def test_writes_may_wait_in_a_queue():
    readings = count()

    def shown(stored):
        return stored if next(readings) > 2 else stored[:1]

    assert _run_with_ids(lambda _: 1, shown=shown, stored_within_s=60) == 0


@pytest.mark.parametrize(
    ("copies", "message"),
    [(0, r"1 are missing and 0 are stored twice; missing: \d{15}$"), (2, "1 are stored twice")],
)
def test_one_write_that_is_lost_or_doubled_fails(copies, message):
    with pytest.raises(AssertionError, match=message):
        _run_with_ids(lambda number: copies if number == 5 else 1)


def test_rows_instead_of_ids_fail_with_the_remedy():
    with pytest.raises(AssertionError, match=r"none of the ids.*not rows"):
        _run_with_ids(lambda _: 1, shown=lambda stored: [(each,) for each in stored])
