"""Goal: `pi` reports the load that was sampled, at any age, within the store's bound.

Method: messages of an agent pass through the real decoder, store and handler on a simulated clock.
"""

from __future__ import annotations

import asyncio
import random
from collections import Counter
from contextlib import closing
from dataclasses import replace
from functools import partial

import pytest

from aws_api.cloudwatch import instance_metrics
from aws_api.insights import answers, queries
from aws_api.insights.folding import Limits, fold
from aws_api.insights.schema import DAY_S, HOURS
from aws_api.insights.store import InsightsStore
from aws_api.rds.attributes import set_options
from aws_api.rds.conversion import from_entry
from aws_api.wire.errors import AwsError
from bench import insights as bench
from boreal.client import insights as client
from boreal.client.aws import AwsClient
from boreal.rpc.generated.catalog_pb2 import CatalogEntry, InstanceSpec
from boreal.rpc.generated.insights_pb2 import StatementCounters, StatementStatistics
from boreal.rpc.generated.metrics_pb2 import MetricsReading
from tests.support.aws_api.insights import ID, T0, Insights, at, sessions
from tests.support.aws_api.serving import ACCESS_KEY, REGION, SECRET, serving

STATS = "db.sql_tokenized.stats"
LOCK = "Lock:tuple"


@pytest.fixture
async def pi(tmp_path, rds):
    service = Insights(tmp_path / "insights.sqlite", rds.context.inventory)
    yield service
    await service.close()


@pytest.fixture
def app(rds):
    rds.create("app", Engine="aurora-mysql")
    rds.catalog.entries["app"].spec.instances.append(InstanceSpec(name="db-1"))


def counted(**calls):
    statements = [
        StatementCounters(tokenized_id=name, counters={"calls": count, "total_time": 5 * count})
        for name, count in calls.items()
    ]
    return StatementStatistics(interval_s=60, statements=statements)


def add_mixed(pi):
    for second in range(2):
        pi.add(
            second,
            sessions(3, LOCK, "a", "1", user="ann", host="h1"),
            sessions(1, "CPU", "a", "2", user="bob", host="h1"),
            sessions(2, "Lock:relation", "b", user="bob", host="h2"),
        )


async def test_unsampled_time_is_a_gap_and_does_not_dilute_the_mean(pi):
    pi.add(0, sessions(4))
    pi.add(1)
    pi.add(130, sessions(5))
    assert await pi.series(0, 200, 1) == [{1: 4, 2: 0, 131: 5}]
    assert await pi.series(0, 200, 60) == [{60: 2, 180: 5}]
    assert await pi.loads(0, 3600, "db.wait_event.name") == {"CPU": 3}
    for function, value in {"min": 0, "max": 5, "sum": 9, "sample_count": 3}.items():
        assert await pi.series(0, 200, 300, f"db.load.{function}") == [{300: value}]


async def test_keys_are_ranked_filtered_and_partitioned(pi):
    add_mixed(pi)
    ranked = await pi.loads(0, 2, "db.sql.statement")
    assert list(ranked.items()) == [("select a1", 3), ("select b", 2), ("select a2", 1)]
    assert await pi.loads(0, 2, "db.sql.tokenized_id") == {"a": 4, "b": 2}
    assert await pi.loads(0, 2, "db.wait_event_type.name") == {"Lock": 5, "CPU": 1}
    assert await pi.loads(0, 2, "db.name") == {"Unknown": 6}
    only = {"db.user.name": "bob", "db.wait_event.type": "Lock"}
    assert await pi.loads(0, 2, "db.host.name", Filter=only) == {"h2": 2}
    assert await pi.loads(0, 2, "db.host.name", Filter={"db.user.name": "' or ''='"}) == {}
    answer = await pi.keys(0, 2, "db.sql_tokenized", PartitionBy={"Group": "db.wait_event_type"})
    assert [key["Partitions"] for key in answer["Keys"]] == [[3, 1], [2, 0]]
    by_user = {"GroupBy": {"Group": "db.user", "Limit": 1}, "Filter": {"db.host.id": "h1"}}
    assert await pi.series(0, 2, 60, **by_user) == [{60: 4}, {60: 3}]


async def test_pages_join_to_the_whole(pi):
    add_mixed(pi)
    first = await pi.keys(0, 2, "db.sql", MaxResults=2)
    second = await pi.keys(0, 2, "db.sql", MaxResults=2, NextToken=first["NextToken"])
    assert first["Keys"] + second["Keys"] == (await pi.keys(0, 2, "db.sql"))["Keys"]
    assert (len(second["Keys"]), second["NextToken"]) == (1, None)


