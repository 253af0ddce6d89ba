"""What a server holds: its databases and tables, and the end of its binlog."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from boreal.engines.mysql.counters import TABLES, VALUES, opening_queries
from boreal.engines.mysql.tokens import TableName, quote_name
from boreal.errors import Failed
from boreal.mysql_inspection.session import Row, Session, SqlFailed
from boreal.mysql_inspection.syntax import SYSTEM_SCHEMAS

USERS_SCHEMAS = f"NOT IN {SYSTEM_SCHEMAS!r}"
"""An SQL condition, to follow a schema's name, that excludes MySQL's system schemas."""
_XA_DENIED = 1401
_DEFINERS = " UNION ALL ".join(
    f"""SELECT concat({prefix}_schema, '.', {prefix}_name), definer FROM information_schema.{kind}s
    WHERE {prefix}_schema {USERS_SCHEMAS}"""  # noqa: S608
    for kind, prefix in (
        ("view", "table"),
        ("routine", "routine"),
        ("trigger", "trigger"),
        ("event", "event"),
    )
)
_DETACHED_TRANSACTIONS = """SELECT 1 FROM information_schema.innodb_trx
    WHERE trx_mysql_thread_id = 0 AND trx_rows_modified > 0"""


@dataclass(frozen=True, slots=True, order=True)
class Name:
    """The name of a table or another object, with its schema."""

    schema: str
    name: str

    def __str__(self) -> str:
        return f"{self.schema}.{self.name}"

    @property
    def sql(self) -> str:
        """The qualified name, quoted for SQL."""
        return f"{quote_name(self.schema)}.{quote_name(self.name)}"


@dataclass(frozen=True, slots=True, kw_only=True)
class Table:
    """A base table's storage engine, options and size."""

    engine: str
    options: str
    size_bytes: int
    """The server's estimate of the size of the rows."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Position:
    """A point in a server's binlog."""

    file: str
    offset: int
    gtids: str

    def __str__(self) -> str:
        return f"{self.file}:{self.offset}"

    def precedes(self, other: str) -> bool:
        """Whether this position lies before `other`, a FILE:OFFSET of the same server."""
        file, _, offset = other.rpartition(":")
        return (len(self.file), self.file, self.offset) < (len(file), file, int(offset))


def version(session: Session) -> tuple[int, ...]:
    """The server's version, such as (8, 0, 36)."""
    numbers = session.value("SELECT version()").partition("-")[0].split(".")
    return tuple(int(each) for each in numbers if each.isdecimal())


def variables(session: Session) -> dict[str, str]:
    """The server's global variables, by name."""
    return {row[0]: row[1] for row in session.rows("SHOW GLOBAL VARIABLES")}


def databases(session: Session) -> list[str]:
    """The names of all databases but MySQL's system schemas."""
    return [name for name in session.column("SHOW DATABASES") if name not in SYSTEM_SCHEMAS]


def tables(session: Session) -> dict[Name, Table]:
    """The base tables outside MySQL's system schemas, by name."""
    rows = session.rows(
        f"""SELECT table_schema, table_name, engine, create_options, data_length
        FROM information_schema.tables
        WHERE table_type = 'BASE TABLE' AND table_schema {USERS_SCHEMAS} ORDER BY 1, 2"""  # noqa: S608
    )
    return {
        Name(schema, name): Table(engine=engine, options=options or "", size_bytes=size or 0)
        for schema, name, engine, options, size in rows
    }


def show_create(session: Session, what: str) -> Row:
    """Run SHOW CREATE and return its row, as bytes, since a conversion would lose characters."""
    session.rows("SET character_set_results = binary")
    row = session.rows(f"SHOW CREATE {what}")[0]
    session.rows("SET character_set_results = utf8mb4")
    return row


def definition(session: Session, name: Name) -> str:
    """The table's CREATE TABLE, for inspection. For an exact copy, use `DefinitionReader`."""
    return str(show_create(session, f"TABLE {name.sql}")[1], errors="replace")


def column_default(session: Session, table: Name, column: str, suffix: str = "") -> Any:
    """Read a column's constant default. `suffix` is SQL that is appended to `DEFAULT(column)`."""
    quoted = quote_name(column)
    # DEFAULT() needs a row. The derived table has one, and its column keeps the default.
    row = f"SELECT t.{quoted} FROM (SELECT 1) one LEFT JOIN {table.sql} t ON FALSE LIMIT 1"  # noqa: S608
    return session.value(f"SELECT DEFAULT({quoted}) {suffix} FROM ({row}) d")  # noqa: S608


def table_names(session: Session) -> set[Name]:
    """The names of the users' base tables. It opens no table, and so is quicker than `tables`."""
    question = f"""SELECT table_schema, table_name FROM information_schema.tables
        WHERE table_type = 'BASE TABLE' AND table_schema {USERS_SCHEMAS}"""  # noqa: S608
    return {Name(*row) for row in session.rows(question)}


def counters(session: Session) -> dict[Name, int]:
    """The next AUTO_INCREMENT value of each of the users' tables; 1 if it has none."""
    for query in opening_queries([TableName(*row) for row in session.rows(TABLES)]):
        session.rows(query)
    return {Name(schema, name): int(value) for schema, name, value in session.rows(VALUES)}


def definers(session: Session) -> list[Row]:
    """The name of each view, routine, trigger and event, and its definer as USER@HOST."""
    return session.rows(_DEFINERS)


def has_prepared_transactions(session: Session) -> bool:
    """Whether an XA transaction is prepared. Its changes are in the binlog, but in no snapshot."""
    try:
        return bool(session.rows("XA RECOVER"))
    except SqlFailed as error:
        if error.number != _XA_DENIED and not error.is_denial:
            raise
    # Without XA_RECOVER_ADMIN. Since MySQL 8.0.29, XA PREPARE detaches it from its session.
    return bool(session.rows(_DETACHED_TRANSACTIONS))


def binlog_status(session: Session) -> Row:
    """The binlog's file, its size, the databases that are logged and ignored, and the GTIDs."""
    log = "BINARY LOG" if version(session) >= (8, 2) else "MASTER"
    if rows := session.rows(f"SHOW {log} STATUS"):
        return rows[0]
    raise Failed("the source's binlog has been turned off; begin the import again")


def position(session: Session) -> Position:
    """The present end of the server's binlog."""
    file, offset, _, _, gtids = binlog_status(session)
    return Position(file=file, offset=offset, gtids=gtids.replace("\n", ""))
