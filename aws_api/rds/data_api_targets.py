"""Resolution of a Data API call's ARNs to a database connection."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace

from aws_api import names
from aws_api.data.interface import Target
from aws_api.data.mysql.target import MysqlTarget
from aws_api.data.postgres.target import PostgresTarget
from aws_api.engines.postgres_master_user import dsn
from aws_api.rds import master_user
from aws_api.rds.attributes import fields_of
from aws_api.rds.context import RdsContext
from aws_api.rds.inventory import Inventory
from aws_api.rds.refusals import require_own_region, require_primary
from aws_api.rds.resources import AVAILABLE, STOPPED, Cluster
from aws_api.refusals import log_allowed
from aws_api.secrets import store
from aws_api.wire.errors import AwsError
from boreal.client.capacity import is_resumed_slowly
from boreal.engines import MYSQL
from boreal.errors import BorealError
from boreal.names import DATABASE
from boreal.rpc.generated.catalog_pb2 import ClusterSpec


async def target(
    context: RdsContext,
    resource_arn: str,
    secret_arn: str,
    database: str,
    *,
    count: Callable[[str], None] = lambda _cluster: None,
) -> Target:
    """Return where to connect, and as which user. Raises AwsError with the Data API's codes.

    `count` gets the cluster's name in the catalog.
    """
    require_own_region(context, resource_arn, "BadRequestException")
    try:
        cluster = await _cluster(context, resource_arn)
        await _refuse_while_resuming(context, cluster)
        login = context.login(cluster)
    except BorealError as error:
        raise AwsError("DatabaseUnavailableException", error.message) from error
    count(cluster.spec.name)
    await master_user.reconcile(context, cluster)
    try:
        stored = store.credentials(context.records, secret_arn)
    except AwsError as error:
        raise AwsError("SecretsErrorException", error.message) from error
    login = replace(login, user=stored["username"], password=stored["password"])
    name = database or cluster.database
    if cluster.engine.catalog_name == MYSQL:
        return MysqlTarget(login=login, name=name)
    name = name or DATABASE
    return PostgresTarget(
        dsn=dsn(login, name), name=name, strict=cluster.state.like_aurora, cluster=cluster.spec.name
    )


def is_pause_due(context: RdsContext) -> bool:
    """Whether a cluster is to pause as soon as it has no session."""
    clusters = context.watched.clusters.values() if context.watched else ()
    return any(cluster.state.pauses_when_idle for cluster in clusters)


async def _refuse_while_resuming(context: RdsContext, cluster: Cluster) -> None:
    """Begin to resume a paused cluster with a minimum of 0 ACU, and fail at once, as AWS does.

    Other clusters pause only in Boreal, so their callers wait for the short resume instead.
    """
    if not is_resumed_slowly(cluster.spec, cluster.state):
        return
    if cluster.spec.power == ClusterSpec.PAUSED:
        await context.control.catalog.resume(cluster.spec)
    writer = next((x for x in cluster.instances if x.spec.name == cluster.writer_member), cluster)
    raise AwsError(
        "DatabaseResumingException",
        f"The Aurora DB instance {writer.name} is resuming after being auto-paused. Please wait a "
        "few seconds and try again.",
    )


async def _cluster(context: RdsContext, arn: str) -> Cluster:
    """Find the cluster for a Data API call in the cached catalog, so that statements do not wait
    for the control plane. Only a refusal is checked against a fresh listing.
    """
    if context.watched:
        with suppress(AwsError):
            return _checked(context, context.watched, arn)
    return _checked(context, await context.inventory(), arn)


def _checked(context: RdsContext, inventory: Inventory, arn: str) -> Cluster:
    cluster = inventory.clusters.get(names.plain(arn))
    if cluster is None or not arn.startswith("arn:"):
        raise AwsError("BadRequestException", f"HttpEndpoint is not found for {arn}")
    if not context.has_data_api(cluster):
        raise AwsError(
            "HttpEndpointNotEnabledException",
            f"HttpEndpoint is not enabled for cluster {cluster.name}. Please enable HttpEndpoint "
            "using RDS console or EnableHttpEndpoint, or ModifyDBCluster.",
        )
    if fields_of(cluster.spec).resource_id and "HttpEndpointEnabled" not in cluster.options:
        log_allowed("the Data API on a cluster that has not enabled it")
    require_primary(cluster, "DatabaseUnavailableException", "Call the Data API in")
    if cluster.status == STOPPED or not cluster.instances:
        raise AwsError("DatabaseUnavailableException", f"{cluster.name} has no running instance.")
    if cluster.status != AVAILABLE:
        raise AwsError("InvalidResourceStateException", f"{cluster.name} is {cluster.status}.")
    return cluster
