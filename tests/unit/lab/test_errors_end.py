"""Goal: `errors-end` passes only if every client has recovered, and names the cause if not.

Method: hand-made histories of four clients. The fault begins at 2 s, and 10 s are allowed.
"""

from dataclasses import replace

import pytest

from boreal.engines.session_state import Holding
from boreal.recovery.evidence import Observation, Sample, Symptoms
from lab.checkers import errors_end
from lab.checkers.causes import (
    SESSION_STATE_IS_LOST,
    SESSIONS_HANG,
    WRAPPER_MISSES_THE_WRITER,
    WRITES_ARE_MISCOUNTED,
    WRITES_REACH_A_READER,
)
from lab.results.result import Fault, Span, VerdictStatus
from tests.support.lab.histories import OK, UNKNOWN, operation

_FAULTS = (Fault(title="kill writer", began_s=2, ended_s=3, hit=("db-1",)),)


def _history(until_s=17, fails=lambda client, at_s: 2 <= at_s < 6):
    times_s = (tenths / 10 for tenths in range(until_s * 10))
    return [
        operation(client=n % 4, asked_s=at_s, outcome=UNKNOWN if fails(n % 4, at_s) else OK)
        for n, at_s in enumerate(times_s)
    ]


def _seen(
    settled_s=6,
    *,
    connections=8,
    stale=0,
    silent=0,
    held=0,
    at_writer=1,
    commits=lambda at_s: 10 * at_s,
    refusals=lambda _: 0,
    aws=lambda _: 0,
    rows=lambda _: 0,
    reads=lambda _: 0,
    holdings=lambda _: (),
    survivors=(),
    unreachable=("db-1",),
    **others,
):
    """Each counter is a function of the time."""
    symptoms = Symptoms(
        connections=connections,
        stale_sessions=stale,
        silent_sessions=silent,
        held_silent_sessions=held,
        writer_sessions=at_writer,
        opened={"db-1": connections},
    )
    samples = [
        Sample(
            at_s=at_s,
            commits=commits(at_s),
            refusals=refusals(at_s),
            aws_statements=aws(at_s),
            symptoms=replace(symptoms, reader_connections=reads(at_s)),
            rows=rows(at_s),
            unreachable=frozenset(unreachable if at_s == 3 else ()),
            holdings=frozenset(holdings(at_s)),
            sessions=frozenset((*survivors, *(each.session for each in holdings(at_s)))),
        )
        for at_s in range(18)
    ]
    return Observation(settled_s=settled_s, samples=samples, **others)


def _until(last_s):
    """A counter that stops growing then."""
    return lambda at_s: 10 * min(at_s, last_s)


def _judge(history, seen=None):
    return errors_end.judge(history, _FAULTS, 10, seen)


def _can_end_early(history, pending_s, seen):
    return errors_end.can_end_early(history, pending_s, _FAULTS, 10, seen)


def _one_client_keeps_failing(client, at_s):
    return at_s >= 2 and (at_s < 6 or client == 3)


@pytest.mark.parametrize(
    "seen",
    [
        None,
        _seen(),
        _seen(silent=4),
        _seen(refusals=_until(9)),
        _seen(connections=0, at_writer=0, aws=_until(99)),
        _seen(commits=lambda at_s: at_s, counts_writes=True),
        _seen(commits=_until(0), lost_readers=frozenset({"db-1"}), reads=_until(3)),
        _seen(lost_readers=frozenset({"db-1"}), unreachable=()),
    ],
)
def test_errors_that_end_in_time_pass(seen):
    verdict, recovery = _judge(_history(), seen)
    assert (verdict.holds, verdict.evidence) == (VerdictStatus.PASSED, ())
    assert recovery.after_s == pytest.approx(4)


@pytest.mark.parametrize(
    ("seen", "cause"),
    [
        (None, None),
        (_seen(), None),
        (_seen(stale=1), WRITES_REACH_A_READER),
        (_seen(silent=1), SESSIONS_HANG),
        (_seen(stale=1, uses_python_wrapper=True), WRAPPER_MISSES_THE_WRITER),
        (_seen(silent=1, held=1, uses_python_wrapper=True), SESSIONS_HANG),
        (
            _seen(late_output="cannot execute INSERT in a read-only transaction"),
            WRITES_REACH_A_READER,
        ),
        (_seen(silent=1, late_output="running with the --read-only option"), WRITES_REACH_A_READER),
    ],
)
def test_one_of_four_clients_that_keeps_failing_fails(seen, cause):
    verdict, recovery = _judge(_history(fails=_one_client_keeps_failing), seen)
    assert (verdict.holds, recovery.after_s, recovery.cause) == (VerdictStatus.FAILED, None, cause)


@pytest.mark.parametrize(
    ("asked_s", "ended_s", "after_s"), [(2, 13, None), (2, 9, 7), (11.9, 12.1, 4), (13, 15, 4)]
)
def test_a_slow_success_counts_only_if_the_fault_delayed_it(asked_s, ended_s, after_s):
    verdict, recovery = _judge([*_history(), operation(asked_s=asked_s, ended_s=ended_s)])
    assert verdict.holds is (VerdictStatus.PASSED if after_s else VerdictStatus.FAILED)
    assert recovery.after_s == pytest.approx(after_s)


