"""Brings materialized views up to date at the cut-over. Logical replication does not carry them.

No statement copies rows into one, so a view that differs from the source's is refreshed. The
catalogs lack the dependencies that go through a function's body. All those views are therefore
emptied first: one that reads another then fails until the other is refreshed, which gives the
order.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass

from psycopg import errors

from boreal.engines.postgres.database_settings import DATABASE_SETTING
from boreal.engines.postgres.relations import RELATIONS, STORED_COLUMNS
from boreal.engines.quoting import literal
from boreal.errors import EngineError, Failed
from boreal.operations.reporter import Reporter
from data_import.postgres.checks import relations
from data_import.postgres.contents import phase
from data_import.postgres.copies import Copies
from data_import.postgres.search_path import DEFAULT_PATH, searching
from data_import.postgres.server import Session, column, explained, run, value
from data_import.postgres.tables import Published, Table
from data_import.source import note

# ruff: noqa: S608 - the queries are composed of constants

VIEW_VERSIONS = "select oid, xmin::text from pg_class where relkind = 'm' order by oid"
"""A query whose result changes with each REFRESH, even a concurrent one, which no lock prevents."""
_VIEWS = f"""select name, {STORED_COLUMNS}, relispopulated,
  has_table_privilege(oid, 'select') and has_schema_privilege(relnamespace, 'usage')
from ({RELATIONS}) r where relkind = 'm' order by 1"""
_FORCED_ROW_SECURITY = relations("relkind in ('r', 'p') and relforcerowsecurity")
_CLIENT_SETTINGS = """select name, reset_val from pg_settings
where name in ('TimeZone', 'DateStyle', 'IntervalStyle', 'extra_float_digits', 'bytea_output')"""
"""A query for the defaults of the settings that may affect a view's values.

An import's sessions override them.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class _View:
    """A materialized view on one server."""

    table: Table
    is_populated: bool
    is_readable: bool


class MaterializedViews:
    """Brings one database's materialized views up to date in the new cluster.

    The caller keeps the source's tables locked, and equal to the new cluster's.
    """

    def __init__(self, source: Session, target: Session, reporter: Reporter) -> None:
        self._source, self._target, self._reporter = source, target, reporter
        self._copies = Copies(source, target)

    def equalize(self) -> None:
        """Refresh the views that differ from the source's.

        Raises Failed, with no change, if one fails.
        """
        theirs, ours = _read_views(self._source), _read_views(self._target)
        if not theirs:
            return
        if missing := [name for name in theirs if name not in ours]:
            text = "the new cluster lacks these materialized views"
            raise Failed(f"{note(text, missing)}. Create them, or use --abort and import again")
        with phase(self._reporter, f"compared {len(theirs):,} materialized views"):
            differing = [name for name in theirs if not self._is_equal(theirs[name], ours[name])]
        if not differing:
            return
        unpopulated = [name for name in theirs if not theirs[name].is_populated]
        refreshed = [name for name in differing if theirs[name].is_populated]
        with phase(self._reporter, f"{len(differing):,} materialized views are brought up to date"):
            self._refresh(differing, unpopulated)
        ours = _read_views(self._target)
        hidden = [x for x in refreshed if not (theirs[x].is_readable and ours[x].is_readable)]
        unequal = [x for x in refreshed if not (x in hidden or self._is_equal(theirs[x], ours[x]))]
        outcomes = {
            "refreshed, and equal to the source's": sorted({*refreshed} - {*hidden, *unequal}),
            "emptied, as on the source": [name for name in differing if name in unpopulated],
            "refreshed, and not compared for lack of the SELECT privilege": hidden,
            "refreshed and current, but the source's is stale or not reproducible": unequal,
        }
        for outcome, names in outcomes.items():
            for name in names:  # a list would be shortened
                self._reporter.notice(str(note(f"materialized view {outcome}", [name])))

    def _is_equal(self, theirs: _View, ours: _View) -> bool:
        if not (theirs.is_populated and ours.is_populated):
            return theirs.is_populated == ours.is_populated
        return theirs.is_readable and ours.is_readable and self._copies.is_equal(theirs.table)

    def _refresh(self, differing: Sequence[str], unpopulated: Sequence[str]) -> None:
        with self._target.transaction(), self._as_on_source():
            self._empty(differing)
            failures = self._populate([name for name in differing if name not in unpopulated])
            if failures and unpopulated:  # the source may have emptied a view that these read
                again = self._populate([*unpopulated, *failures])
                failures = {name: again[name] for name in failures if name in again}
                self._empty(unpopulated)
            if failures:
                raise Failed(
                    f"{'; '.join(failures.values())}. On the source, correct the cause or run "
                    "REFRESH MATERIALIZED VIEW ... WITH NO DATA, and repeat --finish"
                )

    def _empty(self, names: Sequence[str]) -> None:
        for name in names:
            run(self._target, f"refresh materialized view {name} with no data")

    def _populate(self, names: Sequence[str]) -> dict[str, str]:
        """Refresh as many of the views as possible, and return the error of each of the others."""
        waiting = list(names)
        failures: dict[str, str] = {}
        while waiting:
            unready = []
            for name in waiting:
                try:
                    with explained(f"cannot refresh {name}"), self._target.transaction():
                        run(self._target, f"refresh materialized view {name}")
                    failures.pop(name, None)
                except EngineError as error:
                    if error.sqlstate == errors.QueryCanceled.sqlstate:
                        raise
                    failures[name] = error.message
                    if error.sqlstate == errors.ObjectNotInPrerequisiteState.sqlstate:
                        unready.append(name)
            waiting = unready if len(unready) < len(waiting) else []
        return failures

    @contextmanager
    def _as_on_source(self) -> Iterator[None]:
        """Within a transaction, give the views' owners the source's settings and row security."""
        run(self._target, "set local row_security = on")
        for name, setting in run(self._source, _CLIENT_SETTINGS).fetchall():
            with suppress(errors.InvalidParameterValue), self._target.transaction():
                run(self._target, f"set local {name} = {literal(setting)}")
        suspended = column(self._source, _FORCED_ROW_SECURITY)
        for table in suspended:
            run(self._target, f"alter table only {table} force row level security")
        with searching(self._target, value(self._source, DATABASE_SETTING) or DEFAULT_PATH):
            yield
        for table in suspended:
            run(self._target, f"alter table only {table} no force row level security")


def _read_views(session: Session) -> dict[str, _View]:
    return {
        name: _View(
            table=Table(
                name=name,
                columns=tuple(columns),
                generated=(),
                condition=None,
                published=Published.NOTHING,
                is_referenced=False,
                size_bytes=0,
            ),
            is_populated=is_populated,
            is_readable=is_readable,
        )
        for name, columns, is_populated, is_readable in run(session, _VIEWS)
    }
