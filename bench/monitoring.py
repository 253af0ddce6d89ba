"""`python -m bench.monitoring`: transactions per second with all monitoring on, and with none.

One cluster runs both in turns. "On" is Performance Insights, every log export but the general log,
Enhanced Monitoring each second, metrics and an alarm. "Off" has no AWS service at all. The order
alternates from round to round, so that a drift of the machine or of the tables cancels out.
"""

from __future__ import annotations

import json
import math
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path
from statistics import fmean, stdev
from typing import Any

import click
import psutil

from bench import harness, load
from bench.mysql import sysbench
from bench.systems import Boreal
from boreal.client.aws import AwsClient
from boreal.engines import MYSQL
from boreal.errors import ProcessFailed
from boreal.local import aws, cluster
from boreal.local.processes import LocalProcesses
from boreal.names import FIRST
from boreal.waiting import wait_until
from boreal_cli.aws import serve

_TABLES = sysbench.Tables(count=4, rows=50_000)
_SCALE = 10
_TIMEOUT_S = 120.0
_TRUST = {
    "Version": "2012-10-17",
    "Statement": {
        "Effect": "Allow",
        "Principal": {"Service": "monitoring.rds.amazonaws.com"},
        "Action": "sts:AssumeRole",
    },
}

Load = Callable[[], float]
"""Runs one turn, and returns its transactions per second."""


@contextmanager
def _loaded(engine: str, directory: Path, clients: int, seconds: int) -> Iterator[tuple[Any, ...]]:
    """Yield a filled cluster, its `Load` and the run's metadata."""
    if engine == MYSQL:
        sysbench.require()
        slow = ("--setting=slow_query_log=ON", "--setting=long_query_time=1")
        with harness.fresh_mysql(directory, slow) as (_, boreal, metadata):
            sysbench.fill(boreal.target, _TABLES)

            def run_sysbench() -> float:
                return sysbench.run(boreal.target, _TABLES, clients=clients, seconds=seconds).tps

            yield boreal, run_sysbench, metadata
        return
    options = ("--setting=log_min_duration_statement=1s",)
    with harness.fresh_cluster(directory, options) as (binaries, boreal, metadata):
        load.fill(binaries, boreal.target, _SCALE, _TIMEOUT_S)
        arguments = ("-N", "--no-vacuum", f"--client={clients}", f"--time={seconds}")

        def run_pgbench() -> float:
            output = load.pgbench(binaries, boreal.target, arguments, seconds + _TIMEOUT_S)
            return load.parse_summary(output).tps

        yield boreal, run_pgbench, metadata


def _enable(client: AwsClient, engine: str) -> None:
    trust = json.dumps(_TRUST)
    role = client.call("iam", "create_role", RoleName="monitoring", AssumeRolePolicyDocument=trust)
    client.call(
        "rds",
        "modify_db_cluster",
        DBClusterIdentifier=FIRST,
        EnablePerformanceInsights=True,
        MonitoringInterval=1,
        MonitoringRoleArn=role["Role"]["Arn"],
        CloudwatchLogsExportConfiguration={
            "EnableLogTypes": ["error", "slowquery"] if engine == MYSQL else ["postgresql"]
        },
    )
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
        EndTime=datetime.now(UTC) + timedelta(seconds=1),
        PeriodInSeconds=1,
    )["MetricList"]
    return [point["Value"] for point in found["DataPoints"] if "Value" in point]


def _monitored(boreal: Boreal, run: Load) -> dict[str, float]:
    """One turn with the service, from its first samples on."""
    started = datetime.now(UTC)
    with closing(AwsClient(serve(cluster.load(boreal.directory)).environment)) as client:
        wait_until(
            lambda: len(_load_points(client, started)) > 1,
            timeout_s=_TIMEOUT_S,
            otherwise=lambda: ProcessFailed("Performance Insights takes no samples"),
            poll_s=0.5,
        )
        service = psutil.Process(boreal.pids()[aws.NAME])
        began, _ = datetime.now(UTC), service.cpu_percent()
        tps, cpu_percent = run(), service.cpu_percent()
        sampled = fmean(_load_points(client, began))
    LocalProcesses(boreal.directory).stop(aws.NAME)
    return {"on_tps": tps, "service_cpu_percent": cpu_percent, "sampled_load": sampled}


def _round(boreal: Boreal, run: Load, number: int) -> dict[str, float]:
    found: dict[str, float] = {}
    for monitored in (False, True) if number % 2 else (True, False):
        harness.drain(boreal)
        found |= _monitored(boreal, run) if monitored else {"off_tps": run()}
    harness.log(f"round {number + 1}: {found['on_tps']:,.0f} tps on, {found['off_tps']:,.0f} off")
    return found


def summary(rounds: Sequence[dict[str, float]]) -> str:
    """The geometric mean of the rounds' ratios, with its standard error."""
    logs = [math.log(each["on_tps"] / each["off_tps"]) for each in rounds]
    ratio, error = math.exp(fmean(logs)), stdev(logs) / math.sqrt(len(logs))
    cpu_percent = fmean(each["service_cpu_percent"] for each in rounds)
    return (
        f"With monitoring: {ratio:.3f} x (standard error {ratio * error:.3f}). "
        f"The AWS service used {cpu_percent:.1f} % of a core."
    )


@click.command(context_settings={"show_default": True})
@harness.engine_option
@click.option("--clients", default=8, type=click.IntRange(1, 64))
@click.option("--seconds", default=10, type=click.IntRange(2), help="Of each turn.")
@click.option("--rounds", default=12, type=click.IntRange(2))
@harness.dir_option
@harness.results_option
def main(
    *, engine: str, clients: int, seconds: int, rounds: int, directory: Path, results: Path
) -> None:
    """Measure a temporary cluster with `pgbench -N` or sysbench, and write a JSON file."""
    with harness.command_errors(), _loaded(engine, directory, clients, seconds) as loaded:
        boreal, run, metadata = loaded
        with closing(AwsClient(serve(cluster.load(boreal.directory)).environment)) as client:
            _enable(client, engine)
        run()  # warms the caches
        found = [_round(boreal, run, number) for number in range(rounds)]
        plan = {"engine": engine, "clients": clients, "seconds": seconds}
        path = harness.write_result(results, "monitoring", {**metadata, **plan, "rounds": found})
    print(summary(found), f"Written to {path}", sep="\n")


if __name__ == "__main__":
    main()
