"""`LocalCluster` for MySQL, and the other clusters of its fleet."""

from __future__ import annotations

import os
from contextlib import contextmanager, suppress
from pathlib import Path
from urllib.parse import urlsplit

from boreal.client.mysql_connection import MysqlConnection
from boreal.engines.mysql.binaries import find_binaries
from boreal.engines.mysql.tool_comment import TOOL_COMMENT
from boreal.local.cluster import directory_of
from tests.e2e.local import LocalCluster
from tests.support import sql
from tests.support.waiting import TIMEOUT_S, until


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
    return MysqlConnection(**given | options)


def rows(connection, statement, arguments=None):
    """Run one statement; return its rows as a list of tuples."""
    with connection.cursor() as cursor:
        cursor.execute(statement, arguments)
        return list(cursor.fetchall())


def query(dsn, statement, **options):
    """`sql.query` at `dsn`."""
    return sql.query(lambda: connect(dsn), statement, **options)


class MysqlCluster(LocalCluster):
    """`query` and `connect` use PyMySQL, in the database `boreal`."""

    def connect(self, dsn=None, **options):
        """A connection of the master user; without a `dsn`, to the writer endpoint."""
        return connect(dsn or self.dsn, **options)

    def run(self, *statements):
        """Run statements in one session at the writer, once; return the last one's rows."""
        self.query("select 1")
        with self.connect() as connection:
            return [rows(connection, statement) for statement in statements][-1]

    @property
    def engine(self):
        """The MySQL that it runs: `engine.tool("mysqldump")`."""
        return find_binaries(self.config.fleet.engine_dir, self.config.fleet.mysql)

    def query_hidden(self, statement, dsn=None, **options):
        """`query` for the binlog and the GTIDs, which clients do not see by default."""
        return self.query(f"{TOOL_COMMENT} {statement}", dsn, **options)

    def gtids(self, dsn=None, **options):
        """`gtid_executed`; without a `dsn`, the writer's."""
        return self.query_hidden("select @@global.gtid_executed", dsn, **options)[0][0]

    def await_replay(self, *names):
        """Return once the named instances, or all readers, show what is committed by now."""
        committed = self.gtids(across_restarts=True)
        question = f"select gtid_subset('{committed}', @@global.gtid_executed)"
        for name in names or self.reader_names():
            dsn = self.dsn_of(name)
            until(
                lambda dsn=dsn: self.query_hidden(question, dsn, across_restarts=True) == [(1,)],
                f"{name} to apply the binlog",
            )

    @contextmanager
    def with_settings(self, **values):
        """Within it the writer has these dynamic settings, and afterwards the former ones.

        The last value must be new, and as the server shows it.
        """
        name, value = list(values.items())[-1]

        def is_set():
            return self.query(f"select concat(@@global.{name})") == [(value,)]

        former = self.chosen_settings()
        self.boreal("settings", *(f"{x}={y}" for x, y in values.items()))
        try:
            assert is_set()
            yield
        finally:
            undone = (f"{x}={former[x]}" if x in former else f"--reset={x}" for x in values)
            self.boreal("settings", *undone)
        assert not is_set()

    def stored_files_with(self, word):
        """The files of the fleet's storage nodes that contain `word` in the clear."""
        found = []
        for volumes in self.config.fleet.directory.glob("sn-*/volumes"):
            for directory, _, names in os.walk(volumes):
                for path in (Path(directory, name) for name in names):
                    with suppress(FileNotFoundError):  # a running node deletes files
                        if word.encode() in path.read_bytes():
                            found.append(path)
        return found

    @contextmanager
    def another(self, verb, name, *options, kind=None):
        """Another cluster of the fleet, by `boreal create`, `clone` or `restore`; then dropped."""
        home = directory_of(self.config.fleet.directory, name)
        try:
            self.boreal(verb, name, *options)
            yield (kind or MysqlCluster)(home)
        finally:
            if home.exists():
                self.boreal("drop", name, "--yes")
