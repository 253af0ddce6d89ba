"""The rule by which imports and blue/green deployments decide which tables to compare again
between a source and its replica.

A row event has the stored values, so a replica's table stays equal to its source's unless the
replica computes something for itself: generated columns, and cascades. If the source is Boreal's,
the same foreign keys cascade to the same rows on readers and on green (`plugin/cascades.c`).
An import has further doubts, because its source is a stock server.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from enum import StrEnum
from typing import Final

GENERATING_TABLES: Final = """SELECT DISTINCT table_schema, table_name
    FROM information_schema.columns WHERE extra LIKE '%STORED GENERATED%'"""
"""The tables with a stored generated column, which a replica computes again."""
CASCADES: Final = """SELECT constraint_schema, table_name, referenced_table_schema,
        referenced_table_name, update_rule, delete_rule, column_name, referenced_column_name
    FROM information_schema.referential_constraints JOIN information_schema.key_column_usage
        USING (constraint_schema, constraint_name, table_name, referenced_table_name)
    WHERE update_rule IN ('CASCADE', 'SET NULL') OR delete_rule IN ('CASCADE', 'SET NULL')"""
"""The foreign keys that change rows, each as child, parent and rules. The binlog lacks those
changes, so a replica makes them by its own foreign keys."""
EVICTS_TABLES: Final = """SELECT COUNT(*) >= @@table_definition_cache
    FROM information_schema.innodb_tables"""
"""A query for whether InnoDB may evict a table from its dictionary cache, which loses the table's
`update_time`.
"""


class Inexact(StrEnum):
    """Why a replica may store the changes of some tables differently from its source."""

    GENERATED = "they have stored generated columns"
    FILTERED = "the replication's filter matches their names"
    OTHER_CASCADES = "their cascades are defined differently here"


def inexact_tables(
    tables: Collection[tuple[str, str]],
    generating: Iterable[Sequence[object]],
    source_cascades: Iterable[Sequence[object]],
    replica_cascades: Iterable[Sequence[object]],
) -> dict[tuple[str, str], Inexact]:
    """Return those of the `tables`, each a database and a name, that may not replicate exactly.

    `generating` has both servers' rows of GENERATING_TABLES; the others have those of CASCADES.
    """
    unshared = set(map(tuple, source_cascades)) ^ set(map(tuple, replica_cascades))
    rows: dict[Inexact, Iterable[Sequence[object]]] = {
        Inexact.GENERATED: generating,
        # The filter for `mysql.%` and `sys.%` also matches such a database of a user.
        Inexact.FILTERED: [x for x in tables if x[0].lower().startswith(("mysql.", "sys."))],
        Inexact.OTHER_CASCADES: unshared,
    }
    reasons = {tuple(row[:2]): reason for reason in rows for row in rows[reason]}
    return {table: reasons[table] for table in tables if table in reasons}
