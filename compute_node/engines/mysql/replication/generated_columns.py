"""Finds the row changes for which a reader may compute other generated values than the writer."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final, NamedTuple

from boreal.engines.mysql.tokens import TableName
from compute_node.engines.mysql.replication.source_password import SOURCE_TABLE
from compute_node.engines.mysql.server.session import Session

_OWN_VALUE: Final = re.compile(r"SAVEPOINT `boreal_setting` /\* ([\w-]+) (\w*) (\w*) \*/")
"""The savepoint that announces a change to a table by a session with its own value of a setting.

`plugin/replay.c` logs it. The groups are the setting, and the schema and the table in hex.
"""
_ASSIGNED: Final = "set-"
"""The prefix on a setting's name, in the savepoint that the plugin logs for a table's change.

It says that a trigger or function may change the setting in the middle of a statement.
"""
_USES_DATES: Final = (
    r"(date|time|year|quarter|month|week|day|hour|minute|second|_tz|\bextract)\w*[(]"
    r"| (as|returning) (date|time|year)| interval |\b(date|timestamp)\\?'\d"
)
_USES: Final = {
    "div_precision_increment": " / ",
    "block_encryption_mode": "aes_(en|de)crypt[(]",
    "default_week_format": "extract[(]week ",
    "lc_time_names": "(day|month)name[(]",
    "sql_mode": ".",
    "date-modes": _USES_DATES,
    "set-time_zone": _USES_DATES,  # not only TIMESTAMP: a text can have an offset
    "set-lc_time_names": "(dayname|monthname|date_format|from_unixtime)[(]",
}
"""Patterns for the expressions that depend on each setting, as the server prints them.

`date-modes` stands for the SQL modes that decide which dates are valid.
"""
_DATE_TYPES: Final = frozenset({"date", "datetime", "time", "timestamp"})
_END_OF_IMPORT: Final = f"DROP TABLE IF EXISTS `mysql`.`{SOURCE_TABLE}`"
"""The statement that ends an import, at which tables that depend on the time zone are looked for.

An import's applier logs the source's transactions again, not always with their time zone.
"""

_PARTS: Final = """(
    SELECT table_schema, table_name, column_name, generation_expression, data_type,
        extra LIKE 'STORED%%'
    FROM information_schema.columns WHERE {0}
    UNION ALL
    SELECT table_schema, table_name, '', expression, '', expression IS NOT NULL OR column_name IN (
        SELECT column_name FROM information_schema.columns WHERE {0} AND extra LIKE 'VIRTUAL%%')
    FROM information_schema.statistics WHERE {0}
    ) parts (table_schema, table_name, name, expression, data_type, is_stored)"""
"""A subquery for columns and index parts.

A stored value may depend on any expression of its table.
"""
_TABLE_PARTS: Final = f"""
    SELECT name, CAST(IFNULL(expression, '') AS CHAR), CAST(data_type AS CHAR), is_stored
    FROM {_PARTS.format("table_schema = %s AND table_name = %s")}"""  # noqa: S608
_USES_TIME: Final = f"""SELECT 1 FROM {_PARTS.format("table_schema != %s")}
    GROUP BY table_schema, table_name HAVING max(is_stored)
        AND max(data_type = 'timestamp' OR expression RLIKE 'unixtime|dayname|monthname'
            OR data_type IN ('date', 'datetime', 'time') AND expression != '')"""  # noqa: S608
_MAX_REMEMBERED: Final = 4096


class _Part(NamedTuple):
    """A column, or a part of an index."""

    name: str
    expression: str
    data_type: str
    is_stored: bool


def _depends_on(setting: str, parts: Sequence[_Part]) -> bool:
    """Whether a table's values on a reader may depend on the writing session's setting."""
    variable = setting.removeprefix(_ASSIGNED)
    # An applier opens a table in the session's locale, and clients then find it in the cache.
    if variable != "lc_time_names" and not any(part.is_stored for part in parts):
        return False
    patterns = [_USES.get(setting) or _USES[variable]]
    if _USES_DATES in patterns:  # assignments and comparisons also convert to dates
        copies = {("time", f"`{part.name}`") for part in parts if part.data_type == "time"}
        dates = [part for part in parts if part.data_type in _DATE_TYPES]
        # A TIME that only copies or rounds another converts nothing.
        parts = [part for part in parts if (part.data_type, part.expression) not in copies]
        if any(part.expression for part in dates if part in parts):
            return True
        # In an expression, information_schema escapes quotes and encodes non-ASCII names twice.
        names = [re.sub(r"\W+", ".+", part.name, flags=re.ASCII) for part in dates]
        patterns += [f"`{name}`(?! is (not )?null)" for name in names]
    uses = re.compile("|".join(patterns), re.IGNORECASE)
    return any(uses.search(part.expression) for part in parts)


class GeneratedColumns:
    """Checks replicated statements for generated values that may differ from the source's.

    It must see every statement that the applier asks about, since DDL outdates its cached answers.
    """

    def __init__(self, session: Session, *, rows_are_compared: bool) -> None:
        """Create a checker of generated values that looks up table definitions through `session`.

        `rows_are_compared` says that a checksum covers stored columns, so only indexes are checked.
        """
        self._rows_are_compared = rows_are_compared
        self._session = session
        self._harmless: set[str] = set()

    def is_harmless(self, sql: str) -> bool:
        """Whether `sql` is a savepoint that `refusal` has accepted since the last DDL."""
        return sql in self._harmless

    async def refusal(self, sql: str) -> str | None:
        """Why generated values may differ after this statement; None if they cannot.

        The reason completes the sentence "a statement …".
        """
        own_value = _OWN_VALUE.fullmatch(sql)
        if not own_value or len(self._harmless) >= _MAX_REMEMBERED:
            self._harmless.clear()
        execute = self._session.execute
        if own_value:
            setting, *names = own_value.groups()
            if not all(names):
                return "changes too many tables to check, and a stored program may change a setting"
            table = TableName(*(bytes.fromhex(name).decode() for name in names))
            parts = [_Part(*row) for row in await execute(_TABLE_PARTS, table * 3)]
            is_indexed = any(part.is_stored and not part.name for part in parts)
            if (is_indexed or not self._rows_are_compared) and _depends_on(setting, parts):
                if setting.startswith(_ASSIGNED):
                    return (
                        f"on {table.quoted} generates values with {setting.removeprefix(_ASSIGNED)}"
                        ", and a trigger or function sets that or a savepoint"
                    )
                if setting in {"sql_mode", "date-modes"}:
                    return f"on {table.quoted} generates values in a stored program's own sql_mode"
                return f"on {table.quoted} generates values with its session's own {setting}"
            self._harmless.add(sql)
        elif sql.startswith(_END_OF_IMPORT) and await execute(_USES_TIME, ("mysql",) * 3):
            return "ends an import whose generated values may depend on the time zone"
        return None
