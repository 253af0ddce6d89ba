"""Goal: a minor upgrade of MySQL under load loses nothing, and neither does the way back.

Method: a fleet of its own moves between two of conda-forge's builds, under the lab's ledger. Each
way has a reader and a writer of different versions, and a start that rebuilds the `sys` schema.
"""

from __future__ import annotations

import pymysql
import pytest

from boreal.engines.mysql.installation import BUNDLED_VERSION, obtain
from boreal.operations.lifecycle import kill_all
from compute_node.config import ADMIN
from lab.workloads.ledger_run import LedgerRun
from tests.e2e.local import local_cluster
from tests.e2e.mysql.cluster import MysqlCluster, rows
from tests.support.engine_builds import OLDER_MYSQL

pytestmark = pytest.mark.long


@pytest.mark.expects("restart", "failover")
def test_there_and_back():
    options = ("--engine=mysql", "--readers=1", f"--mysql={obtain(OLDER_MYSQL).home}")
    with local_cluster(*options, kind=MysqlCluster) as shop:
        shop.boreal("engines", "add", BUNDLED_VERSION)
        for version in (BUNDLED_VERSION, OLDER_MYSQL):
            with LedgerRun(shop.dsn, clients=2, rate=50, timeout_s=5) as ledger:
                ledger.progress()
                shop.boreal("upgrade", f"--to={version}", "--allow-downgrade", timeout_s=600)
                ledger.progress(5)
            print(f"writes stalled for {ledger.longest_stall_s():.2f} s")
            assert ledger.violations() == []
            shop.await_replay()
            for dsn in map(shop.dsn_of, shop.instances):
                assert shop.query("select @@innodb_version", dsn) == [(version,)]
                assert shop.gtids(dsn) == shop.gtids()
        shop.boreal("verify")


@pytest.mark.expects("restart", "failover")
def test_the_system_tables_are_upgraded_after_a_crash():
    """An interrupted upgrade leaves such a transaction, whose locks the next one would wait for."""
    older = f"--mysql={obtain(OLDER_MYSQL).home}"
    with local_cluster("--engine=mysql", older, kind=MysqlCluster) as shop:
        socket = str(shop.directory / "db-1/run/mysql")
        with pymysql.connect(unix_socket=socket, user=ADMIN, autocommit=False) as admin:
            rows(admin, "update mysql.db set Drop_priv = 'Y'")
            shop.run("create table kept (n int primary key)", "insert into kept values (1)")
            kill_all(shop.directory)
        shop.up("--mysql=bundled")
        assert shop.query("select n, @@innodb_version from kept") == [(1, BUNDLED_VERSION)]
        shop.boreal("restart", "db-1")  # the function tells the state at the server's start
        with pymysql.connect(unix_socket=socket, user=ADMIN) as admin:
            assert rows(admin, "select aurora_upgrade_pending()") == [("0",)]
