"""Sessions on MySQL, through PyMySQL."""

from __future__ import annotations

import socket
import ssl
from contextlib import closing
from functools import cache
from typing import Any
from urllib.parse import parse_qsl, unquote, urlsplit

import pymysql
from pymysql.constants import CLIENT, CR, ER

from boreal.client.mysql_connection import MysqlConnection
from boreal.engines import MYSQL
from boreal.engines.mysql.tokens import quote_name
from boreal.engines.mysql.tool_comment import TOOL_COMMENT
from boreal.engines.sql_text import Dialect
from lab.sessions.session import CONNECT_TIMEOUT_S, LockWait, Session, SqlError

_DEFAULT_PORT = 3306
_READ_ONLY_MODE = 1836
_REFUSALS = frozenset(
    {ER.LOCK_DEADLOCK, ER.LOCK_WAIT_TIMEOUT, ER.OPTION_PREVENTS_STATEMENT, _READ_ONLY_MODE}
)
"""Errors that MySQL raises before it writes to the binlog. Any other, such as "server shutdown in
progress" or "got error during COMMIT", may follow that write, and recovery then commits."""
_MIN_WAIT_S = 0.001
_MAX_WAIT_S = 86_400.0
_BINLOG_OFFSET_BITS = 32
_TABLES = r"""
    select table_schema, table_name from information_schema.tables
    where table_name like 'lab\_%' or table_schema like 'lab\_%'"""
_BUSY_SESSIONS = f"""{TOOL_COMMENT}
    select state like 'Waiting for %lock' or trx_state <=> 'LOCK WAIT', time, coalesce(info, ''),
        concat('probably session ', id, ' of ', user), concat(id, coalesce(trx_started, '')),
        command = 'Sleep', id
    from information_schema.processlist
        left join information_schema.innodb_trx on trx_mysql_thread_id = id
    where id <> connection_id() and (trx_started is not null or command in ('Query', 'Execute'))
        and not state <=> 'User lock'
    order by coalesce(trx_started, now() - interval time second),
        info rlike '^ *(select|insert|update|delete|replace)'"""  # noqa: S608 - a constant
"""The sessions that may hold or wait for a lock, oldest first. Within one second DDL comes first,
since the others queue behind it.
"""


