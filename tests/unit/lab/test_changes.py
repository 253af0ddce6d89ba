"""Goal: `run` and `blue-green` are validated, and a command's stall and locks are reported rightly.

Method: small files, and made-up samples and histories.
"""

import pytest

from boreal.errors import BadUsage
from lab.checkers.errors_end import last_fault_s
from lab.faults.changes import longest_stall_s
from lab.faults.lock_waits import LockWaits
from lab.results.history import Operation, Outcome
from lab.results.result import Fault
from lab.running.runner import VOCABULARY
from lab.sessions.session import LockWait
from lab.spec.experiment import parse

RUN = Fault(title="run", began_s=10, ended_s=20, hit=("command",), is_awaited=True)


def _parse(fault):
    return parse(f"faults: [{{at: 1s, {fault}}}]", "file", "name", VOCABULARY)


def test_a_files_command_is_shown_among_its_programs():
    assert list(_parse("run: ./migrate --all").programs.values()) == ["./migrate --all"]


@pytest.mark.parametrize(
    ("fault", "remedy"),
    [
        ("run: ", "needs a shell command"),
        ("run: x, for: 2s", "leave out `for`"),
        ("run: x, while: copying", "leave it out"),
        ("blue-green: cluster", "`application`"),
    ],
)
def test_a_wrong_change_is_refused_with_a_remedy(fault, remedy):
    with pytest.raises(BadUsage, match=remedy):
        _parse(fault)


def test_the_time_to_recover_runs_from_a_commands_end():
    assert last_fault_s([RUN]) == 20


def test_the_stall_is_the_longest_gap_of_one_check_that_overlaps_the_command():
    def successes(workload, *times_s):
        return [
            Operation(
                workload=workload, client=0, asked_s=x, ended_s=x, outcome=Outcome.OK, steps=()
            )
            for x in times_s
        ]

    reads = successes("reads", *range(40))
    assert longest_stall_s([*reads, *successes("writes", 9, 11, 18, 21, 39)], RUN) == 7


def _wait(transaction):
    return LockWait(
        8, "alter table t\n  add x int", "session 7 of app", transaction, "table t", True
    )


def test_a_lock_is_reported_with_its_holder_and_only_while_one_transaction_has_it():
    locks = LockWaits()
    for at_s, transactions in enumerate(("a", "aa", "a", "b", "", "c", "c")):
        locks.record(at_s, map(_wait, transactions))
    assert locks.present_s == 1
    first, second = locks.longest()
    assert first == (
        "`alter table t add x int` waited 2.0 s for a lock of session 7 of app, which was idle in "
        "a transaction after `table t`"
    )
    assert "waited 1.0 s" in second