def test_an_application_that_has_become_slow_but_answers_has_recovered():
    slow = [operation(asked_s=at_s, ended_s=at_s + 3) for at_s in range(6, 17)]
    verdict, _ = _judge([*_history(until_s=6), *slow])
    assert verdict.holds is VerdictStatus.PASSED


@pytest.mark.parametrize(
    ("history", "seen", "why"),
    [
        (_history(until_s=11), None, "no operation ran"),
        (_history(), _seen(connections=0), "never connected"),
        (_history(), _seen(connections=0, aws=lambda at_s: at_s % 2 * 9), "never connected"),
        (_history(), replace(_seen(), samples=()), "did not report"),
        (_history(), _seen(commits=_until(5)), "committed nothing"),
        (_history(), _seen(at_writer=0), "committed nothing"),
        (_history(), _seen(sample_error="db-2: restart it"), "could not be counted"),
        (_history(), _seen(lost_readers=frozenset({"db-2"})), "nothing was tested"),
        (
            _history(),
            _seen(lost_readers=frozenset({"db-1"}), reads=_until(2)),
            "not connected again",
        ),
        (_history(), _seen(commits=lambda at_s: at_s, rows=_until(99)), "may be batches"),
        (_history(fails=_one_client_keeps_failing), _seen(settled_s=14), "allow more time"),
        (_history(fails=_one_client_keeps_failing), _seen(settled_s=None), "allow more time"),
    ],
)
def test_a_run_that_shows_nothing_is_void(history, seen, why):
    verdict, _ = _judge(history, seen)
    assert verdict.holds is VerdictStatus.VOID
    assert why in verdict.summary


def test_an_application_that_exits_fails():
    assert _judge(_history(), _seen(exit="exit code 0"))[0].holds is VerdictStatus.FAILED


@pytest.mark.parametrize(
    ("seen", "cause"),
    [
        (_seen(refusals=_until(99)), WRITES_REACH_A_READER),
        (_seen(refusals=_until(99), commits=_until(0), stale=1), WRITES_REACH_A_READER),
        (_seen(commits=_until(0), silent=1, held=1), SESSIONS_HANG),
    ],
)
def test_checks_that_succeed_while_the_writes_do_not_fail(seen, cause):
    verdict, recovery = _judge(_history(fails=lambda *_: False), seen)
    assert (verdict.holds, recovery.cause) == (VerdictStatus.FAILED, cause)


@pytest.mark.parametrize(
    ("seen", "warning", "cause"),
    [
        (_seen(stale=2), "refuse a reader when it connects", WRITES_REACH_A_READER),
        (_seen(silent=2, held=1), "allowed time: 1", SESSIONS_HANG),
        (_seen(silent=2, held=1), "so also add a check that uses it", SESSIONS_HANG),
        (_seen(commits=lambda at_s: at_s), "committed only 11 transactions", WRITES_ARE_MISCOUNTED),
    ],
)
def test_what_may_fail_later_gives_a_warning_and_a_cause(seen, warning, cause):
    verdict, recovery = _judge(_history(), seen)
    assert (verdict.holds, recovery.cause) == (VerdictStatus.PASSED, cause)
    (line,) = verdict.evidence
    assert line.startswith("warning: ")
    assert warning in line


def _with_outage(per_check, made_up):
    """The commits of checks that all succeed. Of those from 2 s to 6 s, a share commits at 7 s."""

    def commits(at_s):
        waiting = 10 * min(max(at_s - 2, 0), 4)
        return per_check * (10 * at_s - round(waiting * (1 - made_up * (at_s >= 7))))

    return commits


@pytest.mark.parametrize("per_check", [1, 3])
@pytest.mark.parametrize(("made_up", "passes"), [(1, True), (0.5, False), (0, False)])
def test_checks_that_succeed_in_the_outage_need_commits_later(per_check, made_up, passes):
    history, commits = _history(fails=lambda *_: False), _with_outage(per_check, made_up)
    verdict, _ = _judge(history, _seen(commits=commits))
    assert verdict.holds is (VerdictStatus.PASSED if passes else VerdictStatus.VOID)
    assert ("--stored-ids" in verdict.summary) is not passes
    assert _can_end_early(history, [], _seen(commits=commits)) is passes
    assert _judge(history, _seen(commits=commits, counts_writes=True))[0].holds == "passed"


def test_a_check_that_reads_may_succeed_in_the_outage():
    reading = [replace(each, workload="read") for each in _history(fails=lambda *_: False)]
    verdict, _ = _judge([*_history(), *reading], _seen(commits=_with_outage(1, 0)))
    assert (verdict.holds, verdict.evidence) == (VerdictStatus.PASSED, ())


