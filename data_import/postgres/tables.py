"""Tables and sequences: how each one's changes arrive, and copying their contents."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from enum import StrEnum

from psycopg import errors
from psycopg.pq import TransactionStatus

from boreal.engines.postgres import table_checksum
from boreal.engines.postgres.relations import (
    HAS_KEY,
    RELATIONS,
    SEQUENCE_NAMES,
    SET_SEQUENCES,
    STORED_COLUMNS,
    sequence_queries,
)
from boreal.engines.quoting import literal
from data_import.postgres.server import Session, column, explained, run, value

_CHUNK_BYTES = 128 * 1024
_TABLES = f"""
select name,
  {STORED_COLUMNS},
  array(select quote_ident(attname) from pg_attribute
        where attrelid = r.oid and not attisdropped and attgenerated <> '' order by attnum),
  condition,
  case
    when relpersistence <> 'p' or condition is not null then 'nothing'
    when {HAS_KEY} then 'all'
    when exists (select from pg_index where indrelid = r.oid and (indisunique or indisexclusion))
      then 'truncates'
    else 'inserts'
  end,
  exists (select from pg_constraint where confrelid = r.oid),
  pg_table_size(oid)
from ({RELATIONS}) r where relkind = 'r' order by 1
"""  # noqa: S608


class Published(StrEnum):
    """Which changes of a table are replicated.

    Publishing updates or deletes of a table without a replica identity makes them fail on the
    source. REPLICA IDENTITY FULL without a key is not used either: it scans the table for each
    change, and fails on types without equality.
    """

    ALL = "all"
    INSERTS = "inserts"
    """Inserts are replicated, for a table with no key.

    If the table is append-only, it need not be copied again at the cut-over.
    """
    TRUNCATES = "truncates"
    """Just TRUNCATE is replicated, for a table with no usable key but a unique index.

    An insert after a missed delete would violate that index.
    """
    NOTHING = "nothing"
    """Nothing is replicated, for an unlogged table or an extension's."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Table:
    """A table or a partition that has rows of its own. Names are quoted."""

    name: str
    columns: tuple[str, ...]
    """The quoted names of the columns, without the generated ones."""
    generated: tuple[str, ...]
    condition: str | None
    """The WHERE clause, maybe empty, for users' rows in an extension's table; None for other
    tables.
    """
    published: Published
    is_referenced: bool
    size_bytes: int

    @property
    def is_exact(self) -> bool:
        """Whether a subscription stores all of the table's changes exactly as the source did.

        Generated columns are computed again, with other settings, libraries and locales.
        """
        return self.published is Published.ALL and not self.generated

    @property
    def rows(self) -> str:
        """The FROM clause, with any WHERE, that selects the rows to be copied."""
        return f"from only {self.name} {self.condition or ''}"


def read_tables(source: Session) -> list[Table]:
    """Read the source's tables and partitions that have rows, in the order of their names."""
    rows = run(source, _TABLES)
    return [
        Table(
            name=name,
            columns=tuple(columns),
            generated=tuple(generated),
            condition=condition,
            published=Published(published),
            is_referenced=is_referenced,
            size_bytes=size_bytes or 0,
        )
        for name, columns, generated, condition, published, is_referenced, size_bytes in rows
    ]


def lock_tables(source: Session, tables: Sequence[Table], mode: str) -> None:
    """Lock the tables in `mode` until the transaction ends."""
    if tables:
        run(source, f"lock {', '.join(f'only {table.name}' for table in tables)} in {mode} mode")


def copy_rows(
    source: Session, target: Session, table: Table, advance: Callable[[int], None] = lambda _: None
) -> None:
    """Stream the table's rows to the target. `advance` gets the bytes sent so far."""
    columns = ", ".join(table.columns)
    # The source's own encoding keeps bytes that no conversion would accept.
    encoding = f"(encoding {literal(source.info.parameter_status('server_encoding') or 'UTF8')})"
    reading = f"copy (select {columns} {table.rows}) to stdout {encoding}"
    writing = f"copy {table.name} {f'({columns})' if columns else ''} from stdin {encoding}"
    chunk, sent_bytes = bytearray(), 0
    with (
        explained(f"cannot copy {table.name}"),
        _time_zone_of(source, target),
        source.cursor().copy(reading.encode()) as rows,
        target.cursor().copy(writing.encode()) as sink,
    ):
        for row in rows:
            chunk += row
            if len(chunk) >= _CHUNK_BYTES:
                sink.write(bytes(chunk))
                sent_bytes += len(chunk)
                chunk.clear()
                advance(sent_bytes)
        sink.write(bytes(chunk))


@contextmanager
def _time_zone_of(source: Session, target: Session) -> Iterator[None]:
    """Give `target` the source's time zone within the block, for checks such as `at::date = day`.

    It keeps its own if it does not know that zone.
    """
    theirs = value(source, "select reset_val from pg_settings where name = 'TimeZone'")
    with suppress(errors.InvalidParameterValue), target.transaction():
        run(target, f"set timezone = {literal(theirs)}")
    try:
        yield
    finally:
        # A failed transaction's rollback restores the setting.
        if target.info.transaction_status in {TransactionStatus.IDLE, TransactionStatus.INTRANS}:
            run(target, f"set timezone = {literal(table_checksum.SETTINGS['timezone'])}")


def read_sequences(source: Session) -> list[tuple[str, int, bool]]:
    """Read the quoted name, `last_value` and `is_called` of each sequence."""
    queries = sequence_queries(column(source, SEQUENCE_NAMES))
    return [row for query in queries for row in run(source, query)]


def set_sequences(target: Session, sequences: Sequence[tuple[str, int, bool]]) -> None:
    """Set the target's sequences to the states that `read_sequences` has returned."""
    if sequences:
        target.execute(SET_SEQUENCES, [list(each) for each in zip(*sequences, strict=True)])