async def test_lists_cut_a_statement_and_the_details_have_all_of_it(pi):
    text = "select 'a" + "é" * 900
    pi.add(0, sessions(), texts={"a": text})
    pi.add(1, sessions(), texts={})
    assert await pi.loads(0, 2, "db.sql.statement") == {text[:254]: 1}
    for identifier, expected in {"a": (text, "AVAILABLE"), "b": (None, "UNAVAILABLE")}.items():
        answer = await pi.call("GetDimensionKeyDetails", Group="db.sql", GroupIdentifier=identifier)
        assert [(each["Value"], each["Status"]) for each in answer["Dimensions"]] == [expected]


async def test_statistics_are_rates_over_the_counted_time(pi):
    pi.add(60, sessions(), sessions(sql="b"), statistics=counted(a=120))
    pi.add(120, sessions(), statistics=counted(a=240))
    names = [f"{STATS}.calls_per_sec.avg", f"{STATS}.avg_latency_per_call.avg"]
    for now_s, period_s in ((121, 1), (DAY_S, 3600)):
        await pi.pass_to(now_s)
        answer = await pi.keys(
            0, 121, "db.sql_tokenized", AdditionalMetrics=names, PeriodInSeconds=period_s
        )
        expected = [dict(zip(names, (3, 5), strict=True)), None]
        assert [key["AdditionalMetrics"] for key in answer["Keys"]] == expected
    group = {"Group": "db.sql_tokenized"}
    assert await pi.series(0, 121, 60, names[0], GroupBy=group) == [{60: 2, 120: 4}]


async def test_each_sample_counts_once_at_every_period_and_age(pi):
    draw, total = random.Random(1), 0
    times = sorted(draw.sample(range(2 * 3600), 150))
    for number, second in enumerate(times):
        active = [sessions(1, sql=f"s{draw.randrange(300)}", literal=f"-{n}") for n in range(5)]
        total += len(active)
        pi.add(second, *active)
        pi.add(draw.choice(times[: number + 1]), sessions(99))  # repeated after a reconnect
        if number % 10 == 0:
            await pi.pass_to(second)
    for now_s in (2 * 3600, 2 * 3600 + 600):
        await pi.pass_to(now_s)
        for period_s in (1, 60, 300, 3600, DAY_S):
            whole, cpu = await pi.series(
                0, 7200, period_s, "db.load.sum", GroupBy={"Group": "db.wait_event"}
            )
            assert (sum(whole.values()), cpu) == (total, whole)
        assert await pi.loads(7, 7100, "db.wait_event.name", PeriodInSeconds=1) == {"CPU": 5}


async def test_a_late_sample_joins_its_minute(pi):
    pi.add(0, sessions(1))
    await pi.pass_to(100)
    pi.add(1, sessions(3))
    assert await pi.series(0, 60, 60, GroupBy={"Group": "db"}) == [{60: 2}, {60: 2}]


async def test_a_clock_that_is_briefly_ahead_expires_nothing(pi):
    pi.add(0, sessions(2))
    pi.now_s = 30 * DAY_S
    await pi.store.maintain({}, settled_s=0)
    await pi.pass_to(120)
    assert await pi.loads(0, 60, "db.sql.statement") == {"select a": 2}


async def test_seconds_expire_first_and_nothing_outlasts_the_retention(pi):
    pi.add(0, sessions(2), days=31)
    pi.add(0, sessions(2), source="db-SHORT", days=31)
    await pi.pass_to(4 * 3600)
    with pytest.raises(AwsError, match=r"PeriodInSeconds 1 .* a period of 60"):
        await pi.series(0, 60, 1)
    assert await pi.loads(0, 60, "db.sql.statement") == {"select a": 2}
    await pi.pass_to(8 * DAY_S, {"db-SHORT": 7})
    assert await pi.loads(0, 60, "db.sql.statement") == {"select a": 2}
    assert not await pi.store.read(partial(queries.find_source, resource_id="db-SHORT"))
    await pi.pass_to(32 * DAY_S)
    left = "select (select count(*) from load) + count(*) from terms where source"
    assert await pi.store.read(lambda db: db.execute(left).fetchone()) == (0,)


