"""`writes-are-stored`: looks up the ids of a command's operations in the database."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from boreal.errors import ProcessFailed
from boreal.operations.stored_writes import WriteCount, await_stored, compare
from boreal.urls import with_database
from lab.checkers.causes import WRITES_ARE_MISCOUNTED
from lab.checkers.expectation import acknowledged
from lab.results.history import Operation
from lab.results.result import Recovery, Verdict, VerdictStatus
from lab.sessions import Session, retrying
from lab.workloads.command import ID_VARIABLE, Command

NAME = "writes-are-stored"
_QUERY_TIMEOUT_S = 60.0


def read(command: Command, timeout_s: float = _QUERY_TIMEOUT_S) -> list[object]:
    """Run a command's `stored-ids` query on the writer, and return its first column.

    Raises ProcessFailed.
    """
    dsn = command.dsn()
    if command.database:
        dsn = with_database(dsn, command.database)

    def run(session: Session) -> list[object]:
        session.run("start transaction read only")
        return [row[0] for row in session.run(command.stored_ids) if row]

    return retrying(dsn, run, timeout_s)


def verdict(commands: Sequence[Command], operations: Sequence[Operation]) -> Verdict:
    """Judge `writes-are-stored` for these commands, after waiting for the application's late
    writes.
    """
    counts: dict[Command, WriteCount] = {}

    def count_now() -> WriteCount:
        for command in commands:
            its = [each for each in operations if each.workload == command.name]
            counts[command] = compare(_ids(its), _ids(acknowledged(its)), read(command))
        return total(counts)

    try:
        await_stored(count_now, max(command.stored_timeout_s for command in commands))
    except ProcessFailed as error:
        summary = f"the stored ids could not be read: {error.message}"
        return Verdict(expectation=NAME, holds=VerdictStatus.VOID, summary=summary)
    return judge(counts)


def total(counts: dict[Command, WriteCount]) -> WriteCount:
    """Sum the acknowledged, stored, missing and doubled writes of the commands that write. Pure."""
    counted = [counts[command] for command in counts if command not in _not_writing(counts)]
    return WriteCount(
        acknowledged=sum(each.acknowledged for each in counted),
        stored=sum(each.stored for each in counted),
        missing=tuple(id_ for each in counted for id_ in each.missing),
        doubled=tuple(id_ for each in counted for id_ in each.doubled),
    )


def judge(counts: dict[Command, WriteCount]) -> Verdict:
    """Return the verdict of `writes-are-stored` from each command's counts of writes.

    It fails for a missing or doubled write, and is void without writes.
    """
    found = total(counts)
    holds = VerdictStatus.PASSED if found.acknowledged else VerdictStatus.VOID
    notes = (f"not counted, since none of its ids is stored: {x.run}" for x in _not_writing(counts))
    return Verdict(
        expectation=NAME,
        holds=VerdictStatus.FAILED if found.examples else holds,
        summary=str(found),
        evidence=(*found.examples, *notes),
    )


def with_cause(recovery: Recovery | None, counted: Verdict | None) -> Recovery | None:
    """Name missing or doubled writes as a recovery's cause, unless it has another. Pure."""
    if recovery and not recovery.cause and counted and counted.holds is VerdictStatus.FAILED:
        return replace(recovery, cause=WRITES_ARE_MISCOUNTED)
    return recovery


def _ids(operations: Sequence[Operation]) -> list[str]:
    return [check_id for operation in operations for _, check_id in operation.steps]


def _not_writing(counts: dict[Command, WriteCount]) -> list[Command]:
    """Return the commands that seem only to read, provided that another one has stored ids.

    They have no stored id, and do not name the id variable. A script can use it without naming it.
    """
    if not any(count.stored for count in counts.values()):
        return []
    return [x for x, count in counts.items() if not count.stored and ID_VARIABLE not in x.run]
