"""The service Queries on real DuckDB files, with a stream that the test fills itself."""

from __future__ import annotations

import asyncio
import json
from dataclasses import dataclass, field

import pyarrow as pa

from boreal.rpc.generated import warehouse_query_pb2 as pb
from boreal.rpc.generated.warehouse_pb2 import IntegrationStatus, StreamStatus
from warehouse.model import Column, Kind, Table, TableId
from warehouse.query.limits import Limits
from warehouse.query.namespaces import Namespaces
from warehouse.query.service import QueriesService

NAMESPACE = "11111111-1111-1111-1111-111111111111"
INTEGRATION = "22222222-2222-2222-2222-222222222222"


def table(name, schema="public"):
    """With the integer columns id and amount."""
    columns = tuple(
        Column(id=number, name=each, kind=Kind.INTEGER)
        for number, each in enumerate(("id", "amount"))
    )
    return Table(
        id=TableId(f"{schema}.{name}"), schema=schema, name=name, columns=columns, key=(0,)
    )


def load(target, loaded, rows, *, publish=True):
    with target.load(loaded) as write:
        columns = [[str(row[index]) for row in rows] for index in (0, 1)]
        write(pa.record_batch(columns, names=["id", "amount"]))
    if publish:
        with target.begin() as transaction:
            transaction.publish(loaded)
            transaction.commit({"position": "secret"})


class FakeReplication:
    def __init__(self):
        stream = StreamStatus(source_database="app", state=IntegrationStatus.ACTIVE, lag_ms=7)
        self.integrations = [
            IntegrationStatus(id=INTEGRATION, name="shop", namespace=NAMESPACE, streams=[stream])
        ]
        self.stream = self.integrations[0].streams[0]
        self.refreshed = []

    def statuses(self, with_tables):
        return self.integrations

    async def refresh(self, integration, source_database, tables):
        self.refreshed = sorted(tables)


@dataclass
class Answer:
    columns: list = field(default_factory=list)
    rows: list = field(default_factory=list)
    count: int | None = None
    is_cancelled: bool = False


class Warehouse:
    def __init__(self, directory, **limits):
        # The limit of memory is the whole process's, and other tests may have used much.
        self.namespaces = Namespaces(directory, Limits(**{"memory_mib": 65536, **limits}))
        self.replication = FakeReplication()
        self.service = QueriesService(self.namespaces, self.replication)

    def target(self, name="shop"):
        return self.namespaces.target(NAMESPACE, INTEGRATION, "app", name)

    async def run(self, *sqls, database="dev", namespace=NAMESPACE, cancel=None, **parameters):
        """The answer of the last statement. `cancel` is an event."""

        async def requests():
            target = pb.QueryTarget(namespace=namespace, database=database)
            yield pb.ExecuteRequest(target=target, sqls=sqls, parameters=parameters)
            await (cancel or asyncio.Event()).wait()
            yield pb.ExecuteRequest()

        answer = Answer()
        async for event in self.service.Execute(requests(), None):
            match event.WhichOneof("event"):
                case "started":
                    answer = Answer()
                case "columns":
                    answer.columns = [(each.name, each.type) for each in event.columns.columns]
                case "rows":
                    answer.rows += map(tuple, json.loads(event.rows.json))
                case "finished":
                    answer.count = event.finished
                case "cancelled":
                    answer.is_cancelled = True
        return answer

    async def rows(self, *sqls, **options):
        return (await self.run(*sqls, **options)).rows
