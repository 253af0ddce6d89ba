"""`python -m bench.monitoring`: transactions per second with all monitoring on, and off.

One load runs throughout, and Performance Insights, the log exports and Enhanced Monitoring are
switched on and off every few seconds. Separate runs would differ by more than the effect. The order
within each round is random, so that checkpoints do not favour one side. CloudWatch's metrics and an
alarm cannot be switched off, so the CPU time of the whole AWS service is reported too.
"""

from __future__ import annotations

import json
import math
import random
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing, contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from statistics import fmean, stdev

import click
import psutil

from bench import harness, load
from bench.mysql import sysbench
from bench.systems import Boreal
from boreal.client.aws import AwsClient
from boreal.engines import MYSQL
from boreal.errors import ProcessFailed
from boreal.local import aws, cluster
from boreal.names import FIRST
from boreal_cli.aws import serve
from lab.sessions import Session, connect

_TABLES = sysbench.Tables(count=4, rows=50_000)
_SCALE = 10
_TIMEOUT_S = 120.0
_WARM_UP_S = 10
_SWITCH_S = 1.5
"""Not measured: an agent follows a change at its next sample."""
_TRUST = {
    "Version": "2012-10-17",
    "Statement": {
        "Effect": "Allow",
        "Principal": {"Service": "monitoring.rds.amazonaws.com"},
        "Action": "sts:AssumeRole",
    },
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Workload:
    """A filled cluster of one engine."""

    boreal: Boreal
    metadata: Mapping[str, object]
    run: Callable[[], object]
    commits: str
    """A query for a counter of the load's transactions, in its last column."""
    exports: Sequence[str]


@contextmanager
def _workload(engine: str, directory: Path, clients: int, seconds: int) -> Iterator[Workload]:
    if engine == MYSQL:
        sysbench.require()
        slow = ("--setting=slow_query_log=ON", "--setting=long_query_time=1")
        with harness.fresh_mysql(directory, slow) as (_, boreal, metadata):
            sysbench.fill(boreal.target, _TABLES)
            yield Workload(
                boreal=boreal,
                metadata=metadata,
                run=partial(sysbench.run, boreal.target, _TABLES, clients=clients, seconds=seconds),
                commits="show global status like 'Com_commit'",
                exports=("error", "slowquery"),
            )
        return
    options = ("--setting=log_min_duration_statement=1s",)
    with harness.fresh_cluster(directory, options) as (binaries, boreal, metadata):
        load.fill(binaries, boreal.target, _SCALE, _TIMEOUT_S)
        arguments = ("-N", "--no-vacuum", f"--client={clients}", f"--time={seconds}")
        yield Workload(
            boreal=boreal,
            metadata=metadata,
            run=partial(load.pgbench, binaries, boreal.target, arguments, seconds + _TIMEOUT_S),
            commits="select pg_snapshot_xmax(pg_current_snapshot())::text",
            exports=("postgresql",),
        )


def _prepare(client: AwsClient) -> str:
    """Create an alarm and the monitoring role. Return the role's ARN."""
    trust = json.dumps(_TRUST)
    role = client.call("iam", "create_role", RoleName="monitoring", AssumeRolePolicyDocument=trust)
    client.call(
        "cloudwatch",
        "put_metric_alarm",
        AlarmName="connections",
        Namespace="AWS/RDS",
        MetricName="DatabaseConnections",
        Dimensions=[{"Name": "DBClusterIdentifier", "Value": FIRST}],
        Statistic="Maximum",
        Period=10,
        EvaluationPeriods=1,
        Threshold=1,
        ComparisonOperator="GreaterThanThreshold",
    )
    return str(role["Role"]["Arn"])


def _switch(client: AwsClient, role: str, exports: Sequence[str], *, on: bool) -> None:
    client.call(
        "rds",
        "modify_db_cluster",
        DBClusterIdentifier=FIRST,
        EnablePerformanceInsights=on,
        MonitoringInterval=int(on),
        **({"MonitoringRoleArn": role} if on else {}),
        CloudwatchLogsExportConfiguration={"EnableLogTypes" if on else "DisableLogTypes": exports},
    )


def _load_points(client: AwsClient, since: datetime) -> list[float]:
    """The sampled load of each second since then."""
    (instance,) = client.call("rds", "describe_db_instances")["DBInstances"]
    (found,) = client.call(
        "pi",
        "get_resource_metrics",
        ServiceType="RDS",
        Identifier=instance["DbiResourceId"],
        MetricQueries=[{"Metric": "db.load.avg"}],
        StartTime=since,
        EndTime=datetime.now(UTC),
        PeriodInSeconds=1,
    )["MetricList"]
    return [point["Value"] for point in found["DataPoints"] if "Value" in point]


def _rounds(
    workload: Workload, client: AwsClient, running: Future[object], seconds: int, session: Session
) -> Iterator[dict[str, float]]:
    """Measure until the load ends. The round in which it does is left out."""
    role, chance = _prepare(client), random.Random(1)
    service = psutil.Process(workload.boreal.pids()[aws.NAME])
    time.sleep(_WARM_UP_S)
    while True:
        found = {}
        for side in chance.sample(("on", "off"), 2):
            _switch(client, role, workload.exports, on=side == "on")
            time.sleep(_SWITCH_S)
            service.cpu_percent()
            began, before = time.monotonic(), int(session.run(workload.commits)[0][-1])
            time.sleep(seconds)
            commits = int(session.run(workload.commits)[0][-1]) - before
            found[f"{side}_tps"] = commits / (time.monotonic() - began)
            found[f"{side}_service_cpu_percent"] = service.cpu_percent()
        if running.done():
            running.result()
            return
        harness.log(f"{found['on_tps']:,.0f} tps on, {found['off_tps']:,.0f} off")
        yield found


def summary(rounds: Sequence[dict[str, float]]) -> str:
    """The geometric mean of the rounds' ratios, with its standard error."""
    logs = [math.log(each["on_tps"] / each["off_tps"]) for each in rounds]
    ratio, error = math.exp(fmean(logs)), stdev(logs) / math.sqrt(len(logs))
    on, off = (fmean(x[f"{side}_service_cpu_percent"] for x in rounds) for side in ("on", "off"))
    return (
        f"With monitoring: {ratio:.3f} x (standard error {ratio * error:.3f}, {len(logs)} rounds). "
        f"The AWS service used {on:.1f} % of a core, and {off:.1f} % without."
    )


@click.command(context_settings={"show_default": True})
@harness.engine_option
@click.option("--clients", default=8, type=click.IntRange(1, 64))
@click.option("--seconds", default=3, type=click.IntRange(1, 10), help="Of each side of a round.")
@click.option("--minutes", default=4, type=click.IntRange(2), help="Of the whole load.")
@harness.dir_option
@harness.results_option
def main(
    *, engine: str, clients: int, seconds: int, minutes: int, directory: Path, results: Path
) -> None:
    """Measure a temporary cluster with `pgbench -N` or sysbench, and write a JSON file."""
    began = datetime.now(UTC)
    with (
        harness.command_errors(),
        ThreadPoolExecutor(1) as pool,  # ends last: the load stops with the cluster
        _workload(engine, directory, clients, 60 * minutes) as workload,
        closing(AwsClient(serve(cluster.load(workload.boreal.directory)).environment)) as client,
        closing(connect(workload.boreal.dsn, 60 * minutes + _TIMEOUT_S)) as session,
    ):
        rounds = list(_rounds(workload, client, pool.submit(workload.run), seconds, session))
        if len(_load_points(client, began)) < seconds * len(rounds):
            raise ProcessFailed("Performance Insights did not sample while it was on")
        plan = {"engine": engine, "clients": clients, "seconds": seconds, "rounds": rounds}
        path = harness.write_result(results, "monitoring", {**workload.metadata, **plan})
    print(summary(rounds), f"Written to {path}", sep="\n")


if __name__ == "__main__":
    main()
