"""Copies a table's rows from the source, and compares them by checksum.

mysqldump is not used for rows. It rounds FLOAT to six digits, and it gets a position only by a
global lock that managed servers refuse.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from itertools import repeat

from boreal.engines.mysql import table_checksum
from boreal.engines.mysql.tokens import TableName
from boreal.errors import Failed
from boreal.migration.mysql import inventory, json_documents, literals
from boreal.migration.mysql.dump import identifier
from boreal.migration.mysql.inventory import Name
from boreal.migration.mysql.session import Row, Session, SqlFailed
from boreal.operations.printable import printable

EXPRESSION_SETTINGS = (
    "div_precision_increment",
    "default_week_format",
    "lc_time_names",
    "block_encryption_mode",
)
"""The settings, besides the time zone, on which the value of a generated column may depend."""
_BATCH_BYTES = 2**20
_SUBQUERY_BYTES = _BATCH_BYTES // 20
"""The bytes that each subquery for a JSON value counts towards the size limit of an INSERT batch.
Its temporary tables last for the whole statement.
"""
_TOO_LARGE = 1301
_COLUMNS = """SELECT column_name, data_type, generation_expression != ''
    FROM information_schema.columns WHERE table_schema = %s AND table_name = %s
    ORDER BY data_type = 'json', ordinal_position"""
_LOADING = (
    "SET NAMES binary, sql_mode = 'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES', "
    "foreign_key_checks = OFF"
)


class Loader:
    """Copies rows from the source. It changes `target`'s settings, so it needs its own session."""

    def __init__(self, source: Session, target: Session) -> None:
        self._source, self._target = source, target
        for setting in EXPRESSION_SETTINGS:
            target.rows(f"SET {setting} = %s", (source.value(f"SELECT @@global.{setting}"),))
        target.rows(_LOADING)

    def copy(self, name: Name, advance: Callable[[int], None] = lambda _: None) -> int:
        """Fill an empty table that has no triggers, and return the number of rows.

        `advance` is called with the size in bytes of each batch.
        """
        try:
            return self._copy(name, advance)
        except SqlFailed as error:
            raise error.during(f"copying {name}") from None

    def _copy(self, name: Name, advance: Callable[[int], None]) -> int:
        found = self._source.rows(_COLUMNS, (name.schema, name.name))
        timestamps = [column for column, kind, _ in found if kind == "timestamp"]
        zones = literals.zone_expression(inventory.definition(self._source, name), timestamps)
        kinds = {column: kind for column, kind, is_generated in found if not is_generated}
        values = [literals.value_expression(x, kind) for x, kind in kinds.items() if kind != "json"]
        documents = [column for column, kind in kinds.items() if kind == "json"]
        # One result column for most values, since each one costs this process time.
        joined = ", ',', ".join(values) or "_binary''"
        results = ", ".join(
            (f"CONCAT({joined})", zones, *map(json_documents.expression, documents))
        )
        insert = f"INSERT INTO {name.sql} ({','.join(map(identifier, kinds))}) VALUES ".encode()  # noqa: S608
        rows = 0
        streamed = self._source.stream(f"SELECT {results} FROM {name.sql}")  # noqa: S608
        for zone, batch in _batches(streamed, name, documents):
            self._target.rows("SET time_zone = IFNULL(%s, @@global.time_zone)", (zone,))
            sql = insert + b",".join(batch)
            rows += self._target.run(sql)[0]
            advance(len(sql))
        if any(row[1] == _TOO_LARGE for row in self._source.rows("SHOW WARNINGS")):
            raise _too_large(name)
        return rows


def _too_large(name: Name) -> Failed:
    return Failed(printable(f"a row of {name} exceeds the source's max_allowed_packet; raise that"))


def _batches(
    rows: Iterable[Row], name: Name, json_columns: Sequence[str]
) -> Iterator[tuple[str | None, list[bytes]]]:
    """Yield batches of rows as SQL, each with the time zone in which to insert it."""
    batches: dict[str | None, list[bytes]] = defaultdict(list)
    size_bytes, table = 0, repeat(str(name))
    for plain, zone, *documents in rows:
        if plain is None or None in documents:
            raise _too_large(name)
        values = map(json_documents.literal, documents, table, json_columns, strict=False)
        row = b"(%b)" % b",".join(filter(None, (plain, *values)))
        if size_bytes + len(row) > _BATCH_BYTES:
            yield from batches.items()
            batches, size_bytes = defaultdict(list), 0
        batches[zone].append(row)
        size_bytes += len(row) + row.count(json_documents.SUBQUERY) * _SUBQUERY_BYTES
    yield from batches.items()


def check_copy(source: Session, target: Session, name: Name) -> None:
    """Compare a table that has just been copied. If it differs, Failed names the columns."""
    columns = source.rows(table_checksum.COLUMNS, (name.schema, name.name))
    if _agree(source, target, name, columns):
        return
    odd = [column[0] for column in columns if not _agree(source, target, name, [column])]
    copied = {row[:2] for row in source.rows(_COLUMNS, (name.schema, name.name)) if not row[2]}
    if document := next((column for column in odd if (column, "json") in copied), None):
        cause = (
            f"{name}.{document} has a JSON value that cannot be copied exactly, such as a "
            "TIME of 32 hours or more, or a TIMESTAMP in an hour that the server's time zone skips"
        )
        raise Failed(printable(f"{cause}. {json_documents.REMEDY.format(identifier(document))}"))
    raise Failed(
        printable(
            f"the copy of {name} differs from the source in {', '.join(odd) or 'its rows'}. If "
            "that is a generated column, its values depend on the settings of the sessions that "
            "wrote them: make it an ordinary column on the source. To accept the difference, "
            "import a dump"
        )
    )


def _agree(source: Session, target: Session, name: Name, columns: Sequence[Row]) -> bool:
    query = table_checksum.checksum_query(TableName(name.schema, name.name), columns)
    with ThreadPoolExecutor(1) as thread:
        theirs = thread.submit(source.scan, query)
        try:
            return target.scan(query) == theirs.result()
        except SqlFailed as error:
            raise error.during(f"comparing {name}") from None
        finally:
            if not theirs.done():
                source.disconnect()
