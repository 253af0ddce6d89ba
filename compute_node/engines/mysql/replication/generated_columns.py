"""Finds the row changes for which a reader may compute other generated values than the writer."""

from __future__ import annotations

import re
from typing import Final

from boreal.engines.mysql.tokens import TableName
from compute_node.engines.mysql.replication.import_channel import SOURCE_TABLE
from compute_node.engines.mysql.server.session import Session

_OWN_VALUE: Final = re.compile(r"SAVEPOINT `boreal_setting` /\* (\w+) (\w+) (\w+) \*/")
"""`plugin/replay.c` logs it before a session with its own value of a setting changes a table."""
_USES: Final = {
    "div_precision_increment": " / ",
    "block_encryption_mode": "aes_(en|de)crypt[(]",
    "default_week_format": "extract[(]week ",
    "lc_time_names": "(day|month)name[(]",
    "sql_mode": ".",
}
"""Patterns for the expressions that depend on each setting, as the server prints them."""
_END_OF_IMPORT: Final = f"DROP TABLE IF EXISTS `mysql`.`{SOURCE_TABLE}`"
"""An import's applier logs the source's transactions again, not always with their time zone."""

_PARTS: Final = """(
    SELECT table_schema, table_name, generation_expression, data_type, extra LIKE 'STORED%%'
    FROM information_schema.columns WHERE {0}
    UNION ALL
    SELECT table_schema, table_name, expression, '', expression IS NOT NULL OR column_name IN (
        SELECT column_name FROM information_schema.columns WHERE {0} AND extra LIKE 'VIRTUAL%%')
    FROM information_schema.statistics WHERE {0}
    ) parts (table_schema, table_name, expression, data_type, is_stored)"""
"""Columns and index parts. A stored value may depend on any expression of its table."""
_USES_SETTING: Final = f"""SELECT 1
    FROM {_PARTS.format("table_schema = %s AND table_name = %s")}
    HAVING max(is_stored) AND max(expression RLIKE %s)"""  # noqa: S608
_USES_TIME: Final = f"""SELECT 1 FROM {_PARTS.format("table_schema != %s")}
    GROUP BY table_schema, table_name HAVING max(is_stored)
        AND max(data_type = 'timestamp' OR expression RLIKE 'unixtime|dayname|monthname')"""  # noqa: S608
_MAX_REMEMBERED: Final = 4096


class GeneratedColumns:
    """It must see every statement that the applier asks about, since DDL outdates its answers."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._harmless: set[str] = set()

    def is_harmless(self, sql: str) -> bool:
        """Whether it is a savepoint that `refusal` has passed since the last DDL."""
        return sql in self._harmless

    async def refusal(self, sql: str) -> str | None:
        """Why the reader must start over at this statement. It completes "a statement …"."""
        own_value = _OWN_VALUE.fullmatch(sql)
        if not own_value or len(self._harmless) >= _MAX_REMEMBERED:
            self._harmless.clear()
        execute = self._session.execute
        if own_value:
            setting, *names = own_value.groups()
            table = TableName(*(bytes.fromhex(name).decode() for name in names))
            if await execute(_USES_SETTING, (*table * 3, _USES[setting])):
                return f"on {table.quoted} generates values with its session's own {setting}"
            self._harmless.add(sql)
        elif sql.startswith(_END_OF_IMPORT) and await execute(_USES_TIME, ("mysql",) * 3):
            return "ends an import whose generated values may depend on the time zone"
        return None
