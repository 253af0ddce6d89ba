"""Goal: `pages-are-current` finds stale and future pages. Method: short histories."""

from __future__ import annotations

from dataclasses import replace

import pytest

from lab.checkers import EXPECTATIONS
from lab.deployments.server_crashes import CrashLog
from lab.results.history import Operation, Outcome
from lab.results.result import VerdictStatus
from lab.results.verdicts import crashes_verdict


def _at(asked_s, *step):
    return Operation(
        workload="versions",
        client=1,
        asked_s=asked_s,
        ended_s=asked_s + 0.5,
        outcome=Outcome.OK,
        steps=(step,),
    )


def _read(asked_s, total, *, lsn=None, column="version", whole=3, future=None):
    return _at(asked_s, "sum", "index", column, 6, 3, whole, total, lsn, future)


_WRITES = [_at(n, "raise", 7, ["version"], n, 100 * n) for n in range(1, 11)]
"""Group 7 gets version n at second n and LSN 100 n, by HOT updates."""


def _judge(*operations):
    return EXPECTATIONS["pages-are-current"].judge([*_WRITES, *operations])


def test_a_read_may_lack_only_what_was_not_replayed_or_acknowledged():
    lagging = [_read(20, n - 1, lsn=100 * n - 1) for n in range(1, 11)]
    concurrent = [_read(n + 0.4, n - 1) for n in range(1, 11)]
    unchanged = _read(20, 0, lsn=1000, column="indexed")
    conflict = replace(_at(20, "point", 7), outcome=Outcome.FAILED, sqlstate="40001")
    assert _judge(*lagging, *concurrent, unchanged, conflict).holds is VerdictStatus.PASSED
    assert _judge().holds is VerdictStatus.VOID


@pytest.mark.parametrize(
    ("operation", "told"),
    [
        (_read(1, 4, lsn=500), "stale page"),
        (_read(5.6, 4), "stale page"),
        (_at(11, "raise", 7, ["version"], 10, 1100), "stale page"),
        (_at(11, "raise", 7, ["version"], None, 1100), "different versions"),
        (_read(20, 10, lsn=1000, whole=2), "2 of 3 groups"),
        (_read(20, 5, lsn=500, future=812), "from the future"),
        (_at(20, "tail", 40), "instead of 0"),
        (replace(_at(20, "point", 7), outcome=Outcome.FAILED, sqlstate="XX001"), "failed"),
    ],
)
def test_a_wrong_page_is_found(operation, told):
    verdict = _judge(operation)
    assert verdict.holds is VerdictStatus.FAILED
    (evidence,) = verdict.evidence
    assert told in evidence


def test_only_records_skipped_between_reads_or_before_a_promotion_count():
    def seen(instance, records, lsn):
        read = _read(1, 0, lsn=lsn)
        return replace(read, instance=instance, steps=(*read.steps, ("skipped", "noon", records)))

    history = [seen("db-2", 5000, 1), seen("db-2", 5030, 2), seen("db-3", 12, None)]
    skipped = EXPECTATIONS["redo-is-skipped"]
    assert skipped.judge(history, 42).holds is VerdictStatus.PASSED
    assert skipped.judge(history, 43).holds is VerdictStatus.VOID


def test_a_crash_counts_if_it_was_logged_during_the_run(tmp_path):
    def crashes():
        return {"db-2": CrashLog().read("db-2", tmp_path)}

    assert crashes_verdict({}, crashes()).holds is VerdictStatus.VOID
    log = tmp_path / "logs" / "postgresql.log"
    log.parent.mkdir()
    log.write_text("1 startup PANIC:  invalid lp\n2 LOG:  process was terminated by signal 9\n")
    before = crashes()
    assert crashes_verdict(before, crashes()).holds is VerdictStatus.PASSED
    assert crashes_verdict({}, before).evidence == ("db-2: 1 startup PANIC:  invalid lp",)


def test_a_read_that_a_switchover_canceled_is_no_corruption():
    error = 'could not read block 121 in file "base/5/16722": Operation canceled'
    ended = replace(_at(20, "point", 7), outcome=Outcome.FAILED, sqlstate="XX000", error=error)
    assert not _judge(ended).evidence
