"""Runs the statements of one request in one transaction, which a TRUNCATE commits early."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import closing, suppress
from functools import partial
from typing import Final

import duckdb
from duckdb import DuckDBPyConnection, StatementType

from boreal.errors import NotNow, UnknownOutcome
from boreal.rpc.generated import warehouse_query_pb2 as pb
from warehouse.query import (
    administration,
    char_columns,
    commands,
    formulas,
    implicit_casts,
    missing_tables,
    result_types,
    system_views,
)
from warehouse.query.administration import Integrations
from warehouse.query.databases import Database
from warehouse.query.errors import StatementError
from warehouse.query.inference import Field
from warehouse.query.limits import MIB
from warehouse.query.namespaces import Namespace, Namespaces, begin
from warehouse.query.resolution import Scope
from warehouse.query.table_fields import TableFields
from warehouse.query.translation import Outcome, Translated, translate
from warehouse.query.watchdog import Watchdog

_PAGE_BYTES: Final = MIB
_PAGE_ROWS: Final = 5000
_ROW_BYTES: Final = 4 * MIB
_FETCH_ROWS: Final = 256
_STATEMENT_TYPES: Final = {
    Outcome.ROWS: (StatementType.SELECT,),
    Outcome.PLAN: (StatementType.SELECT,),
    Outcome.COUNT: (
        *(StatementType.INSERT, StatementType.UPDATE),
        *(StatementType.DELETE, StatementType.MERGE_INTO),
    ),
    Outcome.NOTHING: (
        *(StatementType.CREATE, StatementType.DROP),
        *(StatementType.ALTER, StatementType.DELETE),
    ),
}
_ADVICE: Final = re.compile(
    r"\s*(\n\nLINE \d|Did you mean|Candidate functions|Possible solutions|Use TRY\().*", re.DOTALL
)
"""The hints that are removed from DuckDB's error messages.

