"""The SQL that reads a server's counts of its clients' commits, refused writes and reads.

PostgreSQL's extension keeps them (`cutover.c`, `refusals.c`), and so does MySQL's plugin
(`write_counters.c`). They are the evidence for the verdicts of the lab and of `boreal.testing`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final

from boreal.engines import MYSQL, POSTGRES

_NAMES: Final = ("Boreal_client_commits", "Boreal_client_refusals")
_QUERIES: Final = {
    POSTGRES: f"""values ('{_NAMES[0]}', current_setting('boreal.client_commits')),
        ('{_NAMES[1]}', current_setting('boreal.client_refusals'))""",
    MYSQL: f"show global status where variable_name in {_NAMES}",
}
_READS: Final = {
    POSTGRES: "select 'reads', current_setting('boreal.client_reads')",
    MYSQL: "show global status like 'Boreal_client_reads'",
}
_ROWS: Final = {
    POSTGRES: "select 'rows', sum(tup_inserted + tup_updated) from pg_stat_database",
    MYSQL: """show global status
        where variable_name in ('Innodb_rows_inserted', 'Innodb_rows_updated')""",
}


def read_write_counters(
    engine: str, rows_of: Callable[[str], Iterable[Sequence[Any]]]
) -> tuple[int, int]:
    """Read one server's counts of commits that wrote, and of statements that it refused as
    read-only.

    `rows_of` runs a query on that server.
    """
    values = {row[0]: row[1] for row in rows_of(_QUERIES[engine])}
    commits, refusals = (int(values[name]) for name in _NAMES)
    return commits, refusals


def read_table_reads(engine: str, rows_of: Callable[[str], Iterable[Sequence[Any]]]) -> int:
    """Read how often clients have read users' tables on one server while it was a reader."""
    ((_, count),) = rows_of(_READS[engine])
    return int(count)


def read_written_rows(engine: str, rows_of: Callable[[str], Iterable[Sequence[Any]]]) -> int:
    """Read one server's count of inserted and updated rows, whoever wrote them.

    A busy session of PostgreSQL reports its rows once a second.
    """
    return sum(int(row[1]) for row in rows_of(_ROWS[engine]))
