"""Goal: commits and a failover make Boreal's C in the engines touch no invalid memory.

Method: one fleet with a cluster of each engine, whose servers load sanitized libraries.
`make sanitizers` runs many more cases that way.
"""

from pathlib import Path

import psutil
import pytest

from boreal.engines.majors import DEFAULT
from boreal.local.cluster import directory_of
from lab.workloads.ledger_run import LedgerRun
from tests.e2e.local import local_cluster
from tests.e2e.mysql.cluster import MysqlCluster
from tests.e2e.roles import settled
from tests.support.sanitized_engines import sanitized_engines


@pytest.fixture(scope="module")
def build():
    with sanitized_engines([DEFAULT.number]) as build:
        yield build


@pytest.fixture(scope="module")
def postgres(build):
    with local_cluster() as running:
        yield running


@pytest.fixture(scope="module")
def mysql(postgres):
    postgres.boreal("create", "shop", "--engine=mysql", "--pause-after=never")
    return MysqlCluster(directory_of(postgres.directory, "shop"))


def libraries_of_server(cluster, instance, program):
    """The contents of Boreal's libraries that the instance's server has loaded."""
    children = psutil.Process(cluster.pid(instance)).children()
    server = next(each for each in children if each.name() == program)
    paths = (Path(each.path) for each in server.memory_maps())
    return {path.read_bytes() for path in paths if path.match("boreal_*.so")}


@pytest.mark.parametrize(("engine", "program"), [("postgres", "postgres"), ("mysql", "mysqld")])
def test_commits_and_a_failover_are_not_reported(request, build, engine, program):
    try:
        cluster = request.getfixturevalue(engine)
        cluster.boreal("add-reader")
        writer = settled(cluster).writer
        loaded = libraries_of_server(cluster, writer, program)
        assert loaded
        assert all(b"__asan_report_load" in each for each in loaded)
        with LedgerRun(cluster.dsn, clients=2) as clients:
            clients.progress(10)
            cluster.boreal("kill", writer)
            clients.progress(10, other_than=writer)
        assert clients.violations() == []
    finally:
        build.check()
