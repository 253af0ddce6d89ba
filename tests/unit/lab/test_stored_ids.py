"""Goal: acknowledged writes that are missing, and any that are stored twice, fail a run.

Method: hand-made ids and rows.
"""

from decimal import Decimal

import pytest

from boreal.operations import stored_writes
from boreal.operations.stored_writes import await_stored, compare, new_ids
from lab.application import stored_ids
from lab.results.result import VerdictStatus
from lab.workloads.command import Command


def _judge(rows, *runs, acknowledged=("1", "2")):
    """The first command has the ids 1 to 3, and the others 11."""
    commands = [Command(name="check", options={"run": run}, seed=1) for run in ("./order", *runs)]
    counts = {command: compare(["11"], ["11"], rows) for command in commands[1:]}
    return stored_ids.judge({commands[0]: compare(["1", "2", "3"], acknowledged, rows), **counts})


@pytest.mark.parametrize(
    ("rows", "evidence"),
    [
        ([1, 2], ()),
        ([1, 2, 3, 77, 77, None], ()),
        ([Decimal("1.00"), b"2"], ()),
        ([1.0, "2   "], ()),
        ([1, 3], ("missing: 2",)),
        ([1, "2.5", "12"], ("missing: 2",)),
        ([], ("missing: 1, 2",)),
        ([1, 2, 3, 3], ("stored twice: 3",)),
    ],
)
def test_each_acknowledged_id_must_be_stored_once(rows, evidence):
    verdict = _judge(rows)
    assert verdict.evidence == evidence
    assert verdict.holds is (VerdictStatus.FAILED if evidence else VerdictStatus.PASSED)


def test_without_an_acknowledged_write_the_count_is_void():
    assert _judge([], acknowledged=()).holds is VerdictStatus.VOID


def test_a_second_check_may_only_read_unless_it_passes_its_id():
    reading = _judge([1, 2], "curl /orders")
    assert reading.holds is VerdictStatus.PASSED
    assert reading.evidence == ("not counted, since none of its ids is stored: curl /orders",)
    assert _judge([1, 2], "curl /pay/$BOREAL_CHECK_ID").evidence == ("missing: 11",)


def test_a_queue_is_waited_for_until_it_has_stopped_storing(monkeypatch):
    monkeypatch.setattr(stored_writes, "_POLL_S", 0)
    states = iter([[], [], [1], [1, 1], [1, 1]])
    assert await_stored(lambda: compare(["1"], ["1"], next(states)), 600).doubled == ("1",)
    assert await_stored(lambda: compare(["1"], ["1"], []), 0).missing == ("1",)


def test_each_attempt_gets_a_new_id_and_the_address(tmp_path):
    run = f'echo "$BOREAL_CHECK_ID $BOREAL_DATABASE_URL" >> {tmp_path}/seen'
    command = Command(name="check", options={"run": run}, seed=1)
    command.dsn = lambda: "postgresql://here"
    assert command.attempt() == command.attempt() == ""
    first, url, second, _ = (tmp_path / "seen").read_text().split()
    assert (url, len({first, second, next(new_ids())})) == ("postgresql://here", 3)
    assert int(second) < 2**53
