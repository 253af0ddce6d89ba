"""Goal: a clone starts with its source's state, and is independent from then on.

Method: clones are made under load, then used, cloned, killed and dropped.
"""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from boreal.engines.postgres.wal_positions import FLUSH_LSN
from boreal.local.cluster import directory_of
from lab.workloads.ledger_run import LedgerRun
from tests.e2e.clones import clone, names, volumes
from tests.e2e.local import LocalCluster
from tests.support.waiting import until


def left(cluster: LocalCluster) -> list[Path]:
    """The stores of dropped clusters."""
    return list((cluster.directory / "control" / "clusters").glob(".*"))


@pytest.mark.long  # in short: tests/smoke/test_engines.py
def test_clones_go_their_own_ways(cluster: LocalCluster) -> None:
    """Each has its own rows, settings and past, and outlives its source."""
    before = volumes(cluster)
    cluster.boreal("settings", "work_mem=5MB")
    with LedgerRun(cluster.dsn) as client:
        client.progress(20)
        acknowledged = client.rows()
        with clone(cluster, "dev") as dev:
            assert acknowledged <= set(dev.query("select client, number from lab_ledger"))
            dev.query("insert into ledger values ('dev', 1)")
            assert "dev" in names(cluster)
            cluster.boreal("snapshot", "kept", "--from=dev")
            dev.query("delete from ledger")
            dev.kill_cold()
            assert dev.query("select count(*) from ledger") == [(0,)]
            check_own_settings_and_past(cluster, dev)
        client.progress(20)
    assert client.violations() == []
    cluster.boreal("restore", "again", "--snapshot=kept")
    again = LocalCluster(directory_of(cluster.directory, "again"))
    cluster.boreal("drop", "kept", "--yes")
    assert again.query("select count(*) from ledger where client = 'dev'") == [(1,)]
    assert cluster.query("select count(*) from ledger where client = 'dev'") == [(0,)]

    # The control plane must start though a node still has what was dropped.
    cluster.boreal("pause", "sn-6")
    cluster.boreal("drop", "again", "--yes")
    cluster.boreal("restart", "control")
    assert names(cluster) == ["main"]
    cluster.boreal("resume", "sn-6")
    until(lambda: volumes(cluster) <= before and not left(cluster), "the deletion of its files")


def check_own_settings_and_past(cluster: LocalCluster, dev: LocalCluster) -> None:
    def boreal(verb: str, *arguments: str) -> str:
        return cluster.boreal(verb, "--cluster=dev", *arguments)

    assert dev.query("show work_mem") == [("5MB",)]
    dev.query("create table kept as select 1 as n")
    boreal("settings", "work_mem=7MB")
    until(lambda: dev.query("show work_mem") == [("7MB",)], "it to be in force")
    assert cluster.query("show work_mem") == [("5MB",)]
    lsn = dev.query(f"select {FLUSH_LSN}::text")[0][0]
    dev.query("drop table kept")
    assert "the cluster is as it was" in boreal("backtrack", f"--to={lsn}")
    assert dev.query("select n from kept") == [(1,)]
    assert "backtrack completed" in boreal("events")


_TESTS_OF_A_USER = """
import psycopg
import pytest


@pytest.mark.parametrize("number", [1, 2])
def test_is_alone(boreal_dsn, number):
    with psycopg.connect(boreal_dsn) as connection:
        connection.execute("insert into prepared values (%s)", [number])
        rows = connection.execute("select n from prepared order by n").fetchall()
    assert rows == [(0,), (number,)]
"""


def test_each_test_of_a_user_has_a_database_of_its_own(
    cluster: LocalCluster, tmp_path: Path
) -> None:
    cluster.query("create table prepared as select 0 as n")
    (tmp_path / "test_prepared.py").write_text(_TESTS_OF_A_USER)
    command = (
        *(sys.executable, "-m", "pytest", "-q", "-p", "boreal.testing", f"--rootdir={tmp_path}"),
        *(f"--boreal-data-dir={cluster.directory}", str(tmp_path)),
    )
    run = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert "2 passed" in run.stdout, run.stdout + run.stderr
    assert cluster.query("select n from prepared") == [(0,)]
    assert names(cluster) == ["main"]


@pytest.mark.long  # in short: tests/integration/control_plane/test_clusters.py
def test_an_empty_cluster_beside_the_first(cluster: LocalCluster) -> None:
    cluster.query("create table theirs as select 1 as n")
    cluster.boreal("create", "fresh")
    fresh = LocalCluster(directory_of(cluster.directory, "fresh"))
    assert fresh.query("select to_regclass('theirs') is null") == [(True,)]
    fresh.query("create table ours as select 2 as n")
    with clone(cluster, "of-fresh", "--from=fresh") as other:
        assert other.query("select n from ours") == [(2,)]
    cluster.boreal("drop", "fresh", "--yes")
    assert names(cluster) == ["main"]


@pytest.mark.long
def test_a_clone_is_looked_after_as_any_cluster(cluster: LocalCluster) -> None:
    with clone(cluster, "dev") as dev:

        def boreal(verb: str, *arguments: str) -> str:
            return cluster.boreal(verb, "--cluster=dev", *arguments)

        dev.query("create table kept as select 1 as n")
        assert "db-2 takes clients" in boreal("add-reader")
        assert "db-2 is the writer" in boreal("failover")
        boreal("restart", "--cold", "db-1")
        until(lambda: "db-1  running" in boreal("status"), "db-1 to be back")
        boreal("down")
        assert "as postgres" not in boreal("up")
        assert dev.query("select n from kept") == [(1,)]
        assert "0  pages differ" in boreal("verify")


@pytest.mark.long  # in short: tests/integration/storage_node/test_branch.py
def test_what_a_dropped_original_held_is_freed(cluster: LocalCluster) -> None:
    before = volumes(cluster)
    with clone(cluster, "twig-to-be") as original:
        original.query("create table kept as select n from generate_series(1, 1000) n")
        original.query("create table churned as select n from generate_series(1, 400) n")
        original.query(
            "do $$ begin set synchronous_commit = off; for i in 1..3000 loop "
            "update churned set n = n + 1; commit; end loop; end $$"
        )
        cluster.boreal("clone", "twig", "--from=twig-to-be")
    twig = LocalCluster(directory_of(cluster.directory, "twig"))
    until(lambda: len(volumes(cluster) - before) == 6, "the clone to need no other volume")
    assert twig.query("select count(*), max(n) from kept") == [(1000, 1000)]
    assert "0  pages differ" in cluster.boreal("verify", "--cluster=twig")
    twig.boreal("restart", "--cold", "db-1")
    assert twig.query("select count(*) from kept") == [(1000,)]
    cluster.boreal("drop", "twig", "--yes")
    until(lambda: volumes(cluster) <= before, "what was dropped to be deleted")
