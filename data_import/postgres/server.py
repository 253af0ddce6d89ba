"""Sessions with the source and the new cluster, and their errors."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from typing import Any, Self
from urllib.parse import quote

import psycopg
from psycopg.conninfo import conninfo_to_dict, make_conninfo
from psycopg.types.json import Jsonb

from boreal.engines.postgres import table_checksum
from boreal.engines.postgres.compared_server import UNDEFINED_NAME, PostgresServer, connector
from boreal.errors import BadUsage, BorealError, EngineError, Unreachable
from boreal.names import DATABASE
from boreal.operations.printable import printable
from boreal.system.environment import own_conninfo
from data_import.source import Target

Session = psycopg.Connection[tuple[Any, ...]]

CONNECTION_DEFAULTS = {
    "application_name": "boreal import",
    "connect_timeout": "30",
    "keepalives_idle": "30",
    "keepalives_interval": "10",
    "keepalives_count": "3",
}
_SETTINGS = {
    # Both servers must write and read values alike.
    **table_checksum.SETTINGS,
    "xmloption": "content",
    "array_nulls": "on",
    "statement_timeout": "0",
    "lock_timeout": "0",
    "idle_in_transaction_session_timeout": "0",
    "idle_session_timeout": "0",
    "transaction_timeout": "0",
    "default_transaction_read_only": "off",
    "default_transaction_isolation": "read committed",
    "standard_conforming_strings": "on",
    "synchronous_commit": "on",
}
_TARGET_SETTINGS = {
    "session_replication_role": "replica",  # imported triggers must not fire
    "createrole_self_grant": "set, inherit",  # to act for the owners of imported objects
    "maintenance_work_mem": "256MB",
}
_CONNECTION_LOST = ("08", "57P")
"""The SQLSTATE prefixes of a lost connection, and of a server that shuts down or starts."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Server:
    """The address and login of one PostgreSQL database, as libpq's connection parameters."""

    parameters: Mapping[str, str] = field(repr=False)
    is_target: bool = False

    @classmethod
    def parse(cls, conninfo: str) -> Self:
        """Parse a URL or `key=value` pairs. Raises BadUsage, whose message does not repeat them."""
        try:
            found = {key: str(value) for key, value in conninfo_to_dict(conninfo).items()}
        except psycopg.Error, UnicodeError:
            found = {}
        host = found.get("host", "")
        # An unescaped @ or / moves a part of the password into these.
        misread = "@" in host + found.get("dbname", "") or not found.get("port", "0").isdecimal()
        if not host or "," in host or misread:
            raise BadUsage(
                "--from must have the form postgresql://USER:PASSWORD@HOST:PORT/DATABASE, with one "
                "host. Percent-encode special characters, or put the password into $PGPASSWORD"
            )
        if "sslpassword" in found:
            raise BadUsage("--from cannot have sslpassword; use a key without a passphrase")
        return cls(parameters=found)

    @classmethod
    def of(cls, target: Target, database: str = DATABASE) -> Self:
        """Return the parameters to connect to a database of the new cluster as its master user."""
        address = {"host": target.host, "port": str(target.port), "dbname": database}
        login = {"user": target.user, "password": target.password}
        return cls(parameters={**address, **login}, is_target=True)

    @property
    def database(self) -> str:
        """The database's name; empty if the parameters name none."""
        return self.parameters.get("dbname", "")

    @property
    def address(self) -> str:
        """The database's URL, without the password and the options."""
        user, host = (quote(self.parameters.get(key, ""), safe=":") for key in ("user", "host"))
        host = f"[{host}]" if ":" in host else host
        port = f":{self.parameters['port']}" if "port" in self.parameters else ""
        login = f"{user}@" if user else ""
        return f"postgresql://{login}{host}{port}/{quote(self.database, safe='')}"

    @property
    def public_conninfo(self) -> str:
        """The connection string without the password, which is safe on a command line."""
        public = {key: value for key, value in self.parameters.items() if key != "password"}
        return make_conninfo("", **{**CONNECTION_DEFAULTS, **public})

    def at(self, database: str) -> Self:
        """Return the parameters to connect to another database of the same server."""
        parameters = {**self.parameters, "dbname": database}
        return type(self)(parameters=parameters, is_target=self.is_target)

    def connect(self, **more: str) -> Session:
        """Open a connection in autocommit mode, with no settings changed. Raises Unreachable."""
        try:
            return psycopg.connect(self._conninfo(**more), autocommit=True, prepare_threshold=None)
        except psycopg.Error as error:
            whom = "the new cluster" if self.is_target else self.address
            raise Unreachable(f"cannot connect to {whom}: {_text(error)}") from None

    def compared(self) -> PostgresServer:
        """Return this database as one side of a table comparison."""
        return PostgresServer(connector(self._conninfo()), database=self.database, unlogged=True)

    def _conninfo(self, **more: str) -> str:
        return (own_conninfo if self.is_target else make_conninfo)(
            "", **{**CONNECTION_DEFAULTS, **self.parameters, "client_encoding": "UTF8", **more}
        )

    def answers(self) -> bool:
        """Whether a session can be opened."""
        with suppress(Unreachable), self.session():
            return True
        return False

    @contextmanager
    def session(self) -> Iterator[Session]:
        """A session with the import's settings. Within it psycopg's errors become BorealError."""
        settings = {**_SETTINGS, **(_TARGET_SETTINGS if self.is_target else {})}
        with explained("PostgreSQL"), self.connect() as session:
            session.execute(
                "select pg_catalog.set_config(name, %s::pg_catalog.jsonb OPERATOR(pg_catalog.->>)"
                " pg_catalog.lower(name), false) from pg_catalog.pg_settings"
                " where pg_catalog.lower(name) OPERATOR(pg_catalog.=) any (%s::pg_catalog.text[])",
                (Jsonb(settings), list(settings)),
            )
            yield session


