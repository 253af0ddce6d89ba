"""The template database for tests on MySQL, which cannot copy a database: each copy runs its
definitions again.
"""

# ruff: noqa: S608 - names are quoted or generated

from __future__ import annotations

import re
from collections.abc import Iterator
from functools import cached_property
from typing import Final
from urllib.parse import urlsplit

from pymysql.constants import ER

from boreal.engines.mysql.privileges import INTERNAL_ACCOUNTS
from boreal.engines.mysql.tokens import quote_name
from boreal.engines.mysql.tool_comment import TOOL_COMMENT
from boreal.engines.session_state import record_mysql_locks
from boreal.errors import BadUsage
from boreal.mysql_inspection.definition_reader import Definition, DefinitionReader
from boreal.mysql_inspection.inventory import Name, has_prepared_transactions
from boreal.mysql_inspection.session import Session, SqlFailed
from boreal.testing.template import DROP_WAIT_S, TEMPLATE

_OWN_NAME: Final = re.compile(rb"\b%b\b" % TEMPLATE.encode())
_IN_SERVER_ZONE: Final = b"SET time_zone = DEFAULT"
"""SQL that resets the session to the server's time zone. Stored columns are computed again in a
copy, and so need the zone in which the template's probably were.
"""
_STORED_COLUMNS: Final = """SELECT column_name FROM information_schema.columns
    WHERE table_schema = %s AND table_name = %s AND generation_expression = ''"""
_SESSIONS: Final = f"""{TOOL_COMMENT} SELECT id FROM information_schema.processlist
    WHERE id <> CONNECTION_ID() AND user NOT IN %s AND (db = %s OR id IN (
        SELECT processlist_id FROM performance_schema.metadata_locks
        JOIN performance_schema.threads ON thread_id = owner_thread_id WHERE object_schema = %s))"""
_OTHER_DEFINERS: Final = " UNION ALL ".join(
    f"SELECT 1 FROM information_schema.{table} WHERE {schema} = %s AND {condition}"
    for table, schema, condition in (
        ("views", "table_schema", "definer <> CURRENT_USER()"),
        ("routines", "routine_schema", "definer <> CURRENT_USER()"),
        ("triggers", "trigger_schema", "definer <> CURRENT_USER()"),
        ("events", "event_schema", "TRUE"),
    )
)
"""SQL that finds a database's events, and objects that keep an account from being dropped."""
_GRANTEES: Final = f"""SELECT user, host FROM mysql.db WHERE db = '{TEMPLATE}'
    UNION SELECT user, host FROM mysql.tables_priv WHERE db = '{TEMPLATE}'
    UNION SELECT user, host FROM mysql.procs_priv WHERE db = '{TEMPLATE}'
    UNION SELECT user, host FROM mysql.user WHERE INSTR(user_attributes, '"{TEMPLATE}"')"""
"""SQL that finds the accounts with privileges in the template, or with a partial revoke there."""
_GRANTED_ON: Final = re.compile(rf"( ON (?:PROCEDURE |FUNCTION )?)`{TEMPLATE}`\.")
_NO_SUCH_OBJECT: Final = (ER.BAD_FIELD_ERROR, ER.NO_SUCH_TABLE, ER.SP_DOES_NOT_EXIST)
_IS_READ_ONLY: Final = f"""SELECT INSTR(options, 'READ ONLY=1')
    FROM information_schema.schemata_extensions WHERE schema_name = '{TEMPLATE}'"""
_SCHEMA_READ_ONLY: Final = 3989


