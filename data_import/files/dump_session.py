"""Runs the steps of a `DumpPlan` that psql would run in one session."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from dataclasses import replace

from psycopg.pq import TransactionStatus

from boreal.errors import EngineError
from boreal.operations.reporter import Reporter
from data_import.files.compression import CHUNK_BYTES
from data_import.files.dump_plan import Step
from data_import.files.syntax import shown
from data_import.postgres.contents import refresh_views
from data_import.postgres.schema import Restore
from data_import.postgres.search_path import is_path_empty, searching
from data_import.postgres.server import Session, explained, run, run_secret

_SETTINGS = (
    "set createrole_self_grant = 'set, inherit'; set maintenance_work_mem = '256MB';"
    "set row_security = off"  # an error instead of fewer rows than a superuser would see
)
"""The settings of a restoring session.

All others keep their defaults, which a script may rely on.
"""
_REFRESH = b"REFRESH MATERIALIZED VIEW "
_CHANGES_NAMES = re.compile(rb"(?is)SET\s+search_path\b|DROP\s|ALTER\s.*\sRENAME\s")
_UNDEFINED = ("42P01", "42704", "42883", "3F000")
"""SQLSTATEs of a missing table, object, function and schema."""
_HINTS = {
    "22021": "Name the file's encoding in its first line, as in SET client_encoding = 'WIN1252';",
    "3F000": "pg_dump empties the search_path, so statements that were added must name the schema",
    "42501": "An import runs as the master user, which is not a superuser",
}


class DumpSession:
    """Runs a dump's statements in one session of the new cluster.

    Within pg_dump's output, owners and privileges are postponed to its end. All else runs in order.
    """

    def __init__(self, target: Session, reporter: Reporter, path: str | bytes) -> None:
        """Restore through `target`. `path` is the database's search path, for users' functions."""
        self._path = path
        self._target, self._reporter = target, reporter
        self._restore = Restore(target, reporter, path)
        self._views: list[bytes] = []
        self._without_triggers = False

    def run(self, steps: Iterable[Step]) -> None:
        """Run the steps, and then ANALYZE.

        Raises EngineError, with the line, at the first that fails.
        """
        run(self._target, _SETTINGS)
        for step, place in _with_inserts_joined(steps):
            if not step.is_dumped or _CHANGES_NAMES.match(step.text):
                self._run_postponed()
            try:
                self._run(step)
            except EngineError as error:
                self._handle(error, step, place)
        had_no_path = is_path_empty(self._target)
        self._run_postponed()
        run(self._target, "reset role" + "; set search_path = ''" * had_no_path)
        with searching(self._target, self._path):
            run(self._target, "analyze")

    def _run(self, step: Step) -> None:
        if step.without_triggers != self._without_triggers:
            self._without_triggers = step.without_triggers
            role = "replica" if step.without_triggers else "origin"
            run(self._target, f"set session_replication_role = {role}")
        if step.data is not None:
            with (
                explained(f"cannot restore `{shown(step.text)}`"),
                searching(self._target, self._path),
                self._target.cursor().copy(step.text) as sink,
            ):
                for chunk in step.data:
                    sink.write(chunk)
        elif step.secret:
            with explained(f"cannot restore {step.secret}"):
                run_secret(self._target, self._decoded(step.text))
        elif step.is_dumped and step.text.startswith(_REFRESH):
            self._views.append(step.text[len(_REFRESH) : -1])
        else:
            self._restore.run(iter([step.text]))
            if not step.is_dumped:
                self._run_postponed()

    def _run_postponed(self) -> None:
        self._restore.finish()
        if self._is_aborted():  # its COMMIT would roll back without an error
            raise EngineError("a GRANT or REVOKE has failed within a transaction. Remove it")
        if views := [self._decoded(view) for view in self._views]:
            self._views.clear()
            encoding = self._target.info.parameter_status("client_encoding")
            run(self._target, "set search_path = ''")  # older dumps set one for each object
            with searching(self._target, self._path):
                run(self._target, "reset client_encoding")
                refresh_views(self._target, views, self._reporter)
            run(self._target, "reset search_path")  # for statements that follow the dump
            self._target.execute("select set_config('client_encoding', %s, false)", (encoding,))

    def _handle(self, error: EngineError, step: Step, place: str) -> None:
        """Skip a failed statement if no data can be lost by that; otherwise raise its error with a
        hint.
        """
        drops_nothing = step.text[:4].upper() == b"DROP" and error.sqlstate in _UNDEFINED
        if self._is_aborted() or not (drops_nothing or step.is_optional):
            parts = (f"{place}: {error.message}", _HINTS.get(error.sqlstate))
            raise EngineError("\n".join(filter(None, parts)), sqlstate=error.sqlstate) from None
        self._reporter.notice(f"skipped {place}: {error.message}")

    def _is_aborted(self) -> bool:
        return self._target.info.transaction_status == TransactionStatus.INERROR

    def _decoded(self, text: bytes) -> str:
        encoding = self._target.info.encoding.replace(
            "ascii", "utf-8"
        )  # SQL_ASCII converts nothing
        try:
            return text.decode(encoding)
        except UnicodeDecodeError:
            raise EngineError(f"a statement is not valid {encoding}", sqlstate="22021") from None


def _with_inserts_joined(steps: Iterable[Step]) -> Iterator[tuple[Step, str]]:
    """Join consecutive INSERTs into batches, and yield each step with its lines for messages.

    A commit for each row would wait for storage each time.
    """
    batch: list[Step] = []
    size_bytes = 0
    for step in steps:
        is_insert = step.text[:6].upper() == b"INSERT"
        if batch and not (is_insert and size_bytes < CHUNK_BYTES and _are_alike(batch[0], step)):
            yield _joined(batch)
            batch, size_bytes = [], 0
        if is_insert:
            batch.append(step)
            size_bytes += len(step.text)
        else:
            yield _joined([step])
    if batch:
        yield _joined(batch)


def _are_alike(one: Step, other: Step) -> bool:
    return (one.is_dumped, one.without_triggers) == (other.is_dumped, other.without_triggers)


def _joined(steps: list[Step]) -> tuple[Step, str]:
    first, last = steps[0].line, steps[-1].line
    place = f"line {first}" if first == last else f"one of the INSERTs at lines {first} to {last}"
    return replace(steps[0], text=b"\n".join(step.text for step in steps)), place
