"""`python -m bench.footprint`: what a cluster costs in time, idle CPU and disk, beside stock.

Each round initializes and starts a stock server, and then takes a throwaway fleet through its life,
as a user's tests would. The first round is not counted: it fills the caches.
"""

from __future__ import annotations

import os
import signal
import statistics
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from urllib.parse import urlsplit

import click
import psutil
import psycopg
import pymysql

from bench.harness import command_errors, dir_option, log
from bench.mysql import server as stock_mysql
from bench.postgres import PostgresServer
from bench.workspace import make_workspace, require_disk, stored_bytes
from boreal.engines import MYSQL, POSTGRES
from boreal.engines.majors import DEFAULT
from boreal.engines.mysql import binaries as mysql_binaries
from boreal.engines.postgres import binaries as postgres_binaries
from boreal.engines.versions import chosen_major
from boreal.local import cluster
from boreal.local.ports import free_ports
from boreal.operations import clusters
from boreal.operations.reporter import Silent
from boreal.testing import Cluster
from boreal.testing.mysql import MysqlTemplate
from boreal.testing.postgres import PostgresTemplate
from boreal.testing.requirements import Requirements
from boreal.testing.run import Run
from boreal.testing.template import TEMPLATE
from boreal.testing.workspace import Workspace
from boreal.urls import with_database

_STOCK = "stock: initialize and start"
_STOCK_TEST = "stock: a test's database"
_TABLES = 10
_SETTLE_S = 20
"""The wait before idle CPU is measured.

A new cluster takes a bundle, and its nodes poll more often.
"""

Seconds = dict[str, list[float]]


def _execute(dsn: str, *statements: str) -> None:
    url = urlsplit(dsn)
    if url.scheme != MYSQL:
        with psycopg.connect(dsn, autocommit=True) as session:
            for statement in statements:
                session.execute(statement.encode())
        return
    with pymysql.connect(
        host=url.hostname,
        port=url.port or 0,
        user=url.username,
        password=url.password or "",
        database=url.path[1:],
        autocommit=True,
    ) as connection:
        for statement in statements:
            connection.query(statement)


def _migrate(dsn: str) -> None:
    for number in range(_TABLES):
        create = f"create table t{number} (id int primary key, name varchar(40) unique)"
        _execute(dsn, create, f"insert into t{number} values (1, 'one')")


def _test(dsn: str) -> None:
    _execute(dsn, "insert into t0 values (2, 'two')")


@contextmanager
def _timed(seconds: Seconds, what: str, count: int = 1) -> Iterator[None]:
    began = time.monotonic()
    yield
    seconds[what].append((time.monotonic() - began) / count)


@contextmanager
def _stock(engine: str, directory: Path, seconds: Seconds) -> Iterator[str]:
    """Initialize and start a stock server, time that, and yield its connection string."""
    (port,) = free_ports(1)
    with make_workspace(directory) as home, ExitStack() as stack:
        if engine == MYSQL:
            found = mysql_binaries.find_binaries(home)
            (home / "stock").mkdir()
            mysqld = stock_mysql.StockMysql(found, home / "stock", port, {})
            stack.callback(mysqld.stop, signal.SIGKILL)
            with _timed(seconds, _STOCK):
                stock_mysql.initialize(found, home / "stock")
                mysqld.start()
            yield f"mysql://root@127.0.0.1:{port}/mysql"
        else:
            binaries = postgres_binaries.find_binaries(home, DEFAULT.bundled)
            server = PostgresServer(binaries, home / "stock", port=port, password="stock")
            stack.callback(server.stop)
            with _timed(seconds, _STOCK):
                server.create()
                binaries.run("initdb", "--sync-only", f"--pgdata={server.data}")
                server.start()
            yield f"postgresql://postgres:stock@127.0.0.1:{port}/postgres"


def _add_cluster(fleet: Cluster, engine: str, name: str) -> None:
    spec = clusters.new_spec(name, "", None)
    spec.engine, spec.major = engine, chosen_major(engine, None)
    _execute(clusters.create(cluster.load(fleet.data_dir), spec, None, 0, Silent()), "select 1")


def _life_of_a_fleet(engine: str, seconds: Seconds) -> None:
    with ExitStack() as stack:
        with _timed(seconds, "a new fleet, until SQL"):
            fleet = stack.enter_context(Cluster(engine=engine))
            _execute(fleet.dsn, "select 1")
        with _timed(seconds, "a clone, one statement and its drop"), fleet.clone() as dsn:
            _execute(dsn, "select 1")
        for name in ("second", "third", "fourth"):
            with _timed(seconds, "a new cluster in it"):
                _add_cluster(fleet, engine, name)
        with _timed(seconds, "the end of a fleet with four clusters"):
            stack.close()


