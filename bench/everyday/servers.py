"""A Boreal fleet and one stock server of the same build, and the clients that run jobs on them."""

from __future__ import annotations

import secrets
import signal
import subprocess
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from bench.accounting import Kind, Tree, writer_kind
from bench.load import Target
from bench.mysql.server import StockMysql, initialize
from bench.postgres import PostgresServer
from bench.systems import Boreal
from boreal.engines.mysql.binaries import MysqlBinaries
from boreal.engines.postgres.binaries import PostgresBinaries
from boreal.errors import Internal, ProcessFailed
from boreal.local.ports import free_ports
from boreal.names import HOST
from boreal.testing import Cluster
from lab.sessions import retrying

type Binaries = PostgresBinaries | MysqlBinaries

_JOB_TIMEOUT_S = 1800
_POSTGRES_DEFAULTS = {"checkpoint_timeout": "5min", "max_wal_size": "1GB", "wal_keep_size": "0"}
"""PostgreSQL's own defaults, for the settings that `PostgresServer` changes for a quorum."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Server:
    """A running server, which its engine's programs reach by TCP.

    They use TLS, which a new cluster of either engine requires.
    """

    binaries: Binaries
    target: Target
    trees: Callable[[], Sequence[Tree]]
    """Returns the server's process trees, for CPU accounting."""

    def run(self, scripts: Sequence[str], program: Sequence[str] = ()) -> None:
        """Run a process for each script at the same time; by default the engine's SQL client.

        Raises ProcessFailed if one fails.
        """
        command, environment = self._command(program)

        def run_one(script: str) -> None:
            done = subprocess.run(
                command,
                input=script,
                text=True,
                env=self.binaries.environment(environment),
                stdout=subprocess.DEVNULL,
                stderr=subprocess.PIPE,
                timeout=_JOB_TIMEOUT_S,
                check=False,
            )
            if done.returncode:
                raise ProcessFailed(f"{command[0]} failed: {done.stderr[-300:].strip()}")

        with ThreadPoolExecutor(len(scripts)) as pool:
            list(pool.map(run_one, scripts))

    def _command(self, program: Sequence[str]) -> tuple[list[str], Mapping[str, str]]:
        target = self.target
        if isinstance(self.binaries, PostgresBinaries):
            name, *arguments = program or ("psql", "-qX", "--set=ON_ERROR_STOP=1")
            environment = target.environment() | {"PGSSLMODE": "require"}
        else:
            name, *given = program or ("mysql", target.database)
            arguments = [
                *("--no-defaults", "--ssl-mode=REQUIRED"),
                *(f"--host={target.host}", f"--port={target.port}", f"--user={target.user}"),
                *given,
            ]
            environment = {"MYSQL_PWD": target.password}
        return [str(self.binaries.tool(name)), *arguments], environment


def start_fleet(
    stack: ExitStack, directory: Path | None, engine: str, version: str | None
) -> Boreal:
    """Start a fleet with no option set, until `stack` closes. Without a directory it is a throwaway
    fleet of `boreal.testing`.
    """
    if directory is None:
        return Boreal(stack.enter_context(Cluster(engine=engine, engine_version=version)).data_dir)
    fleet = Boreal(directory)
    stack.callback(fleet.discard)
    chosen = [f"--engine-version={version}"] if version else []
    fleet.command("up", f"--port={free_ports(1)[0]}", f"--engine={engine}", *chosen)
    return fleet


def start_stock(stack: ExitStack, directory: Path, binaries: Binaries, fleet: Boreal) -> Server:
    """Start a stock server until `stack` closes. It has its engine's defaults, and a cache of the
    size of `fleet`'s.
    """
    (port,), password = free_ports(1), secrets.token_hex(16)
    is_postgres = isinstance(binaries, PostgresBinaries)
    question = "SHOW shared_buffers" if is_postgres else "SELECT @@innodb_buffer_pool_size"
    cache = str(retrying(fleet.dsn, lambda session: session.run(question))[0][0])
    if isinstance(binaries, PostgresBinaries):
        settings = _POSTGRES_DEFAULTS | {"shared_buffers": cache}
        postgres = PostgresServer(
            binaries, directory, port=port, password=password, settings=settings
        )
        stack.callback(postgres.stop)
        postgres.create()
        postgres.start()
        if postgres.pid is None:
            raise Internal("PostgreSQL was started, and has no process")
        tree = Tree(root_pid=postgres.pid, root_kind=Kind.POSTGRES, child_kind=writer_kind)
        return Server(binaries=binaries, target=postgres.target, trees=lambda: [tree])
    directory.mkdir()
    initialize(binaries, directory)
    mysql = StockMysql(
        binaries, directory, port, {"innodb_buffer_pool_size": cache}, own_session=True
    )
    stack.callback(mysql.stop, signal.SIGKILL)
    mysql.start()
    mysql.run(
        "CREATE DATABASE boreal",
        f"CREATE USER bench IDENTIFIED BY '{password}'",
        "GRANT ALL ON *.* TO bench",
    )
    tree = Tree(root_pid=mysql.pid, root_kind=Kind.MYSQLD, child_kind=lambda _: Kind.MYSQLD)
    target = Target(host=HOST, port=port, user="bench", password=password, database="boreal")
    return Server(binaries=binaries, target=target, trees=lambda: [tree])
