"""Performance Insights finds the statement and the wait that cause a known load.

Real clusters of both engines run `workload.py`; AWS's command line, boto3 and `boreal top` ask.
"""

from __future__ import annotations

import json
import os
import pty
import signal
import subprocess
from datetime import UTC, datetime, timedelta

import pytest

from boreal.local.cluster import directory_of
from boreal.rpc.generated.catalog_pb2 import ClusterState
from tests.e2e.local import BOREAL, LocalCluster
from tests.e2e.monitoring import workload
from tests.support.waiting import TIMEOUT_S, until

pytestmark = pytest.mark.monitoring

WINDOW_S = 6


def top(fleet, cluster, *options):
    output = fleet.boreal("top", f"--cluster={cluster}", "--json", *options)
    return json.loads(output[output.index("{") :])  # standard error repeats --window


def loads_since(pi, resource_id, start):
    """The load of each sampled second, by its end."""
    answer = pi.get_resource_metrics(
        ServiceType="RDS",
        Identifier=resource_id,
        MetricQueries=[{"Metric": "db.load.avg"}],
        StartTime=start,
        EndTime=datetime.now(UTC) + timedelta(seconds=2),
        PeriodInSeconds=1,
    )
    return {point["Timestamp"]: point["Value"] for point in answer["MetricList"][0]["DataPoints"]}


def await_samples(pi, resource_id, count=1):
    """Return the time from which that many new samples exist."""
    start = datetime.now(UTC).replace(microsecond=0) + timedelta(seconds=2)
    until(lambda: len(loads_since(pi, resource_id, start)) >= count, "samples")
    return start


def test_the_right_statement_and_wait_rank_first(fleet, account, database):
    database.modify(EnablePerformanceInsights=True)
    pi, writer = account.client("pi"), database.writer()
    resource_id = writer["DbiResourceId"]
    with workload.known_load(fleet, database):
        start = await_samples(pi, resource_id, WINDOW_S + 1)
        end = datetime.now(UTC)
        shown = top(fleet, database.name, f"--window={WINDOW_S}")

    def keys(group):
        return account.aws(
            f"pi describe-dimension-keys --service-type RDS --identifier {resource_id}"
            f" --start-time {start.isoformat()} --end-time {end.isoformat()}"
            f" --metric db.load.avg --group-by Group={group}"
        )["Keys"]

    statements, waits = keys("db.sql_tokenized"), keys("db.wait_event")
    assert workload.SLOW_MARK in statements[0]["Dimensions"]["db.sql_tokenized.statement"]
    assert statements[0]["Total"] == pytest.approx(workload.SLOW_SESSIONS, rel=0.1)
    assert waits[0]["Dimensions"]["db.wait_event.name"] == workload.COMMIT_WAIT[database.engine]
    assert sum(key["Total"] for key in waits) == pytest.approx(workload.ACTIVE_SESSIONS, rel=0.1)

    assert shown["instance"] == writer["DBInstanceIdentifier"]
    assert workload.SLOW_MARK in shown["top"][0]["label"]
    assert shown["waits"][0]["name"] == workload.COMMIT_WAIT[database.engine]
    assert shown["load"] == pytest.approx(workload.ACTIVE_SESSIONS, rel=0.1)
    (queue,) = (row for row in shown["top"] if workload.LOCKED_MARK in row["label"])
    assert queue["load"] == pytest.approx(workload.LOCKED_SESSIONS, rel=0.1)
    assert all(name.startswith(workload.LOCK_WAIT[database.engine]) for name in queue["waits"])

    def highest(metric):
        points = account.client("cloudwatch").get_metric_statistics(
            Namespace="AWS/RDS",
            MetricName=metric,
            Dimensions=[{"Name": "DBInstanceIdentifier", "Value": writer["DBInstanceIdentifier"]}],
            StartTime=start - timedelta(seconds=10),
            EndTime=end + timedelta(seconds=10),
            Period=10,
            Statistics=["Average"],
        )["Datapoints"]
        return max((point["Average"] for point in points), default=0)

    until(lambda: highest("DBLoadNonCPU") >= workload.SLOW_SESSIONS, "the load in CloudWatch")


def test_samples_outlive_a_failover_and_their_instance(fleet, account, postgres):
    postgres.modify(EnablePerformanceInsights=True)
    pi, former = account.client("pi"), postgres.writer()
    start = await_samples(pi, former["DbiResourceId"])
    before = loads_since(pi, former["DbiResourceId"], start)
    with postgres.reader() as successor:
        fleet.boreal("failover")
        await_samples(pi, postgres.writer()["DbiResourceId"])
        await_samples(pi, former["DbiResourceId"])
        assert top(fleet, "main")["instance"] == successor
        assert not top(fleet, "main", f"--instance={former['DBInstanceIdentifier']}")["writer"]
    until(lambda: len(postgres.describe()["DBClusterMembers"]) == 1, "the former writer to go")
    assert before.items() <= loads_since(pi, former["DbiResourceId"], start).items()


def test_top_enables_it_and_the_cluster_still_pauses(fleet, account):
    fleet.boreal("create", "sleepy")
    try:
        sleepy = LocalCluster(directory_of(fleet.directory, "sleepy"))
        refusal = fleet.boreal("top", "--cluster=sleepy", check=False)
        assert "--db-cluster-identifier sleepy --enable-performance-insights" in refusal
        fleet.boreal("top", "--cluster=sleepy", "--enable")
        until(lambda: top(fleet, "sleepy")["load"], "a sample")

        def pause_soon(spec):
            spec.pause_after_s = 1

        sleepy.catalog(lambda catalog: catalog.update("sleepy", pause_soon))
        until(lambda: sleepy.entry().state.phase == ClusterState.PAUSED, "the cluster to pause")
        assert top(fleet, "sleepy")["load"] is not None
        assert sleepy.entry().state.phase == ClusterState.PAUSED
    finally:
        fleet.boreal("drop", "sleepy", "--yes")


def test_top_runs_in_a_terminal_until_ctrl_c(fleet, postgres):
    postgres.modify(EnablePerformanceInsights=True)
    ours, theirs = pty.openpty()
    os.set_blocking(ours, False)
    with os.fdopen(ours, "rb", buffering=0) as screen, os.fdopen(theirs, "wb") as terminal:
        process = subprocess.Popen(
            [BOREAL, "top", f"--data-dir={fleet.directory}"],
            env={**os.environ, "TERM": "xterm-256color"},
            stdin=subprocess.DEVNULL,
            stdout=terminal,
            stderr=terminal,
        )
        shown = bytearray()

        def output():
            shown.extend(screen.read(1 << 16) or b"")
            return shown

        try:
            until(lambda: output().count(b"active sessions") >= 2, "two screens")
            process.send_signal(signal.SIGINT)
            until(lambda: output() and process.poll(), "its end")
        finally:
            process.kill()
            process.wait(TIMEOUT_S)
        assert process.returncode == 0
        assert b"\x1b[?1049l" in output(), "it returns to the former screen"
        assert b"Traceback" not in shown
