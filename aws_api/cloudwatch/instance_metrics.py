"""Derives an instance's metrics in AWS/RDS from two readings of its agent. Pure.

A metric whose inputs are missing, or were reset between the readings, gets no sample.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final, NamedTuple

from aws_api.cloudwatch import os_counters
from aws_api.cloudwatch.model import RDS, Rollup, Sample, StatisticSet
from aws_api.rds.resources import SERVERLESS, Cluster, Instance
from aws_api.rds.restore_windows import Window
from boreal.model.capacity import ACU_CPUS, ACU_MIB, COMMON_MAX_ACU, STEP_ACU
from boreal.rpc.generated.metrics_pb2 import MetricsReading

_SHORTEST_S: Final = 0.5
"""The shortest interval over which rates are computed. CPU time advances in ticks of 10 ms, so
rates over less time would be noise.
"""


@dataclass(frozen=True, slots=True)
class _Ratio:
    """A metric defined as the increase of some counters, divided by that of others or by the
    time.
    """

    name: str
    unit: str
    counted: tuple[str, ...]
    per: tuple[str, ...] = ()
    scale: float = 1.0


def _rate(name: str, *counters: str, unit: str = "Count/Second") -> _Ratio:
    return _Ratio(name, unit, counters)


def _statements(*kinds: str) -> tuple[str, ...]:
    return tuple(f"boreal_mysql_statements_total {kind}" for kind in kinds)


def _hit_ratio(engine: str) -> _Ratio:
    hit, read = (f"boreal_{engine}_blocks_total {found}" for found in ("hit", "read"))
    return _Ratio("BufferCacheHitRatio", "Percent", (hit,), (hit, read), 100)


_RATIOS: Final = (
    _rate("CommitThroughput", "boreal_postgres_transactions_total commit"),
    _rate("CommitThroughput", "boreal_mysql_write_commits_total"),
    _Ratio(
        "CommitLatency",
        "Milliseconds",
        ("boreal_commit_latency_seconds_sum",),
        ("boreal_commit_latency_seconds_count",),
        1000,
    ),
    _hit_ratio("postgres"),
    _hit_ratio("mysql"),
    _rate("Deadlocks", "boreal_server_deadlocks_total"),
    _rate("ReadIOPS", "boreal_read_ios_total"),
    _rate("ReadThroughput", "boreal_read_io_bytes_total", unit="Bytes/Second"),
    _Ratio(
        "ReadLatency", "Seconds", ("boreal_read_call_seconds_total",), ("boreal_read_calls_total",)
    ),
    _rate("WriteIOPS", "boreal_write_ios_total"),
    _rate("WriteThroughput", "boreal_write_io_bytes_total", unit="Bytes/Second"),
    _Ratio(
        "WriteLatency",
        "Seconds",
        ("boreal_write_group_seconds_total",),
        ("boreal_write_groups_total",),
    ),
    _rate("Queries", "boreal_mysql_queries_total"),
    _rate("SelectThroughput", *_statements("select")),
    _rate("InsertThroughput", *_statements("insert")),
    _rate("UpdateThroughput", *_statements("update")),
    _rate("DeleteThroughput", *_statements("delete")),
    _rate("DMLThroughput", *_statements("insert", "update", "delete")),
    _rate("DDLThroughput", *_statements("ddl")),
)
_LEVELS: Final = {
    "boreal_server_clients": ("DatabaseConnections", "Count"),
    "boreal_server_uptime_seconds": ("EngineUptime", "Seconds"),
    "boreal_postgres_oldest_xid_age": ("MaximumUsedTransactionIDs", "Count"),
    "boreal_mysql_history_length": ("RollbackSegmentHistoryListLength", "Count"),
}
_READER_LAG: Final = "boreal_reader_lag_seconds"
_ABORTED: Final = "boreal_mysql_aborted_clients_total"

WANTED: Final = sorted(
    {_READER_LAG, _ABORTED, *_LEVELS, *(x for each in _RATIOS for x in each.counted + each.per)}
)
"""The names of the values to request from an agent in each reading."""


class _Value(NamedTuple):
    name: str
    unit: str
    value: float
    weight: float = 1.0
    rollup: Rollup = Rollup.MEAN
    time_s: float | None = None
    """The Unix time of this metric value; None to use the timestamp of the sampling period."""


def samples(
    instance: Instance,
    before: MetricsReading | None,
    now: MetricsReading,
    time_s: float,
    read_s: float,
) -> list[Sample]:
    """Derive an instance's samples from its agent's reading `now`.

    `before` is the previous reading of the same agent, if it is recent. `time_s` is within the
    period between the two, and `read_s` is that period's end.
    """
    if now.role == MetricsReading.NONE:
        return []
    found = list(_levels(now))
    seconds = now.meter.totals.running_s - before.meter.totals.running_s if before else 0
    if before and before.meter.run == now.meter.run and seconds >= _SHORTEST_S:
        found += _load(instance, before, now, seconds, read_s)
        if (before.incarnation, before.role) == (now.incarnation, now.role):
            found += _rates(before, now, seconds)
    role = MetricsReading.Role.Name(now.role)
    shown = [_sample(instance, role, each, time_s) for each in found]
    if instance.monitoring.insights:
        counters = os_counters.values({each.name: each.value for each in found}, before, now)
        shown += (_counter(instance, name, value, time_s) for name, value in counters)
    return shown


def _counter(instance: Instance, name: str, value: float, time_s: float) -> Sample:
    metric = os_counters.metric_of(name, instance.resource_id)
    return Sample(
        namespace=metric.namespace,
        name=name,
        dimension_sets=(metric.dimensions,),
        unit="None",
        time_s=time_s,
        values=StatisticSet.of(value),
    )


def paused_samples(instance: Instance, seconds: float, time_s: float) -> list[Sample]:
    """The samples that Aurora reports for `seconds` during which a serverless instance was
    paused.
    """
    if not is_serverless(instance):
        return []
    role = "WRITER" if instance.cluster.writer == instance.spec.name else "READER"
    values = [_Value("CPUUtilization", "Percent", 0, seconds), *_capacity(0, 1, seconds)]
    return [_sample(instance, role, each, time_s) for each in values]


def backtrack_samples(cluster: Cluster, history: Window, time_s: float) -> list[Sample]:
    """The samples of how far a cluster can backtrack. Aurora reports them for the writer."""
    window_s = cluster.spec.backtrack_window_s
    actual_s = min((history.end - history.start).total_seconds(), window_s)
    values = (
        _Value("BacktrackWindowActual", "None", actual_s / 60),  # CloudWatch has no unit Minutes
        _Value("BacktrackWindowAlert", "Count", int(history.is_shortened and actual_s < window_s)),
    )
    writers = (each for each in cluster.instances if each.spec.name == cluster.writer)
    return [_sample(writer, "WRITER", value, time_s) for writer in writers for value in values]


def is_serverless(instance: Instance) -> bool:
    """Whether an instance has the class db.serverless, and so is billed by capacity units."""
    return bool(instance.options["DBInstanceClass"] == SERVERLESS)


def equivalent_acu(cpus: float, memory_bytes: int) -> float:
    """The least capacity, in ACUs, that provides this much CPU and memory.

    It stands in for the capacity of an instance that has neither a size nor a range, such as
    those of plain `boreal up`: RDS describes it as db.serverless, but it does not scale.
    """
    needed = max(cpus / ACU_CPUS, memory_bytes / (ACU_MIB << 20), STEP_ACU)
    return min(math.ceil(needed / STEP_ACU) * STEP_ACU, COMMON_MAX_ACU)


def _sample(instance: Instance, role: str, value: _Value, time_s: float) -> Sample:
    cluster = ("DBClusterIdentifier", instance.cluster.name)
    return Sample(
        namespace=RDS,
        name=value.name,
        dimension_sets=(
            (("DBInstanceIdentifier", instance.name),),
            (cluster,),
            (cluster, ("Role", role)),
        ),
        unit=value.unit,
        time_s=value.time_s or time_s,
        values=StatisticSet.of(value.value, value.weight),
        rollup=value.rollup,
    )


def _levels(now: MetricsReading) -> Iterator[_Value]:
    for source, (name, unit) in _LEVELS.items():
        if source in now.values:
            yield _Value(name, unit, now.values[source], rollup=Rollup.PEAK)
    yield _Value("FreeableMemory", "Bytes", max(0, now.memory_limit_bytes - now.memory_bytes))
    if _READER_LAG in now.values:
        yield _Value("AuroraReplicaLag", "Milliseconds", 1000 * now.values[_READER_LAG])
    if lags_s := now.follower_lag_s:
        yield _Value("AuroraReplicaLagMaximum", "Milliseconds", 1000 * max(lags_s))
        yield _Value("AuroraReplicaLagMinimum", "Milliseconds", 1000 * min(lags_s))


def _load(
    instance: Instance, before: MetricsReading, now: MetricsReading, seconds: float, read_s: float
) -> Iterator[_Value]:
    cpus = max(0, now.meter.totals.cpu_s - before.meter.totals.cpu_s) / seconds
    # A local instance's agent is not throttled, so the two together can exceed the size.
    yield _Value("CPUUtilization", "Percent", min(100, 100 * cpus / now.cpus), seconds)
    if now.capacity_acu:
        yield from _each_second(now, seconds, read_s)
    elif is_serverless(instance):
        yield from _capacity(equivalent_acu(cpus, now.memory_bytes), COMMON_MAX_ACU, seconds)


def _each_second(now: MetricsReading, seconds: float, read_s: float) -> Iterator[_Value]:
    """Yield the serverless capacity metrics for each of the last `seconds` before `read_s`, as far
    as the agent has kept its capacity history.
    """
    newest_first = [*reversed(now.recent_capacity_acu)] or [now.capacity_acu]
    last_s = round(read_s) - 1
    for age_s, units in enumerate(newest_first[: round(seconds)]):
        yield from _capacity(units, now.max_capacity_acu, 1, last_s - age_s)


def _capacity(
    units: float, maximum: float, seconds: float, time_s: float | None = None
) -> Iterator[_Value]:
    """The values of ServerlessDatabaseCapacity and ACUUtilization for a capacity.

    Aurora reports both every second, so a sample counts once for each of `seconds`.
    """
    yield _Value("ServerlessDatabaseCapacity", "Count", units, seconds, Rollup.EACH, time_s)
    used = min(100, 100 * units / maximum)  # the maximum may have been lowered since
    yield _Value("ACUUtilization", "Percent", used, seconds, Rollup.EACH, time_s)


def _rates(before: MetricsReading, now: MetricsReading, seconds: float) -> Iterator[_Value]:
    grown = {
        name: value - before.values[name]
        for name, value in now.values.items()
        if name in before.values and value >= before.values[name]
    }
    for ratio in _RATIOS:
        if all(name in grown for name in ratio.counted + ratio.per):
            weight = sum(grown[name] for name in ratio.per) if ratio.per else seconds
            if weight > 0:
                total = ratio.scale * sum(grown[name] for name in ratio.counted)
                yield _Value(ratio.name, ratio.unit, total / weight, weight)
    if _ABORTED in grown:
        yield _Value("AbortedClients", "Count", grown[_ABORTED], rollup=Rollup.TOTAL)
