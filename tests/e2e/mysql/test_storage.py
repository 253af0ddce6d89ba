"""Goal: a MySQL volume's storage is rebuilt after garbage collection, and frees what was deleted.

Method: an encrypted cluster that keeps little WAL. Two nodes lose their disks under load. Then a
table is dropped and the binlogs are purged, and a stopped node is checked for their images.
"""

from __future__ import annotations

from collections import Counter

import pytest
from click.testing import CliRunner

from boreal.engines.mysql.items import FILE_FORKS, fork_of
from boreal.engines.mysql.pages import PAGE_FORMAT
from boreal.types import parse_lsn
from lab.workloads.ledger_run import LedgerRun
from storage_node.check.node import main as check
from storage_node.index.entries import FORK_KEY_BYTES, fork_of_key
from storage_node.index.page_index import stored_index
from tests.e2e.local import local_cluster
from tests.e2e.mysql.cluster import MysqlCluster
from tests.e2e.test_lost_disk import lose_disk, whole
from tests.support.waiting import until

_RETAIN_BINLOGS = "call mysql.rds_set_configuration('binlog retention hours', {})"


def collect_garbage(cluster):
    """Write until every node has deleted the WAL that exists now."""
    written = parse_lsn(cluster.status()["volume"]["vdl"])

    def collected():
        cluster.run("replace into filler values (1, repeat(md5(rand()), 200000))")
        cluster.take_bundle()
        starts = [node["log_start"] for node in cluster.status()["storage"]]
        return all(start and parse_lsn(start) > written for start in starts)

    until(collected, "every node to delete the WAL", timeout_s=600)


def large_forks(cluster, node):
    """The forks of which a node has over 100 images. The node also passes the offline check."""
    cluster.boreal("kill", node)
    home = cluster.directory / node
    with stored_index(next(home.glob("volumes/*/pages/index")), PAGE_FORMAT) as index:
        images = Counter(fork_of_key(image.key[:FORK_KEY_BYTES]) for image in index.images())
    key = cluster.directory / "master-key"
    result = CliRunner().invoke(check, [str(home), f"--master-key={key}"])
    assert result.exit_code == 0, result.output
    cluster.boreal("restart", node)
    return {fork for fork, count in images.items() if count > 100}


@pytest.mark.long
@pytest.mark.timeout(1200)
def test_rebuilt_nodes_have_every_page_and_free_what_was_deleted():
    options = ("--engine=mysql", "--encrypt", "--retain-log-mib=16", "--history-size=0")
    with local_cluster(*options, kind=MysqlCluster) as cluster:
        ((space,),) = cluster.run(
            _RETAIN_BINLOGS.format(1),
            "create table filler (id int primary key, b longblob)",
            "create table doomed (id int primary key, b longblob)",
            "insert into doomed values (1, repeat('x', 9000000))",
            "select space from information_schema.innodb_tables where name = 'boreal/doomed'",
        )
        collect_garbage(cluster)
        forks = large_forks(cluster, "sn-1")
        binlogs = {fork for fork in forks if fork.tablespace == FILE_FORKS}
        assert fork_of(0, space) in forks
        assert binlogs

        with LedgerRun(cluster.dsn, clients=2) as clients:
            clients.progress(20)
            lose_disk(cluster, "sn-3", "sn-6")
            clients.progress(20)
            whole(cluster)
        assert clients.violations() == []
        cluster.boreal("verify")

        cluster.run("drop table doomed", "flush binary logs", _RETAIN_BINLOGS.format("null"))
        until(lambda: len(cluster.query("show binary logs")) == 1, "the binlogs to be purged")
        collect_garbage(cluster)
        assert not large_forks(cluster, "sn-1") & {fork_of(0, space), *binlogs}
        large_forks(cluster, "sn-3")
        cluster.boreal("verify")