class MysqlTemplate:
    """A `Template` for MySQL: creates the tests' template database, copies it and drops the
    copies.
    """

    def __init__(self, dsn: str) -> None:
        self._url = urlsplit(dsn)
        self._session = self._connect()
        record_mysql_locks(self._session.rows)  # they show which tables a transaction has read

    def create(self) -> None:
        """Create the template database, empty."""
        self._session.rows(f"CREATE DATABASE {TEMPLATE}")

    def finish(self) -> None:
        """End the sessions on the prepared template, and make a trial copy, so that what cannot be
        copied fails the preparation.
        """
        self._end_sessions(TEMPLATE)
        trial = f"{TEMPLATE}_trial"
        try:
            self.copy(trial)
        except SqlFailed as error:
            raise _refusal(error.message) from error
        self.drop(trial)

    def warm(self) -> None:
        """Do nothing: on MySQL, the first copy fetches the template's pages."""

    def copy(self, name: str) -> None:
        """Create the database `name` with the template's tables, rows, counters, routines, views,
        triggers and grants.
        """
        definitions, inserts = self._contents
        for definition in definitions:
            renamed = _OWN_NAME.sub(name.encode(), definition.text)
            for statement in (
                *(_OWN_NAME.sub(name.encode(), each) for each in definition.before),
                definition.text if definition.kind == "TABLE" else renamed,
                *definition.after,
                *(inserts[definition.name] if definition.kind == "TABLE" else ()),
            ):
                self._session.run(statement)
        self._session.rows("SET NAMES utf8mb4")
        self._copy_grants(name)
        if self._is_read_only:
            self._session.rows(f"ALTER DATABASE {name} READ ONLY = 1")
        self._session.rows("USE information_schema")  # or it would end with the copy's sessions

    def isolate(self, name: str) -> bool:
        """End the sessions of a test's database; return False if it can still affect the next
        test.
        """
        if self._end_sessions(name) or has_prepared_transactions(self._session):
            return False  # a killed session keeps its locks while it rolls back
        return not self._session.rows(_OTHER_DEFINERS, [name] * 4)

    def drop(self, name: str) -> bool:
        """Drop a test's database, after ending the sessions whose transactions would block that;
        return False if a lock still does.
        """
        self._end_sessions(name)
        self._session.rows(f"SET lock_wait_timeout = {DROP_WAIT_S}, foreign_key_checks = OFF")
        try:
            self._session.rows(f"DROP DATABASE IF EXISTS {name}")
        except SqlFailed as error:
            if error.number == _SCHEMA_READ_ONLY:
                self._session.rows(f"ALTER DATABASE {name} READ ONLY = 0")
                return self.drop(name)
            if error.number != ER.LOCK_WAIT_TIMEOUT:
                raise
            return False
        return True

    def lsn(self) -> int:
        """The end of InnoDB's redo, in bytes."""
        status = self._session.rows("SHOW GLOBAL STATUS LIKE 'Innodb_redo_log_current_lsn'")
        return int(status[0][1])

    def close(self) -> None:
        """Close the connection."""
        self._session.close()

    def _connect(self) -> Session:
        url = self._url
        return Session(
            "the clone",
            host=url.hostname,
            port=url.port or 0,
            user=url.username,
            password=url.password or "",
        )

    @cached_property
    def _contents(self) -> tuple[list[Definition], dict[Name, list[bytes]]]:
        """The template's definitions, and the statements that fill each table. Triggers come last,
        or they would fire.
        """
        with self._connect() as session:
            reader = DefinitionReader(session, [TEMPLATE])
            definitions = [*reader.all_but_triggers(), *reader.triggers()]
            tables = [each.name for each in definitions if each.kind == "TABLE"]
            inserts = {table: list(_filling(session, table)) for table in tables}
        for event in (each.name.name for each in definitions if each.kind == "EVENT"):
            raise _refusal(f"the event {event} would run in the template too, and change it")
        return definitions, inserts

    @cached_property
    def _is_read_only(self) -> bool:
        return bool(self._session.value(_IS_READ_ONLY))

    @cached_property
    def _grants(self) -> list[str]:
        """The lines of SHOW GRANTS that are about the template or its objects."""
        with self._connect() as session:
            session.rows("SET sql_mode = '', sql_quote_show_create = ON")
            accounts = ("@".join(map(quote_name, each)) for each in session.rows(_GRANTEES))
            lines = (x for each in accounts for x in session.column(f"SHOW GRANTS FOR {each}"))
            return list(filter(_GRANTED_ON.search, lines))

    def _copy_grants(self, name: str) -> None:
        for line in self._grants:
            try:
                self._session.rows(_GRANTED_ON.sub(rf"\1{name}.", line, count=1))
            except SqlFailed as error:
                if error.number not in _NO_SUCH_OBJECT:  # grants outlast a dropped object
                    raise

    def _end_sessions(self, database: str) -> bool:
        """Kill the sessions that use a database, and return whether there were any."""
        sessions = self._session.column(_SESSIONS, ([*INTERNAL_ACCOUNTS], database, database))
        for session in sessions:
            try:
                self._session.rows(f"KILL {session}")
            except SqlFailed as error:
                if error.number != ER.NO_SUCH_THREAD:  # it has just ended
                    raise
        return bool(sessions)


def _filling(session: Session, table: Name) -> Iterator[bytes]:
    """The statements that copy the table's rows into the session's default database."""
    if session.rows(f"SELECT 1 FROM {table.sql} LIMIT 1"):
        columns = ", ".join(
            map(quote_name, session.column(_STORED_COLUMNS, (TEMPLATE, table.name)))
        )
        copy = quote_name(table.name)
        yield _IN_SERVER_ZONE
        yield f"INSERT INTO {copy} ({columns}) SELECT {columns} FROM {table.sql}".encode()


def _refusal(why: str) -> BadUsage:
    return BadUsage(
        f"the template cannot be copied: {why}. Leave that out of boreal_prepare, or use the "
        "fixture boreal_dsn, which clones a whole cluster"
    )
