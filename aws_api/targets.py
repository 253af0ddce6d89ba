"""Which database a call of the Data API is about, and as whom it asks."""

from __future__ import annotations

import asyncio

from psycopg.conninfo import make_conninfo

from aws_api import names
from aws_api.data.pool import Target
from aws_api.rds import master
from aws_api.rds.context import AVAILABLE, RdsContext
from aws_api.records import Cluster
from aws_api.secrets import store
from aws_api.wire.errors import AwsError
from boreal.names import DATABASE


async def target(context: RdsContext, resource_arn: str, secret_arn: str, database: str) -> Target:
    """Where to connect. AwsError as the Data API has it."""
    record = context.records.get(Cluster, names.plain(resource_arn))
    if record is None or not resource_arn.startswith("arn:"):
        raise AwsError("BadRequestException", f"HttpEndpoint is not found for {resource_arn}")
    if not context.has_data_api(record):
        raise AwsError(
            "HttpEndpointNotEnabledException",
            f"HttpEndpoint is not enabled for cluster {record.name}. Please enable HttpEndpoint "
            "using RDS console or EnableHttpEndpoint, or ModifyDBCluster.",
        )
    if record.status == "stopped" or not context.instances_of(record.name):
        raise AwsError("DatabaseUnavailableException", f"{record.name} has no instance that runs.")
    if record.status not in {AVAILABLE, "failing-over", "backtracking", "modifying"}:
        raise AwsError("InvalidResourceStateException", f"{record.name} is {record.status}.")
    await master.sync_password(context, record.name)
    try:
        who = store.credentials(context.records, secret_arn)
    except AwsError as error:
        raise AwsError("SecretsErrorException", error.message) from error
    name = database or record.database or DATABASE
    dsn = make_conninfo(
        await asyncio.to_thread(context.fleet.dsn, record.home),
        user=who["username"],
        password=who["password"],
        dbname=name,
        application_name="rds-data",
    )
    return Target(dsn=dsn, name=name)