async def test_high_cardinality_keeps_the_bound_the_total_and_the_ranking(tmp_path):
    bound_bytes, simulation = 6 << 20, bench.Simulation()
    workload = bench.Workload(sessions=5, tokenized=500, hosts=500, text_bytes=1500)
    store = InsightsStore(tmp_path / "file", lambda: simulation.now_s, bound_bytes=bound_bytes)
    times = range(bench.START_S, bench.START_S + 6 * 3600, 36)
    await simulation.run(store, workload, times)
    query = {"Metric": "db.load.sum", "GroupBy": {"Group": "db.sql_tokenized"}}
    parameters = {"MetricQueries": [query], "PeriodInSeconds": HOURS.resolution_s}
    answer = await store.read(
        partial(bench.answer, answers.resource_metrics, parameters, times[-1])
    )
    source = await store.read(lambda db: queries.find_source(db, bench.SOURCE.resource_id))
    size_bytes = await store.read(bench.file_bytes)
    await store.close()
    assert size_bytes <= bound_bytes
    assert max(source.since_s.values()) > bench.START_S, "the bound was reached"
    total, *parts = answer["MetricList"]
    assert sum(point["Value"] for point in total["DataPoints"]) == simulation.sessions
    texts = [part["Key"]["Dimensions"]["db.sql_tokenized.statement"] for part in parts]
    assert next(text for text in texts if text != "(other)").startswith("select * from table_0 ")


@pytest.mark.parametrize("hours_fill_it", [False, True])
async def test_a_full_file_gives_up_what_takes_the_room(tmp_path, hours_fill_it):
    pi = Insights(tmp_path / "file", None, bound_bytes=512 << 10)
    end_s = 200 * 3600 if hours_fill_it else 2 * 3600
    pi.add(0, sessions(), days=31)
    for second in range(3600, end_s, 3600):
        pi.add(second, sessions(sql=f"h{second}"), days=31, texts={f"h{second}": "x" * 4000})
        await pi.pass_to(second)
    for second in range(end_s, end_s + (3 if hours_fill_it else 170)):
        pi.add(second, sessions(literal=str(second)), days=31, texts={f"a{second}": "x" * 4000})
        await pi.pass_to(second)
    (hours,), (last,) = await pi.series(0, end_s, 3600), await pi.series(second - 2, second + 1, 1)
    size_bytes = await pi.store.read(bench.file_bytes)
    await pi.close()
    assert (3600 in hours, end_s in hours, len(last)) == (not hours_fill_it, True, 3)
    assert size_bytes <= 512 << 10


@pytest.mark.parametrize("seed", range(10))
def test_folding_keeps_the_total_of_each_wait_and_the_largest_row(seed):
    draw = random.Random(seed)
    sizes = [draw.randint(1, 8), *(draw.choice((1, 5, 500)) for _ in range(7))]
    rows = Counter(tuple(map(draw.randrange, sizes)) for _ in range(400))
    largest = (0, 7777, 8888, 1, 2, 3, 4, 5)
    rows[largest] = 1000
    folded = fold(rows, Limits(rows=20, tokenized=10, statements=5, least_samples=2), -1)

    def by_wait(counts):
        return Counter(row[0] for row in Counter(counts).elements())

    assert len(folded) <= 20
    assert by_wait(folded) == by_wait(rows)
    assert folded[largest] == 1000


async def test_a_full_disk_loses_samples_and_reads_go_on(pi):
    pi.add(0, sessions(2))
    await pi.store.read(lambda db: db.execute("pragma max_page_count = 1").fetchone())
    pi.add(1, *(sessions(sql="x" * 4000, literal=str(n)) for n in range(9)))
    assert await pi.series(0, 9, 1) == [{1: 2}]


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"Identifier": "main"}, "No DB instance has the DbiResourceId main"),
        ({"ServiceType": "DOCDB"}, "only the ServiceType RDS"),
        ({"StartTime": at(60)}, "earlier than EndTime"),
        ({"StartTime": at(-T0 - 1)}, "between the years"),
        ({"PeriodInSeconds": 0}, "one of 1, 60, 300"),
        ({"NextToken": "x"}, "token is invalid"),
        ({"Metric": "os.swap.in.avg"}, "lists for the type os"),
        ({"Metric": "os.memory.free.avg", "Filter": {"db.name": "x"}}, "have no dimensions"),
        ({"Metric": "db.Transactions.xact_commit.avg"}, "counters in CloudWatch"),
        ({"Metric": "db.load"}, "no metric db.load"),
        ({"Metric": "db.load.max", "Filter": {"db.name": "x"}}, "without GroupBy and Filter"),
        ({"Metric": f"{STATS}.count_star_per_sec.avg"}, "aurora-postgresql has no metric"),
        ({"Metric": f"{STATS}.calls_per_sec.avg"}, "need GroupBy db.sql_tokenized"),
        ({"GroupBy": {"Group": "db.plans"}}, "no dimension group db.plans"),
        ({"GroupBy": {"Group": "db", "Dimensions": ["db.user.name"]}}, "db has no dimension"),
        ({"Filter": {"user": "x"}}, "cannot filter by user"),
    ],
)
async def test_what_cannot_be_answered_is_refused(pi, changes, reason):
    pi.add(0, sessions())
    query = {name: changes[name] for name in changes.keys() & {"Metric", "GroupBy", "Filter"}}
    given = {"StartTime": at(0), "EndTime": at(60), **changes}
    with pytest.raises(AwsError, match=f"InvalidArgumentException: .*{reason}"):
        await pi.call(
            "GetResourceMetrics", **given, MetricQueries=[{"Metric": "db.load.avg", **query}]
        )