They are about the generated SQL, hidden tables, or settings that users cannot change.
"""
_UNREAD_TIME: Final = re.compile(r"\[(.*)\]( cannot be read as \w+; [^'\"]*)", re.DOTALL)
"""The pattern that finds the message of `datetime_input` in a conversion error of DuckDB."""
_FAILING: Final = re.compile(r"Could not convert string ['\"]<<(.*?)>>['\"] to INT32")
"""The pattern that finds the message of `errors.failing` in a conversion error of DuckDB."""


class Cancelled(Exception):
    """The client cancelled the statements, and nothing after the last TRUNCATE was committed."""


class Execution:
    """The execution of one request's SQL statements.

    `run` blocks in a thread of its own. Another thread calls `cancel` and `supervise`.
    """

    def __init__(
        self,
        request: pb.ExecuteRequest,
        namespaces: Namespaces,
        integrations: Integrations,
        watchdog: Watchdog,
        emit: Callable[[pb.ExecuteEvent], object],
    ) -> None:
        self.namespace_id = request.target.namespace
        self._request = request
        self._namespaces = namespaces
        self._integrations = integrations
        self._watchdog = watchdog
        self._emit = emit
        self._result_bytes = 0
        self._cursor: DuckDBPyConnection | None = None
        """The connection that runs the statements, set only while they may be interrupted."""
        self._violation: Callable[[], str | None] = lambda: None
        self._stop: Exception | None = None
        """The exception with which the execution must end, once it is cancelled or over a limit."""

    def cancel(self) -> None:
        """Request that `run` raises Cancelled, unless it is committing.

        `supervise` does the interrupt.
        """
        self._stop = self._stop or Cancelled()

    def supervise(self) -> None:
        """Interrupt the statement if it is cancelled or over a limit.

        Call this every TICK_S, because DuckDB forgets an interrupt that comes between two of its
        calls.
        """
        if cursor := self._cursor:
            if not self._stop and (reason := self._violation()):
                self._stop = StatementError(f"the statement was ended because {reason}")
            if self._stop:
                with suppress(duckdb.ConnectionException):  # it has just ended
                    cursor.interrupt()

    def run(self) -> None:
        """Run the statements, emit their events and commit. Raises Cancelled or BorealError."""
        self._check_stop()
        self._emit(pb.ExecuteEvent(started=0))
        namespace, current = connect(self._namespaces, self._request.target)
        try:
            if len(self._request.sqls) == 1 and (command := commands.parse(self._request.sqls[0])):
                administration.run(command, namespace, self._integrations)
                self._emit(pb.ExecuteEvent(finished=-1))
            else:
                self._run_transaction(namespace, Scope(namespace.databases, current))
        except (duckdb.Error, MemoryError, OSError) as error:
            _repair(namespace)
            raise self._stop or StatementError(_message(error, namespace)) from None

    def _check_stop(self) -> None:
        if self._stop:
            raise self._stop

    def _run_transaction(self, namespace: Namespace, scope: Scope) -> None:
        statements = [self._translate(index, scope) for index in range(len(self._request.sqls))]
        used = {name for each in statements for name in each.parameters.values()}
        unused = self._request.parameters.keys() - used
        if unused and not self._request.allow_unused_parameters:
            raise StatementError(f"no statement uses the parameter :{min(unused)}")
        written = {database for each in statements for database in each.uses.written}
        if len(written) > 1:
            raise StatementError("a transaction can write to one database only")
        with (
            self._watchdog.watching() as self._violation,
            closing(namespace.statement_cursor()) as cursor,  # closing it rolls back
        ):
            writable = next(iter(written), None)
            begin(cursor, writable)
            self._cursor = cursor
            try:
                for index, statement in enumerate(statements):
                    if index:
                        self._emit(pb.ExecuteEvent(started=index))
                    rows = self._run_statement(cursor, statement, namespace, scope)
                    if statement.commits and statement is not statements[-1]:
                        self._commit_and_begin(cursor, namespace, writable)
                    self._emit(pb.ExecuteEvent(finished=rows))
            finally:
                self._cursor = None
            self._check_stop()
            if written:
                _commit(cursor, namespace)

    def _commit_and_begin(
        self, cursor: DuckDBPyConnection, namespace: Namespace, writable: Database | None
    ) -> None:
        self._cursor = None
        self._check_stop()
        _commit(cursor, namespace)
        begin(cursor, writable)
        self._cursor = cursor

    def _translate(self, index: int, scope: Scope) -> Translated:
        self._check_stop()
        sql = self._request.sqls[index]
        try:
            if len(self._request.sqls) > 1 and commands.parse(sql):
                raise StatementError("a statement about a database cannot be part of a transaction")
            statement = translate(sql, scope, self._request.parameters)
            needs_room = statement.uses.written and not statement.is_removal
            if needs_room and (full := self._watchdog.check_room()):
                raise StatementError(f"the statement was refused because {full}")
        except StatementError:
            self._emit(pb.ExecuteEvent(started=index))  # so that the client knows which failed
            raise
        return statement

    def _run_statement(
        self, cursor: DuckDBPyConnection, statement: Translated, namespace: Namespace, scope: Scope
    ) -> int:
        self._check_stop()
        stream_of = partial(self._integrations.stream, namespace.id)
        if why := missing_tables.explain_shadowed(statement.uses, stream_of):
            raise StatementError(why)
        sources = system_views.Sources(
            cursor=cursor,
            databases=scope.databases,
            current=scope.current,
            statuses=lambda tables: self._integrations.statuses(namespace.id, with_tables=tables),
        )
        for view in statement.uses.system_views:
            system_views.register(view, sources)
        values = {ours: self._request.parameters[x] for ours, x in statement.parameters.items()}
        try:
            sql, fields = statement.to_sql(TableFields(cursor, scope.databases), values)
            parsed = cursor.extract_statements(sql)
            if len(parsed) != 1 or parsed[0].type not in _STATEMENT_TYPES[statement.outcome]:
                raise StatementError("this statement is not supported")
            if statement.reads_rows:
                implicit_casts.check(cursor, sql, values)
            if statement.outcome is Outcome.ROWS:
                return self._query(cursor, sql, values, fields)
            if statement.outcome is Outcome.PLAN:
                plan = cursor.execute(f"EXPLAIN {sql}", values).fetchall()[0][1]
                lines = scope.databases.with_user_names(plan).splitlines()
                column = result_types.describe("QUERY PLAN", "VARCHAR")
                return self._send([column], (json.dumps([line]) for line in lines))
            with char_columns.recording(cursor, statement.tree, fields):
                answer = cursor.execute(sql, values).fetchall()
        except duckdb.CatalogException as error:
            if why := missing_tables.explain(str(error), statement.uses, scope, stream_of):
                raise StatementError(scope.databases.with_user_names(why)) from None
            raise
        return int(answer[0][0]) if statement.outcome is Outcome.COUNT else -1

    def _query(
        self, cursor: DuckDBPyConnection, sql: str, values: dict[str, str], fields: Sequence[Field]
    ) -> int:
        """Run a query, send its rows, and return their number.

        DuckDB formats the values, because Python's types cannot hold all of its dates and
        intervals.
        """
        described = cursor.execute(f"DESCRIBE {sql}", values).fetchall()
        names = [f"c{index}" for index in range(len(described))]
        kinds = result_types.inferred([row[0] for row in described], fields)
        stored = [(name, row[1]) for name, row in zip(names, described, strict=True)]
        count, computed = formulas.of_result(stored, kinds, fields)
        texts, columns = [], []
        for at, kind in enumerate(kinds[:count]):
            texts.append(computed.get(at) or result_types.as_text(*stored[at], kind.length))
            shown = result_types.of_quotient(kind) if at in computed else stored[at][1]
            columns.append(result_types.describe(described[at][0], shown))
        cursor.execute(
            f"SELECT to_json([{', '.join(texts)}]) FROM ({sql}) result({', '.join(names)})",  # noqa: S608
            values,
        )

        def rows() -> Iterator[str]:
            while fetched := cursor.fetchmany(_FETCH_ROWS):
                self._check_stop()
                yield from (_evaluated(row, computed) if computed else row for (row,) in fetched)

        return self._send(columns, rows())

    def _send(self, columns: Sequence[pb.ResultColumn], rows: Iterable[str]) -> int:
        self._emit(pb.ExecuteEvent(columns=pb.ResultColumns(columns=columns)))
        limit_mib = self._namespaces.limits.result_mib
        total = 0
        for page in _pages(rows):
            total += page.count
            self._result_bytes += len(page.json)
            if self._result_bytes > limit_mib * MIB:
                raise StatementError(
                    f"the result is larger than {limit_mib} MiB (--result-mib); add a LIMIT"
                )
            self._emit(pb.ExecuteEvent(rows=page))
        return total


def connect(namespaces: Namespaces, target: pb.QueryTarget) -> tuple[Namespace, Database]:
    """Return a request's namespace and its current database. Raises StatementError."""
    namespace = namespaces.get(target.namespace)
    if target.first_database:
        namespace.create(target.first_database, exist_ok=True)
    return namespace, namespace.databases.get(target.database)


