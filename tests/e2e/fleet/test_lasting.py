"""Goal: a backtrack window holds its history, and a fleet's resources level off over time."""

import json
import time
from datetime import UTC, datetime, timedelta

import psutil
import pytest

from bench.workspace import stored_bytes
from boreal.engines import MYSQL, POSTGRES
from storage_node.log.compressed_file import is_compressed
from storage_node.log.volume_log import find_segments
from tests.e2e.clones import created
from tests.e2e.local import NODES, LocalCluster, local_cluster
from tests.e2e.mysql.cluster import MysqlCluster
from tests.e2e.rds import available, described, give_backtrack_window
from tests.e2e.space import MIB, await_sweeps, collect_garbage, durable_lsn, write_wal
from tests.support.aws_account import Account
from tests.support.seeds import sample
from tests.support.waiting import until

pytestmark = [pytest.mark.long, pytest.mark.timeout(3000)]

KINDS = {POSTGRES: LocalCluster, MYSQL: MysqlCluster}
NO_HISTORY = ("--history-size=0", "--retain-log-mib=16")


def history(cluster):
    return json.loads(cluster.boreal("history", "--json"))


def with_window(cluster):
    account = Account(cluster.boreal("aws-env"))
    rds = account.client("rds")
    give_backtrack_window(cluster, rds, "main", 86400)
    until(lambda: history(cluster)["window_s"] == 86400, "the window")
    cluster.query("create table steps (id int primary key)")
    return account, rds


def write_steps(cluster, size_mib):
    """The times at which the table had 0, 1, 2, ... rows."""
    times, end = [], durable_lsn(cluster) + size_mib * MIB
    while durable_lsn(cluster) < end:
        times.append(datetime.now(UTC))
        write_wal(cluster, 32)
        cluster.query(f"insert into steps values ({len(times)})")
        cluster.take_bundle()
    return times


@pytest.mark.parametrize("engine", sample("window", list(KINDS)))
def test_a_window_of_a_day_reaches_across_two_gigabytes(engine):
    with local_cluster(f"--engine={engine}", kind=KINDS[engine]) as cluster:
        _, rds = with_window(cluster)
        times = write_steps(cluster, 2100)
        (log,) = cluster.directory.glob("sn-1/volumes/*/log")
        until(lambda: is_compressed(list(find_segments(log).values())[8]), "compression", 900)
        for count in (len(times) - 1, 1, len(times) // 2):
            assert described(rds, "main")["EarliestBacktrackTime"] <= times[0]
            began = time.monotonic()
            rds.backtrack_db_cluster(DBClusterIdentifier="main", BacktrackTo=times[count])
            available(rds, "main")
            assert cluster.query("select count(*), max(id) from steps") == [(count, count)]
            print(f"to step {count} of {len(times)}: {time.monotonic() - began:.1f} s")
        assert not history(cluster)["window_shortened"]


def test_a_window_that_the_limit_shortens_says_so():
    with local_cluster(*NO_HISTORY, "--backtrack-wal-limit=128MB") as cluster:
        account, rds = with_window(cluster)
        times = write_steps(cluster, 256)
        until(lambda: history(cluster)["window_shortened"], "the report")
        assert "--backtrack-wal-limit" in cluster.boreal("history")
        until(lambda: "backtrack_window_shortened" in [x["kind"] for x in cluster.events()])
        assert times[0] < described(rds, "main")["EarliestBacktrackTime"] < datetime.now(UTC)

        def highest(name):
            points = account.client("cloudwatch").get_metric_statistics(
                Namespace="AWS/RDS",
                MetricName=name,
                Dimensions=[{"Name": "DBClusterIdentifier", "Value": "main"}],
                StartTime=times[0] - timedelta(minutes=5),
                EndTime=datetime.now(UTC) + timedelta(minutes=5),
                Period=60,
                Statistics=["Maximum"],
            )["Datapoints"]
            return max((point["Maximum"] for point in points), default=0)

        until(lambda: highest("BacktrackWindowAlert") == 1, "the alert")
        assert 0 < highest("BacktrackWindowActual") < 60


def resources(cluster):
    """Of the storage nodes and the control plane: MiB of disk and of memory, and open files."""
    nodes = [psutil.Process(cluster.pid(name)) for name in NODES]
    pages = [child for node in nodes for child in node.children(recursive=True)]
    processes = [*nodes, *pages, psutil.Process(cluster.pid("control"))]
    return (
        sum(stored_bytes(cluster.directory / name) for name in (*NODES, "control")) // MIB,
        sum(each.memory_info().rss - each.memory_info().shared for each in processes) // MIB,
        sum(each.num_fds() for each in processes),
    )


def test_disk_memory_and_open_files_level_off():
    """It finds a leak of 2 % in each round. With fewer rounds, the bound would have to be lower."""
    noise = "(select string_agg(md5(random()::text || id || n), '') from generate_series(1, 30) n)"
    with local_cluster(*NO_HISTORY) as cluster:
        cluster.query(
            "create table t as select id, 0 as day, '' as body from generate_series(1, 6000) id"
        )
        used = []
        for day in range(1, 31):
            cluster.boreal("snapshot", f"day{day}")
            cluster.query(f"update t set day = {day}, body = {noise}")
            cluster.query("vacuum t" if day % 3 else "vacuum full t")
            with created(cluster, "copy", verb="clone") as clone:
                assert clone.query("select day, count(*) from t group by 1") == [(day, 6000)]
            if day > 3:
                cluster.boreal("drop", f"day{day - 3}", "--yes")
            collect_garbage(cluster)
            await_sweeps(cluster)
            used.append(resources(cluster))
            print(f"round {day}: {used[-1]}", flush=True)
        for values in zip(*used, strict=True):
            assert sum(values[20:]) < 1.15 * sum(values[10:20])
        with created(cluster, "old", "--snapshot=day28", verb="restore") as old:
            assert old.query("select day, count(*) from t group by 1") == [(27, 6000)]