async def test_an_instance_without_it_names_the_command_and_describes_itself(app, pi, rds):
    instance = (await rds.context.inventory()).instance("app-db-1")
    call = partial(pi.call, Identifier=instance.resource_id)
    with pytest.raises(AwsError, match="identifier app --enable-performance-insights"):
        await pi.keys(0, 60, "db", Identifier=instance.resource_id)
    features = (await call("GetResourceMetadata"))["Features"]
    assert features == {"SQL_DIGEST_STATISTICS": {"Status": "DISABLED"}}
    metrics = (await call("ListAvailableResourceMetrics", MetricTypes=["os", STATS]))["Metrics"]
    assert metrics[0]["Metric"] == f"{STATS}.count_star_per_sec"
    (load,) = (await call("ListAvailableResourceDimensions", Metrics=["db.load"]))[
        "MetricDimensions"
    ]
    assert {each["Group"] for each in load["Groups"]} >= {g for g, *_ in client.DIMENSIONS.values()}
    with pytest.raises(AwsError, match="no analysis reports"):
        await call("CreatePerformanceAnalysisReport")


async def test_the_client_stacks_the_waits_to_the_total(pi):
    waits = [sessions(20 - n, f"IO:{n}", user="ann") for n in range(10)]
    pi.add(1, *waits, statistics=counted(a=60))
    target = client.Target(
        cluster="c",
        instance="i",
        resource_id=ID,
        engine="aurora-postgresql",
        writer=True,
        enabled=True,
    )
    async with serving(pi.handler) as url:
        variables = {"AWS_ENDPOINT_URL": url, "AWS_REGION": REGION}
        variables |= {"AWS_ACCESS_KEY_ID": ACCESS_KEY, "AWS_SECRET_ACCESS_KEY": SECRET}
        with closing(AwsClient(variables)) as aws:
            ask = partial(client.report, aws, target, 4, only={"user": "ann"}, end_s=T0 + 3)
            report = await asyncio.to_thread(ask)
            text = await asyncio.to_thread(client.statement_text, aws, target, report.top[0])
    assert (report.load, report.points) == (155, [None, None, 155, None])
    assert [wait.name for wait in report.waits] == [*(f"IO:{n}" for n in range(8)), client.OTHER]
    assert report.waits[-1].points == [None, None, 23, None]
    (row,) = report.top
    assert (row.label, row.calls_per_s, row.latency_ms) == (text, 1, 5)
    assert sum(row.waits.values()) == row.load == 155


async def test_os_counters_are_answered_beside_the_load(pi):
    entry = CatalogEntry(spec={"name": "app", "instances": [{"name": "db-1"}]})
    set_options(entry.spec, {"PerformanceInsightsEnabled": True})
    instance = replace(from_entry(entry, T0).instances[0], resource_id=ID)
    before, now = (
        MetricsReading(
            role=MetricsReading.WRITER,
            cpus=2,
            cpu_user_s=3 * step,
            meter={"totals": {"running_s": 10 * step, "cpu_s": 4 * step}},
        )
        for step in (1, 2)
    )
    pi.add(30, sessions())
    await pi.metrics.put(instance_metrics.samples(instance, before, now, T0 + 25, T0 + 30))
    for name, percent in (("user", 15), ("system", 5), ("idle", 80)):
        assert await pi.series(0, 60, 60, f"os.cpuUtilization.{name}.avg") == [{60: percent}]
