"""The service `pi` on a real store and a clock that tests set."""

from __future__ import annotations

from datetime import UTC, datetime

from aws_api.cloudwatch.store import MetricStore
from aws_api.insights.samples import Source, StreamDecoder
from aws_api.insights.service import PerformanceInsights
from aws_api.insights.store import InsightsStore
from boreal.rpc.generated.insights_pb2 import ActiveSessions, InsightsSample

T0 = 1_800_000_000 // 86400 * 86400
ID = "db-ONE"


def sessions(count=1, wait="CPU", sql="a", literal="", **others):
    """Sessions that run the statement `sql`; ids are the texts without `select `."""
    return ActiveSessions(
        count=count,
        wait_type=wait.partition(":")[0],
        wait_name=wait,
        tokenized_id=sql,
        sql_id=sql + literal,
        **others,
    )


def at(offset_s):
    return datetime.fromtimestamp(T0 + offset_s, UTC)


class Insights:
    """Times are seconds after T0."""

    def __init__(self, path, inventory, **options):
        self.now_s = 0
        self.limitations = {}
        self.store = InsightsStore(path, lambda: T0 + self.now_s, **options)
        self.metrics = MetricStore(path.parent, lambda: T0 + self.now_s)
        self.handler = PerformanceInsights(self.store, self.metrics, inventory, self.limitations)
        self._decoder = StreamDecoder("aurora-postgresql")

    async def close(self):
        self.metrics.close()
        await self.store.close()

    def add(self, offset_s, *active, source=ID, days=7, **members):
        ids = {name for each in active for name in (each.sql_id, each.tokenized_id) if name}
        members.setdefault("texts", {name: f"select {name}" for name in ids})
        message = InsightsSample(time_s=T0 + offset_s, sessions=active, **members)
        origin = Source(resource_id=source, engine="aurora-postgresql", retention_days=days)
        self.store.add(origin, self._decoder.decode(message))
        self.now_s = max(self.now_s, offset_s)

    async def pass_to(self, offset_s, retention_days=None):
        self.now_s = offset_s
        await self.store.maintain(retention_days or {}, T0 + offset_s)

    async def call(self, operation, **parameters):
        return await self.handler(
            operation, {"ServiceType": "RDS", "Identifier": ID, **parameters}, None
        )

    async def series(self, start_s, end_s, period_s, metric="db.load.avg", **query):
        """Each series' values by the end of the period."""
        answer = await self.call(
            "GetResourceMetrics",
            MetricQueries=[{"Metric": metric, **query}],
            StartTime=at(start_s),
            EndTime=at(end_s),
            PeriodInSeconds=period_s,
        )
        return [
            {point["Timestamp"].timestamp() - T0: point["Value"] for point in each["DataPoints"]}
            for each in answer["MetricList"]
        ]

    async def keys(self, start_s, end_s, group, **parameters):
        given = {"Metric": "db.load.avg", "GroupBy": {"Group": group, "Limit": 25}, **parameters}
        return await self.call(
            "DescribeDimensionKeys", StartTime=at(start_s), EndTime=at(end_s), **given
        )

    async def loads(self, start_s, end_s, dimension, **parameters):
        """The load by that dimension's value, the largest first."""
        group = {"Group": dimension.rpartition(".")[0], "Dimensions": [dimension], "Limit": 25}
        answer = await self.keys(start_s, end_s, "", GroupBy=group, **parameters)
        return {key["Dimensions"][dimension]: key["Total"] for key in answer["Keys"]}
