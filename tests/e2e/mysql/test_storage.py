"""Goal: garbage collection keeps what readers and rebuilds need, and frees what was deleted.

Method: an encrypted cluster that keeps little WAL. After a collection two nodes lose their disks
under load. Then a table is dropped and the binlogs are purged, and a stopped node is checked for
their images. Last, a reader reads its old pages after another collection.
"""

from __future__ import annotations

from collections import Counter

import pytest
from click.testing import CliRunner

from boreal.engines.mysql.items import FILE_FORKS, fork_of
from boreal.engines.mysql.pages import PAGE_FORMAT
from boreal.security import encrypted_log_file
from boreal.security.log_key import LogKey
from boreal.types import parse_lsn
from lab.workloads.ledger_run import LedgerRun
from storage_node.check.node import main as check
from storage_node.index.entries import FORK_KEY_BYTES, fork_of_key
from storage_node.index.stored_index import stored_index
from tests.e2e.disks import lose_disk, whole
from tests.e2e.local import local_cluster
from tests.e2e.mysql.cluster import MysqlCluster
from tests.e2e.mysql.test_readers import (
    added_reader,
    assert_equal_to_the_writer,
    binlogs,
    fill,
    incarnation,
)
from tests.support.leaks import files_with
from tests.support.waiting import until

READERS = 1
"""It sorts this module after all that use the shared fleet."""
_RETAIN_BINLOGS = "call mysql.rds_set_configuration('binlog retention hours', {})"


def durable_lsn(cluster):
    return parse_lsn(cluster.status()["volume"]["vdl"])


def collect_garbage(cluster, lsn=None):
    """Write until every node has deleted the WAL up to `lsn`, or all that exists now."""
    lsn = lsn or durable_lsn(cluster)

    def is_deleted():
        starts = [node["log_start"] for node in cluster.status()["storage"]]
        if all(start and parse_lsn(start) > lsn for start in starts):
            return True
        cluster.run("replace into filler values (1, repeat(md5(rand()), 200000))")
        cluster.take_bundle()
        return False

    until(is_deleted, "every node to delete the WAL", timeout_s=600)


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


@pytest.fixture(scope="module")
def cluster(shared_cluster):
    """Without TLS, so that the other way for a replica to log in is tested too."""
    shared_cluster.discard()
    little_wal = ("--retain-log-mib=16", "--history-size=0")
    options = ("--engine=mysql", "--readers=0", "--encrypt", "--insecure", *little_wal)
    with local_cluster(*options, kind=MysqlCluster) as running:
        yield running


@pytest.fixture(scope="module", autouse=True)
def filled_lsn(cluster):
    cluster.run(
        _RETAIN_BINLOGS.format(1),
        "create table filler (id int primary key, b longblob)",
        "create table doomed (id int primary key, b longblob)",
        "insert into doomed values (1, repeat('x', 9000000))",
    )
    return durable_lsn(cluster)


@pytest.fixture(scope="module")
def collected(cluster, filled_lsn):
    """The cluster, once no node has the WAL that filled its tables."""
    collect_garbage(cluster, filled_lsn)
    return cluster


@pytest.mark.long  # in short: test_log_spool.py, test_mysql_shim_files.py
def test_the_logs_of_an_encrypted_cluster_are_whole_and_in_no_file(cluster):
    def logged(log_type):
        files = (cluster.directory / "db-1" / "logs").glob(f"{log_type}.log*")
        return b"".join(encrypted_log_file.read_all(path, key) for path in files)

    key = LogKey.in_directory(cluster.directory)
    cluster.boreal("settings", "general_log=1", "slow_query_log=1")
    cluster.run("set long_query_time = 0", "select 'zebrafinch'")
    cluster.boreal("settings", "--reset=general_log", "--reset=slow_query_log")
    until(lambda: all(b"zebrafinch" in logged(x) for x in ("general", "slowquery")), "both logs")
    assert "ready for connections" in cluster.boreal("logs", "db-1", "--lines=100000")
    assert files_with(cluster.directory / "db-1" / "logs", "zebrafinch") == []
    assert files_with(cluster.directory, "ready for connections") == []


@pytest.mark.long
def test_nodes_that_are_rebuilt_without_the_old_wal_have_every_page(collected):
    with LedgerRun(collected.dsn, clients=2) as clients:
        clients.progress(20)
        lose_disk(collected, "sn-3", "sn-6")
        clients.progress(20)
        whole(collected)
    assert clients.violations() == []
    collected.boreal("verify")


@pytest.mark.long
def test_a_dropped_table_and_purged_binlogs_are_freed(collected):
    ((space,),) = collected.run(
        "select space from information_schema.innodb_tables where name = 'boreal/doomed'"
    )
    forks = large_forks(collected, "sn-1")
    retained = {fork for fork in forks if fork.tablespace == FILE_FORKS}
    assert fork_of(0, space) in forks
    assert retained

    collected.run("drop table doomed", "flush binary logs", _RETAIN_BINLOGS.format("null"))
    until(lambda: len(binlogs(collected)) == 1, "the binlogs to be purged")
    collect_garbage(collected)
    assert not large_forks(collected, "sn-1") & {fork_of(0, space), *retained}
    large_forks(collected, "sn-3")
    collected.boreal("verify")


@pytest.mark.long
def test_a_reader_reads_its_old_pages_after_garbage_collection(cluster):
    """It comes last: the reader's pin keeps dropped tables for ten minutes after its removal."""
    fill(cluster, "changed", 2)
    with added_reader(cluster) as reader:
        began = incarnation(cluster, reader)
        until(lambda: cluster.instance_status("db-1").followers, "the reader's report")
        cluster.run("update changed set body = reverse(body) where id = 1")
        cluster.boreal("restart", "sn-2")
        collect_garbage(cluster)
        assert_equal_to_the_writer(cluster)
        assert incarnation(cluster, reader) == began
