"""Copies a table's rows from the source, and compares them by checksum.

mysqldump is not used for rows. It rounds FLOAT to six digits, and it gets a position only by a
global lock that managed servers refuse.
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from itertools import batched, chain, cycle, repeat
from typing import Any

from boreal.engines.mysql import table_checksum
from boreal.engines.mysql.tokens import TableName, quote_name
from boreal.errors import Failed
from boreal.mysql_inspection import inventory, result_packets
from boreal.mysql_inspection.inventory import Name
from boreal.mysql_inspection.session import Row, Session, SqlFailed
from boreal.operations.printable import printable
from data_import.mysql import json_documents, literals

EXPRESSION_SETTINGS = (
    "div_precision_increment",
    "default_week_format",
    "lc_time_names",
    "block_encryption_mode",
)
"""The settings, besides the time zone, on which the value of a generated column may depend."""
_BATCH_BYTES = 2**20
"""The size of the rows of one transaction."""
_STATEMENT_BYTES = 48 * 2**10
"""The usual size of an INSERT. A much longer one's parse tree exceeds the CPU's cache."""
_LARGE_ROW_BYTES = 16 * _BATCH_BYTES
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

type _Batch = tuple[bytes, list[bytes]]
"""The time zone in which to insert some rows, and those rows, all as SQL."""


class Loader:
    """Copies rows from the source. It reads the next batch while each of `targets` inserts one.

    It changes their settings, so they must be sessions of its own.
    """

    def __init__(self, source: Session, *targets: Session) -> None:
        self._source, self._targets = source, targets
        values = {name: source.value(f"SELECT @@global.{name}") for name in EXPRESSION_SETTINGS}
        for target in targets:
            for setting, value in values.items():
                target.rows(f"SET {setting} = %s", (value,))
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
        definition = inventory.definition(self._source, name)
        zone = literals.zone_expression(definition, timestamps)
        kinds = {column: kind for column, kind, is_generated in found if not is_generated}
        # Without a key, rows are stored in the order of arrival. A full-text index refuses an
        # FTS_DOC_ID below an earlier one.
        is_ordered = "\n  PRIMARY KEY " not in definition or "FULLTEXT KEY" in definition
        rows = _insert(
            self._targets[:1] if is_ordered else self._targets,
            f"INSERT INTO {name.sql} ({','.join(map(quote_name, kinds))}) VALUES ".encode(),  # noqa: S608
            self._read(name, kinds, zone),
            advance,
        )
        if any(row[1] == _TOO_LARGE for row in self._source.rows("SHOW WARNINGS")):
            raise _too_large(name)
        return rows

    def _read(self, name: Name, kinds: Mapping[str, str], zone: str) -> Iterator[_Batch]:
        """Yield a table's rows. `kinds` has its stored columns' types, and `zone` is from
        `zone_expression`.
        """
        values = [literals.value_expression(x, kind) for x, kind in kinds.items() if kind != "json"]
        documents = [column for column, kind in kinds.items() if kind == "json"]
        joined = ", ',', ".join(values) or "_binary''"
        # The source writes each row's SQL, unless this process has to add to it or sort it.
        is_plain = not documents and not zone.startswith("CASE")
        results = (
            [f"CONCAT('(', {joined}, ')')"]
            if is_plain
            else [f"CONCAT({joined})", f"QUOTE({zone})", *map(json_documents.expression, documents)]
        )
        query = f"SELECT {', '.join(results)} FROM {name.sql}"  # noqa: S608
        streamed = self._source.stream(query, _BATCH_BYTES)
        if not is_plain:
            rows = map(result_packets.values, chain.from_iterable(streamed))
            yield from _assembled(rows, name, documents)
            return
        for batch in map(result_packets.only_values, streamed):
            if not all(batch):
                raise _too_large(name)
            yield zone.encode(), batch


def _insert(
    sessions: Sequence[Session],
    insert: bytes,
    batches: Iterable[_Batch],
    advance: Callable[[int], None],
) -> int:
    """Commit each batch, in the sessions in turn, and return the number of rows.

    `insert` is the statement up to its rows.
    """

    def run(session: Session, zone: bytes, batch: list[bytes], size_bytes: int) -> int:
        session.run(b"SET time_zone = IFNULL(%b, @@global.time_zone)" % zone)
        session.run(b"BEGIN")
        parts = batched(batch, max(1, len(batch) * _STATEMENT_BYTES // size_bytes), strict=False)
        try:
            inserted = sum(session.run(insert + b",".join(part))[0] for part in parts)
        except SqlFailed:
            session.disconnect()  # an earlier batch may be waiting behind its locks
            raise
        session.run(b"COMMIT")
        return inserted

    rows = 0
    running: deque[Future[int]] = deque()
    with ThreadPoolExecutor(len(sessions)) as threads:
        try:
            for (zone, batch), session in zip(batches, cycle(sessions)):
                size_bytes = sum(map(len, batch))
                # Large rows are inserted one at a time, which bounds the memory.
                while len(running) >= (1 if size_bytes > _LARGE_ROW_BYTES else len(sessions)):
                    rows += running.popleft().result()
                running.append(threads.submit(run, session, zone, batch, size_bytes))
                advance(size_bytes)
            return rows + sum(each.result() for each in running)
        except BaseException:
            for session in sessions:
                session.disconnect()
            raise


def _too_large(name: Name) -> Failed:
    return Failed(printable(f"a row of {name} exceeds the source's max_allowed_packet; raise that"))


def _assembled(
    rows: Iterable[Sequence[Any]], name: Name, json_columns: Sequence[str]
) -> Iterator[_Batch]:
    """Join each row's other values and its JSON documents, and batch the rows by time zone."""
    batches: dict[bytes, list[bytes]] = defaultdict(list)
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


def checksum_query(source: Session, name: Name) -> str:
    """The query by which `check_copy` compares a table."""
    columns = source.rows(table_checksum.COLUMNS, (name.schema, name.name))
    return table_checksum.checksum_query(TableName(name.schema, name.name), columns)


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
        raise Failed(printable(f"{cause}. {json_documents.REMEDY.format(quote_name(document))}"))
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
