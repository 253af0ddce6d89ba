"""`LocalCluster` for MySQL, and the other clusters of its fleet."""

from __future__ import annotations

from contextlib import contextmanager
from urllib.parse import urlsplit

import pymysql

from boreal.engines.mysql.binaries import find_binaries
from boreal.local.cluster import directory_of
from tests.e2e.local import LocalCluster
from tests.support.waiting import TIMEOUT_S, until

CONNECTION_ERRORS = frozenset({1053, 2003, 2006, 2013})
"""The endpoints' refusal, and the client's errors for a server that is gone."""


def connect(dsn, **options):
    """An autocommit PyMySQL connection. `options` override what the `dsn` says."""
    url = urlsplit(dsn)
    given = {
        "host": url.hostname,
        "port": url.port,
        "user": url.username,
        "password": url.password,
        "database": url.path.removeprefix("/"),
        "autocommit": True,
        "read_timeout": TIMEOUT_S,
    }
    return pymysql.connect(**given | options)


def rows(connection, statement, arguments=None):
    """Run one statement; return its rows as a list of tuples."""
    with connection.cursor() as cursor:
        cursor.execute(statement, arguments)
        return list(cursor.fetchall())


def _attempt(dsn, statement):
    try:
        with connect(dsn) as connection:
            return rows(connection, statement)
    except pymysql.OperationalError as error:
        if error.args[0] not in CONNECTION_ERRORS:
            raise
        return None


def query(dsn, statement):
    """Run one statement on a connection of its own, retrying until an instance answers."""
    return until(lambda: _attempt(dsn, statement), f"an answer to {statement!r}")


class MysqlCluster(LocalCluster):
    """`query` and `connect` use PyMySQL, in the database `boreal`."""

    def connect(self, dsn=None, **options):
        """A connection of the master user; without a `dsn`, to the writer endpoint."""
        return connect(dsn or self.dsn, **options)

    def _attempt(self, statement, dsn):
        return _attempt(dsn or self.dsn, statement)

    def run(self, *statements):
        """Run statements in one session at the writer, once; return the last one's rows."""
        self.query("select 1")
        with self.connect() as connection:
            return [rows(connection, statement) for statement in statements][-1]

    @property
    def engine(self):
        """The MySQL that it runs: `engine.tool("mysqldump")`."""
        return find_binaries(self.config.engine_dir, self.config.mysql)

    def gtids(self, dsn=None):
        """`gtid_executed`; without a `dsn`, the writer's."""
        return self.query("select @@global.gtid_executed", dsn)[0][0]

    def await_replay(self, *names):
        """Return once the named instances, or all readers, show what is committed by now."""
        question = f"select gtid_subset('{self.gtids()}', @@global.gtid_executed)"
        for name in names or self.reader_names():
            until(
                lambda name=name: self.query(question, self.dsn_of(name)) == [(1,)],
                f"{name} to apply the binlog",
            )

    @contextmanager
    def another(self, verb, name, *options, kind=None):
        """Another cluster of the fleet, by `boreal create`, `clone` or `restore`; then dropped."""
        home = directory_of(self.config.fleet, name)
        try:
            self.boreal(verb, name, *options)
            yield (kind or MysqlCluster)(home)
        finally:
            if home.exists():
                self.boreal("drop", name, "--yes")