def _held(*lives):
    """Each life is a session, a channel, and the first and last second of the `LISTEN`."""
    return lambda at_s: [Holding(x, "LISTEN", name) for x, name, a, b in lives if a <= at_s <= b]


@pytest.mark.parametrize(
    ("lives", "survivors", "is_lost"),
    [
        ([], (), True),
        ([("b", "jobs", 11, 99)], (), False),
        ([("b", "jobs", 8, 8)], (), False),
        ([("b", "renamed", 8, 99)], (), False),
        ([("b", "other", 0, 2), ("c", "other", 8, 99)], (), True),
        ([("b", "jobs", 0, 2), ("c", "jobs", 8, 99)], (), True),
        ([("b", "request", 1, 2), ("c", "jobs", 8, 99)], (), False),
        ([], ("a",), False),
    ],
    ids=["lost", "late", "hidden", "renamed", "other", "one-of-two", "short", "released"],
)
def test_a_channel_or_lock_must_come_back(lives, survivors, is_lost):
    seen = _seen(holdings=_held(("a", "jobs", 0, 2), *lives), survivors=survivors)
    verdict, recovery = _judge(_history(), seen)
    assert [line.rpartition(": ")[2] for line in verdict.evidence] == ["LISTEN jobs"] * is_lost
    assert recovery.cause == (SESSION_STATE_IS_LOST if is_lost else None)
    assert _can_end_early(_history(), [], seen) is not is_lost


@pytest.mark.parametrize("flaw", [{"unreachable": frozenset({"db-1"})}, {"took_s": 5.0}])
@pytest.mark.parametrize("index", [0, 1, 2])
def test_a_sample_that_missed_the_writer_hides_no_lost_lock(flaw, index):
    seen = _seen(holdings=_held(("a", "jobs", 0, 2)))
    samples = list(seen.samples)
    samples[index] = replace(samples[index], sessions=frozenset(), holdings=frozenset(), **flaw)
    _, recovery = _judge(_history(), replace(seen, samples=samples))
    assert recovery.cause == SESSION_STATE_IS_LOST


def test_a_sample_that_missed_the_writer_loses_no_lock():
    seen = _seen(holdings=_held(("a", "jobs", 0, 16)))
    missed = replace(seen.samples[-1], unreachable=frozenset({"db-1"}))
    assert _judge(_history(), replace(seen, samples=[*seen.samples[:-1], missed]))[1].cause is None


def test_a_run_ends_early_only_after_a_clear_recovery():
    history, is_clear = _history(until_s=10), _can_end_early
    assert is_clear(history, [9.9], _seen())
    assert _judge(history, _seen())[0].holds is VerdictStatus.PASSED
    assert not is_clear(history, [2.0], _seen())
    assert not is_clear(history, [], _seen(stale=1))
    assert not is_clear(history, [], _seen(settled_s=8))
    assert not is_clear(history, [], _seen(settled_s=None))
    assert not is_clear(history, [], replace(_seen(), samples=()))
    assert not is_clear(history, [], _seen(silent=1, held=1))
    assert not is_clear(history, [], _seen(commits=_until(5)))
    assert not is_clear(history, [], _seen(refusals=_until(9)))
    assert not is_clear(history[::4], [], _seen())
    assert not is_clear(_history(10, _one_client_keeps_failing), [], _seen())


def _roles(*changes):
    ends_s = [*(at_s for at_s, _ in changes[1:]), 99]
    return [
        Span(title=role, began_s=at_s, ended_s=end_s)
        for (at_s, role), end_s in zip(changes, ends_s, strict=True)
    ]


@pytest.mark.parametrize(
    ("first", "second", "settled_s"),
    [
        ([(2, "away"), (12, "reader")], [(3, "writer")], 17),
        ([(2, "away"), (50, "reader")], [(3, "writer")], 50),
        ([(2, "away"), (7, "writer")], [], 7),
        ([], [(2, "away"), (6, "reader")], 6),
        ([(2, "away")], [(3, "writer")], None),
    ],
)
def test_the_endpoint_is_stale_until_the_former_writer_has_been_a_reader(first, second, settled_s):
    roles = {"db-1": _roles((0, "writer"), *first), "db-2": _roles((0, "reader"), *second)}
    assert errors_end.settled_s(roles, _FAULTS, stale_dns_s=5) == settled_s


@pytest.mark.parametrize(
    ("first", "second", "hit", "lost"),
    [
        ([], [(2, "away"), (6, "reader")], "db-2", {"db-2"}),
        ([(2, "reader")], [(3, "writer")], "db-2", set()),
        ([(2, "away"), (7, "writer")], [], "db-2", set()),
        ([], [], "db-1", set()),
        ([], [], "sn-1", set()),
    ],
)
def test_only_a_fault_of_readers_needs_no_commit_afterwards(first, second, hit, lost):
    roles = {"db-1": _roles((0, "writer"), *first), "db-2": _roles((0, "reader"), *second)}
    assert errors_end.lost_readers(roles, [replace(_FAULTS[0], hit=(hit,))]) == lost