def _repair(namespace: Namespace) -> None:
    with suppress(NotNow, duckdb.Error):  # the statement's error is the one to report
        namespace.repair()


def _commit(cursor: DuckDBPyConnection, namespace: Namespace) -> None:
    try:
        cursor.execute("COMMIT")
    except duckdb.Error as error:
        if "invalidated" not in str(error):
            raise
        _repair(namespace)  # a checkpoint has failed, perhaps after the commit was durable
        raise UnknownOutcome(_message(error, namespace)) from None


def _evaluated(row: str, places: Iterable[int]) -> str:
    values = json.loads(row)
    for place in places:
        values[place] = values[place] and formulas.evaluate(values[place])
    return json.dumps(values, ensure_ascii=False, separators=(",", ":"))


def _pages(rows: Iterable[str]) -> Iterator[pb.ResultRows]:
    page: list[bytes] = []
    size_bytes = 0
    for row in rows:
        page.append(row.encode())
        if len(page[-1]) > _ROW_BYTES:
            raise StatementError(f"a row of the result is larger than {_ROW_BYTES // MIB} MiB")
        size_bytes += len(page[-1])
        if size_bytes >= _PAGE_BYTES or len(page) >= _PAGE_ROWS:
            yield pb.ResultRows(count=len(page), json=b"[%b]" % b",".join(page))
            page, size_bytes = [], 0
    if page:
        yield pb.ResultRows(count=len(page), json=b"[%b]" % b",".join(page))


def _message(error: Exception, namespace: Namespace) -> str:
    text = _ADVICE.sub("", str(error)) or "Out of Memory Error"
    if isinstance(error, duckdb.ConversionException) and (time := _UNREAD_TIME.search(text[:500])):
        return f'"{time[1]}"{time[2]}'
    if isinstance(error, duckdb.ConversionException) and (failed := _FAILING.search(text[:500])):
        return failed[1]
    if isinstance(error, duckdb.OutOfMemoryException | MemoryError):
        return f"{text.splitlines()[0]} (see --memory-mib and --temporary-mib)"
    return namespace.databases.with_user_names(text)
