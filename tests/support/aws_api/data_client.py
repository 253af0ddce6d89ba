"""A client of the Data API in front of a real server, shared by its tests."""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from typing import Any

import pytest

from aws_api.data.api import DataApi
from aws_api.data.limits import Limits
from aws_api.data.postgres.target import PostgresTarget
from aws_api.wire import responses
from aws_api.wire.errors import AwsError
from aws_api.wire.model import service
from tests.support.stock_postgres import StockPostgres

_MEMBERS = {str: "stringValue", bool: "booleanValue", int: "longValue", float: "doubleValue"}


def parameter(name: str, value: object, hint: str | None = None) -> dict[str, Any]:
    """A SqlParameter; None is NULL, bytes are a blob, and a dictionary is a Field as it is."""
    field: object = {"isNull": True} if value is None else value
    if isinstance(value, bytes):
        field = {"blobValue": value}
    elif type(value) in _MEMBERS:
        field = {_MEMBERS[type(value)]: value}
    return {"name": name, "value": field} | ({"typeHint": hint} if hint else {})


class Clock:
    """A simulated clock."""

    def __init__(self) -> None:
        self.now_s = 1000.0

    def __call__(self) -> float:
        return self.now_s


class DataClient:
    """Calls the API as boto3 would, and checks each answer against botocore's model."""

    def __init__(self, api: DataApi, clock: Clock) -> None:
        self.api = api
        self.clock = clock
        self.arns = {"resourceArn": "arn:aws:rds:eu-north-1:1:cluster:c", "secretArn": "arn:s"}

    async def call(self, operation: str, **parameters: Any) -> Mapping[str, Any]:
        answer = await self.api(operation, self.arns | parameters, None)
        responses.answer(
            service("rds-data"), operation, answer, "id"
        )  # raises if it cannot be sent
        return answer

    async def execute(self, sql: str, *parameters: Any, **options: Any) -> Mapping[str, Any]:
        return await self.call("ExecuteStatement", sql=sql, parameters=parameters, **options)

    async def row(self, sql: str, *parameters: Any, **options: Any) -> list[Any]:
        """The only record, with each value out of its Field; NULL is None."""
        (record,) = (await self.execute(sql, *parameters, **options))["records"]
        return [None if "isNull" in field else next(iter(field.values())) for field in record]

    async def refusal(self, sql: str, *parameters: Any, **options: Any) -> tuple[str, str]:
        """The code and message of the error that the statement must be answered with."""
        with pytest.raises(AwsError) as caught:
            await self.execute(sql, *parameters, **options)
        return caught.value.code, caught.value.message

    async def begin(self) -> str:
        transaction_id: str = (await self.call("BeginTransaction"))["transactionId"]
        return transaction_id


@asynccontextmanager
async def data_client(
    server: StockPostgres, *, strict: bool = False, **limits: Any
) -> AsyncIterator[DataClient]:
    """An API of its own, closed at the end. A database `nowhere` leads to no server."""

    async def databases(resource_arn: str, secret_arn: str, database: str) -> PostgresTarget:
        if resource_arn == "arn:unknown":
            raise AwsError("HttpEndpointNotEnabledException", f"not enabled for {resource_arn}")
        host = "/nowhere" if database == "nowhere" else server.socket_directory
        dsn = f"host={host} port=5432 user=postgres dbname={database or 'postgres'}"
        return PostgresTarget(dsn=dsn, name=secret_arn, strict=strict)

    clock = Clock()
    api = DataApi(databases, limits=Limits(**limits), clock=clock)
    try:
        yield DataClient(api, clock)
    finally:
        await api.close()