def _databases_of_tests(engine: str, directory: Path, tests: int, seconds: Seconds) -> int:
    """Time the creation of per-test databases on Boreal and on stock; return the disk usage
    at the end.
    """
    connect = MysqlTemplate if engine == MYSQL else PostgresTemplate
    with _stock(engine, directory, defaultdict(list)) as dsn, closing(connect(dsn)) as template:
        template.create()
        _migrate(with_database(dsn, TEMPLATE))
        template.finish()
        with _timed(seconds, _STOCK_TEST, tests):
            for _ in range(tests):
                template.copy("test")
                _test(with_database(dsn, "test"))
                template.drop("test")
    spent_s = 0.0
    with (
        Cluster(engine=engine) as fleet,
        Workspace.create() as workspace,
        closing(Run(workspace, data_dir=fleet.data_dir, source="", required=Requirements())) as run,
    ):
        for number in range(tests + 1):
            began = time.monotonic()
            with run.database(_migrate, "bench") as dsn:
                _test(dsn)
            spent_s += time.monotonic() - began if number else 0  # the first one prepares
        end_bytes = stored_bytes(fleet.data_dir)
    seconds["a test's database"].append(spent_s / tests)
    return end_bytes


def _cpu_s(fleet: Path) -> float:
    """Return the CPU seconds of all processes that run in the fleet's directory.

    It reads schedstat, because clock ticks would miss their short wake-ups.
    """
    total_ns = 0
    for process in psutil.process_iter():
        with suppress(psutil.Error, OSError):  # it has ended
            if Path(process.cwd()).is_relative_to(fleet):
                threads = Path(f"/proc/{process.pid}/task").glob("*/schedstat")
                total_ns += sum(int(each.read_text().split()[0]) for each in threads)
    return total_ns / 1e9


def _idle_percent(fleet: Path, idle_s: int) -> float:
    time.sleep(_SETTLE_S)
    before = _cpu_s(fleet)
    time.sleep(idle_s)
    return 100 * (_cpu_s(fleet) - before) / idle_s


def _idle_cost(engine: str, idle_s: int) -> Iterator[tuple[str, str]]:
    with Cluster(engine=engine) as fleet, ExitStack() as clones:
        yield "idle CPU, one cluster", f"{_idle_percent(fleet.data_dir, idle_s):.1f} % of a core"
        empty_bytes = stored_bytes(fleet.data_dir)
        yield "disk, an empty fleet", f"{empty_bytes / 2**20:.0f} MiB"
        for _ in range(3):
            clones.enter_context(fleet.clone())
        log(f"the AWS API serves at {fleet.aws.endpoint_url}")
        percent = _idle_percent(fleet.data_dir, idle_s)
        yield "idle CPU, four clusters and the AWS API", f"{percent:.1f} % of a core"
        clone_bytes = (stored_bytes(fleet.data_dir) - empty_bytes) / 3
        yield "disk, a further clone", f"{clone_bytes / 2**20:.0f} MiB"


def _measure(
    engine: str, directory: Path, rounds: int, idle_s: int, tests: int
) -> Iterator[tuple[str, str]]:
    seconds: Seconds = defaultdict(list)
    for number in range(rounds + 1 if rounds else 0):
        log(f"{engine}: round {number} of {rounds}")
        counted = seconds if number else defaultdict(list)
        with _stock(engine, directory, counted) as dsn:
            _execute(dsn, "select 1")
        _life_of_a_fleet(engine, counted)
    yield from _medians(seconds, _STOCK)
    if tests:
        log(f"{engine}: {tests} tests")
        seconds = defaultdict(list)
        end_bytes = _databases_of_tests(engine, directory, tests, seconds)
        yield from _medians(seconds, _STOCK_TEST)
        yield f"disk after {tests} tests", f"{end_bytes / 2**20:.0f} MiB"
    if idle_s:
        log(f"{engine}: doing nothing")
        yield from _idle_cost(engine, idle_s)


def _medians(seconds: Seconds, baseline: str) -> Iterator[tuple[str, str]]:
    for what, samples in seconds.items():
        median_s = statistics.median(samples)
        ratio = median_s / statistics.median(seconds[baseline])
        yield what, f"{median_s:.2f} s, {ratio:.2f} x ({min(samples):.2f} to {max(samples):.2f} s)"


@click.command(context_settings={"show_default": True})
@click.option(
    "--engine",
    "engines",
    multiple=True,
    default=(POSTGRES, MYSQL),
    type=click.Choice([POSTGRES, MYSQL]),
)
@click.option("--rounds", default=3, type=click.IntRange(0), help="Starts of a server and a fleet.")
@click.option("--tests", default=100, type=click.IntRange(0), help="Uses of `boreal_database`.")
@click.option("--idle", default=30, type=click.IntRange(0), help="Seconds of watching idle CPU.")
@dir_option
def main(*, engines: tuple[str, ...], rounds: int, tests: int, idle: int, directory: Path) -> None:
    """Measure starts, clones, tests' databases, idle CPU and disk. 0 leaves a part out."""
    with command_errors(), make_workspace(directory) as workspace:
        require_disk(workspace)
        os.environ["TMPDIR"] = tempfile.tempdir = str(directory.resolve())  # for throwaway fleets
        for engine in engines:
            for what, figure in _measure(engine, workspace, rounds, idle, tests):
                print(f"{engine:<10}{what:<42}{figure}", flush=True)


if __name__ == "__main__":
    main()