@contextmanager
def explained(what: str) -> Iterator[None]:
    """Raise psycopg's errors as Unreachable or EngineError, with `what` before the message."""
    try:
        yield
    except psycopg.Error as error:
        raise _translated(what, error) from None


def _translated(what: str, error: psycopg.Error) -> BorealError:
    message, sqlstate = f"{printable(what)}: {_text(error)}", error.sqlstate or ""
    if isinstance(error, psycopg.OperationalError) and (
        not sqlstate or sqlstate.startswith(_CONNECTION_LOST)
    ):
        return Unreachable(message)
    if needs_search_path(error):
        message += ". If a function names it without its schema, use ALTER FUNCTION ... SET "
        message += "search_path on the source"
    return EngineError(message, sqlstate=sqlstate)


def needs_search_path(error: psycopg.Error) -> bool:
    """Whether the error is about a name that a function's body could not resolve."""
    return error.sqlstate in UNDEFINED_NAME and bool(error.diag.internal_query)


def _text(error: psycopg.Error) -> str:
    """Return an error's message and detail on one line, without the context, which quotes
    statements.
    """
    parts = (error.diag.message_primary or str(error), error.diag.message_detail or "")
    return printable(" ".join("; ".join(filter(None, parts)).split()))


def run(session: Session, statement: str) -> psycopg.Cursor[tuple[Any, ...]]:
    """Execute text in which every name is quoted already; `%` has no meaning in it."""
    return session.execute(statement.encode())


def column(session: Session, query: str) -> list[Any]:
    """Run a query, and return its first column."""
    return [row[0] for row in run(session, query)]


def value(session: Session, query: str) -> Any:
    """Run a query, and return its first value; None if there is no row."""
    return next(iter(column(session, query)), None)


def run_secret(session: Session, statement: str) -> None:
    """Execute a statement with a password on the new cluster.

    As a parameter it stays out of pg_stat_activity and pg_stat_statements. Logging is off for it.
    """
    with session.transaction():
        session.execute(
            "set local log_min_messages = panic; set local log_min_error_statement = panic"
        )
        session.execute("select set_config('boreal_import.statement', %s, true)", (statement,))
        session.execute("do $$ begin execute current_setting('boreal_import.statement'); end $$")