@cache
def _tls_context() -> ssl.SSLContext:
    """Return a TLS context that encrypts without verifying the server, as libpq does by default."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context


class _Connection(MysqlConnection):
    def wait_at_most(self, seconds: float) -> None:
        """Set the timeout of each following read and write."""
        self._read_timeout = self._write_timeout = min(max(seconds, _MIN_WAIT_S), _MAX_WAIT_S)

    def dial(self, silence_ms: int) -> socket.socket:
        """Open a socket with a TCP user timeout, for which PyMySQL has no option."""
        try:
            opened = socket.create_connection((self.host, self.port), silence_ms / 1000)
        except OSError as error:
            raise pymysql.OperationalError(CR.CR_CONN_HOST_ERROR, str(error)) from error
        opened.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, silence_ms)
        # The timeout runs only while something is unacknowledged, so probe each second.
        opened.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for option in (socket.TCP_KEEPIDLE, socket.TCP_KEEPINTVL, socket.TCP_NODELAY):
            opened.setsockopt(socket.IPPROTO_TCP, option, 1)
        return opened

    def _create_ssl_ctx(self, _options: object) -> ssl.SSLContext:
        """Return the shared TLS context.

        PyMySQL would load all system certificates for each attempt.
        """
        return _tls_context()


class MysqlSession(Session):
    """A `Session` on MySQL. `dsn` is `mysql://USER:PASSWORD@HOST:PORT/DATABASE`.

    With `?tcp_user_timeout=MS`, the session fails once the peer's kernel is silent for that long.
    """

    ENGINE = MYSQL

    def __init__(self, dsn: str, timeout_s: float) -> None:
        self._dsn = dsn
        url, timeout_s = urlsplit(dsn), min(timeout_s, CONNECT_TIMEOUT_S)
        try:
            self._connection = _Connection(
                host=url.hostname,
                port=url.port or _DEFAULT_PORT,
                user=unquote(url.username or ""),
                password=unquote(url.password or "").encode(),
                database=unquote(url.path.removeprefix("/")),
                autocommit=True,
                init_command=f"set sql_select_limit = {2**64 - 1}",  # a check needs all rows
                client_flag=CLIENT.MULTI_STATEMENTS,
                connect_timeout=timeout_s,
                read_timeout=timeout_s,
                write_timeout=timeout_s,
                defer_connect=True,
            )
            silence_ms = int(dict(parse_qsl(url.query)).get("tcp_user_timeout", 0))
            self._connection.connect(self._connection.dial(silence_ms) if silence_ms else None)
        except pymysql.Error as error:
            raise _converted(error) from error

    def run(self, statement: str, *values: object) -> list[Any]:
        """Execute statements, and return the rows of the first. `%s` stands for a value, if any."""
        self._connection.wait_at_most(self.left_s)
        try:
            cursor = self._connection.cursor()
            cursor.execute(statement, values or None)
            rows = list(cursor.fetchall())
            cursor.close()  # reads the replies to further statements, and raises their errors
        except pymysql.Error as error:
            raise _converted(error) from error
        return rows

    def quote(self, name: str) -> str:
        """Quote a name as an identifier, in backticks."""
        return quote_name(name)

    def begin(self, isolation: str) -> None:
        """Start a read-write transaction at this isolation level."""
        self.run(f"set transaction isolation level {isolation}; start transaction read write")

    def cancel(self) -> None:
        """Send KILL QUERY from a second session, unless that reaches another instance."""
        with closing(MysqlSession(self._dsn, max(self.left_s, _MIN_WAIT_S))) as other:
            other.deadline_s = self.deadline_s
            if other.instance() == self.last_instance:
                other.run("kill query %s", self._connection.thread_id())  # type: ignore[no-untyped-call]

    def close(self) -> None:
        """Disconnect without waiting for the server."""
        self._connection.wait_at_most(0)
        if self._connection.open:
            self._connection.close()

    def instance(self) -> str:
        """Return the instance's name from `aurora_server_id`, or a stock server's host name."""
        rows = self.run(r"show global variables like 'aurora\_server\_id'")
        return str(rows[0][1] if rows else self.run("select @@hostname")[0][0])

    def is_writer(self) -> bool:
        """Whether the instance is the writer, judged by `innodb_read_only` as AWS's drivers do."""
        return not self.run("select @@innodb_read_only")[0][0]

    def log_position(self) -> tuple[int, int]:
        """The binlog file's number, and the end of the binlog. Every start opens the next file."""
        ((file, offset, *_),) = self.run(f"{TOOL_COMMENT} show binary log status")
        number = int(file.rpartition(".")[2])
        return number, (number << _BINLOG_OFFSET_BITS) + offset

    def committed(self) -> str:
        """Return the set of executed GTIDs, as a mark for `has_applied`."""
        return str(self.run(f"{TOOL_COMMENT} select @@global.gtid_executed")[0][0])

    def has_applied(self, mark: str) -> bool:
        """Whether the instance has executed all GTIDs in `mark`."""
        subset = f"{TOOL_COMMENT} select gtid_subset(%s, @@global.gtid_executed)"
        return bool(self.run(subset, mark)[0][0])

    def lock_waits(self, most_s: float) -> list[LockWait]:
        """Return the waits for locks on tables and rows that have lasted up to `most_s`.

        Only the Performance Schema knows a lock's holder, and that is off by default. So the oldest
        transaction that does not wait is taken for it.
        """
        rows = self.run(_BUSY_SESSIONS)
        holders = [
            (holder, transaction, statement, bool(is_idle))
            for waits, _, statement, holder, transaction, is_idle, _ in rows
            if not waits
        ]
        return [
            LockWait(number, statement, *holders[0]).without_literals(Dialect.MYSQL)
            for waits, waited_s, statement, *_, number in rows
            if waits and holders and waited_s <= most_s
        ]

    def cancel_other(self, number: int) -> None:
        """Cancel the statement of the connection with this id."""
        self.run("call mysql.rds_kill_query(%s)", number)

    def indexes(self, schema: str) -> set[str]:
        """Return the names of the indexes in a schema."""
        names = "select index_name from information_schema.statistics where table_schema = %s"
        return {name for (name,) in self.run(names, schema)}

    def analyze(self, table: str) -> None:
        """Update a table's statistics."""
        self.run(f"analyze table {self.quote(table)}")

    def corruption(self) -> tuple[int, list[str]]:
        """Run CHECK TABLE on the workloads' tables. Returns their number, and the errors found."""
        tables = [".".join(map(self.quote, each)) for each in self.run(_TABLES)]
        rows = [row for table in tables for row in self.run(f"check table {table}")]
        return len(tables), [f"{name}: {text}" for name, _, _, text in rows if text != "OK"]


def _converted(error: pymysql.Error) -> SqlError:
    return SqlError(
        ": ".join(map(str, error.args)),
        sqlstate=getattr(error, "sqlstate", None) or "",
        refused=bool(error.args) and error.args[0] in _REFUSALS,
    )
