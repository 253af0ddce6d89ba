"""`boreal warehouse sql`: reads a statement, chooses its database, and prints the result."""

from __future__ import annotations

import os
import signal
import sys
from functools import partial
from typing import BinaryIO, Final

import click

from boreal.client.warehouse import DEFAULT_WORKGROUP, Finished, StatementFailed, Workgroup
from boreal.errors import BadUsage, BorealError
from boreal.operations.interrupt import interrupt_on_termination, on_interrupt
from boreal.operations.printable import printable
from boreal.system import user_text
from boreal_cli.zero_etl.results import Layout, as_table
from boreal_cli.zero_etl.session import Session

_MAX_BYTES: Final = 1 << 20
"""The most that is read of a statement. It is above the API's limit, and keeps a dump that is given
by mistake out of memory.
"""
_CANCEL_S: Final = 10.0
_INTERRUPTS: Final = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
_REPLICATED: Final = (
    "SELECT target_database FROM svv_integration WHERE target_database <> '' AND "
    "coalesce(iceberg_url, '') = '' ORDER BY 1"
)


def read(statement: str | None, file: BinaryIO | None) -> str:
    """Read the statement from the argument, the file or standard input. Raises BadUsage."""
    if statement is not None and file:
        raise BadUsage("give a statement or --file, not both")
    if statement is not None:
        raw = os.fsencode(statement)
    elif file or not sys.stdin.isatty():
        raw = (file or sys.stdin.buffer).read(_MAX_BYTES + 1)
    else:
        raise BadUsage('give a statement, as in: boreal warehouse sql "select 1"')
    if len(raw) > _MAX_BYTES:
        raise BadUsage("the statement is longer than 1 MiB")
    text = user_text.decode(raw, "the statement")
    if not text.strip():
        raise BadUsage("the statement is empty")
    return text


def run(
    session: Session, sql: str, layout: Layout, *, workgroup_name: str | None, database: str | None
) -> None:
    """Run a statement in the warehouse, and print its result on standard output.

    Raises BorealError, such as StatementFailed.
    """
    interrupt_on_termination()
    workgroup = _workgroup(session, workgroup_name)
    replicated = [] if database else _replicated(session, workgroup)
    chosen = database or (replicated[0] if len(replicated) == 1 else workgroup.database)
    try:
        finished = _execute(session, sql, chosen, workgroup)
    except StatementFailed as error:
        if others := [name for name in replicated if name != chosen]:
            hint = f"It ran in database {chosen}; --database chooses one of {', '.join(others)}"
            raise StatementFailed(f"{error.message}\n{hint}") from error
        raise
    _print(session, finished, layout)


def _workgroup(session: Session, name: str | None) -> Workgroup:
    existing = {each.name: each for each in session.warehouse.workgroups()}
    if found := existing.get(name or DEFAULT_WORKGROUP):
        return found
    if name == DEFAULT_WORKGROUP or not (name or existing):
        return session.warehouse.ensure_workgroup()
    if not name and len(existing) == 1:
        return next(iter(existing.values()))
    problem = f"there is no workgroup {name[:80]!r}" if name else "choose a --workgroup"
    raise BadUsage(f"{problem}; there are: {', '.join(existing) or 'none'}")


def _replicated(session: Session, workgroup: Workgroup) -> list[str]:
    result = session.warehouse.execute(
        _REPLICATED, database=workgroup.database, workgroup=workgroup.name
    )
    return [str(name) for (name,) in result.rows]


def _execute(session: Session, sql: str, database: str, workgroup: Workgroup) -> Finished:
    # A statement can be cancelled only once its id is known, so signals wait until then.
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, _INTERRUPTS)
    try:
        statement_id = session.warehouse.start(sql, database=database, workgroup=workgroup.name)
        with on_interrupt(partial(_cancel, session, statement_id)):
            signal.pthread_sigmask(signal.SIG_SETMASK, mask)
            return session.warehouse.wait(statement_id)
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)


def _cancel(session: Session, statement_id: str) -> str:
    """Cancel a statement after an interrupt, and return a message about what became of it."""
    try:
        session.warehouse.cancel(statement_id)
        session.warehouse.wait(statement_id, timeout_s=_CANCEL_S)
    except StatementFailed:
        return "interrupted. The statement was cancelled"
    except BorealError as error:
        return f"interrupted. The statement may still run: {printable(error.message)}"
    return "interrupted, but the statement had finished"


def _print(session: Session, finished: Finished, layout: Layout) -> None:
    # Not click.echo, which would remove escape sequences from the values in a file.
    output, is_terminal = sys.stdout.buffer, sys.stdout.isatty()
    for text in layout(*session.warehouse.stream(finished)):
        output.write(f"{printable(text) if is_terminal else text}\n".encode())
    output.flush()
    if layout is as_table:
        click.secho(_summary(finished), dim=True, err=True)


def _summary(finished: Finished) -> str:
    count, time = finished.row_count, f"{finished.duration_s * 1000:,.0f} ms"
    if count is None or not (count or finished.has_result):
        return f"done in {time}"
    rows = "1 row" if count == 1 else f"{count:,} rows"
    return f"{rows}{'' if finished.has_result else ' changed'} in {time}"
