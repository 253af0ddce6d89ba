"""Zero-ETL integrations. They are stored in their source's spec, which the warehouse watches."""

from __future__ import annotations

import uuid
from typing import Final

from aws_api import names
from aws_api.rds import filters, options
from aws_api.rds.context import Parameters, RdsContext, Result
from aws_api.rds.integration_status import CREATING, Observed, join, observe, report
from aws_api.rds.inventory import Inventory
from aws_api.rds.networking import require_vpc
from aws_api.rds.parameter_groups import group_values
from aws_api.rds.refusals import require_primary
from aws_api.rds.resources import AVAILABLE, DELETING, Cluster, Integration
from aws_api.rds.tagging import given_tags
from aws_api.redshift import resource_policy
from aws_api.redshift.model import Namespace, namespace_arn, with_arn
from aws_api.tags import listed
from aws_api.wire.errors import AwsError
from boreal.archive.iceberg_url import FORMS, check_iceberg_url, is_iceberg_url
from boreal.engines import required_parameters
from boreal.errors import BadUsage, BorealError
from boreal.model import data_filter
from boreal.names import (
    ALLOW_UNENCRYPTED_TAG,
    DATABASE,
    MAX_INTEGRATIONS,
    MAX_INTEGRATIONS_OF_CLUSTER,
)
from boreal.rpc.generated.catalog_pb2 import ClusterSpec, IntegrationSpec

_ID: Final = "IntegrationIdentifier"
_MODIFIABLE: Final = {
    "IntegrationName": "name",
    "DataFilter": "data_filter",
    "Description": "description",
}
"""The field of the integration's spec that each modifiable parameter sets."""
_CONFLICT: Final = "IntegrationConflictOperationFault"


async def create(context: RdsContext, parameters: Parameters) -> Result:
    """Handle CreateIntegration: start the warehouse, and add the integration to its source."""
    options.accept(parameters, (), ("SourceArn", "TargetArn", "Tags", *_MODIFIABLE))
    cluster, _ = _new_spec(context, await context.inventory(), parameters)
    require_vpc(context, cluster, "A zero-ETL integration")
    await _require_parameters(context, cluster)  # a refused call starts nothing
    await _start_warehouse(context)
    key = str(uuid.uuid4())
    async with context.naming_lock:  # DeleteNamespace holds it, too
        cluster, new = _new_spec(context, await context.inventory(), parameters)
        cluster = await context.update(cluster, lambda spec: spec.integrations[key].CopyFrom(new))
    created = Integration(id=key, cluster=cluster, spec=new)
    return _describe(context, Observed(integration=created, status=CREATING))


async def _require_parameters(context: RdsContext, cluster: Cluster) -> None:
    """Raise AwsError if a cluster lacks a parameter that an integration's source needs."""
    settings = await context.control.of(cluster.spec.name).change_settings({}, ())
    # A stored group may have parameters that were no settings when it was applied.
    values = group_values(context, cluster) | {each.name: each.value for each in settings}
    required = required_parameters.for_integration(cluster.engine.catalog_name, values)
    if lacking := [f"{x}={y}" for x, y in required_parameters.lacking(required, values).items()]:
        raise AwsError(
            "InvalidParameterCombination",
            f"The source of an integration needs {', '.join(lacking)}. Set that in the DB cluster "
            f"parameter group of {cluster.name} or with `boreal settings --cluster "
            f"{cluster.spec.name}`, then reboot its instances.",
        )
    if pending := [x.name for x in settings if x.name in required and x.awaiting_restart]:
        raise AwsError(
            "InvalidDBClusterStateFault",
            f"{pending[0]} is pending-reboot. Reboot the instances of {cluster.name}.",
        )


async def _start_warehouse(context: RdsContext) -> None:
    try:
        await context.warehouse.ensure()
    except BadUsage:
        raise
    except BorealError as error:
        raise AwsError(_CONFLICT, f"The warehouse does not start: {error.message}") from error


def _new_spec(
    context: RdsContext, inventory: Inventory, parameters: Parameters
) -> tuple[Cluster, IntegrationSpec]:
    """Validate CreateIntegration, and return the source cluster and the integration's spec.

    The control plane checks the spec again, but does not have AWS's error codes.
    """
    cluster = _source(context, inventory, parameters["SourceArn"])
    spec = IntegrationSpec(
        created_unix_ms=round(context.clock() * 1000),
        default_database=cluster.database or DATABASE,
        tags=given_tags(parameters),
    )
    _apply(spec, parameters)
    _check_name(inventory, spec.name)
    data_filter.parse(spec.data_filter, cluster.engine.catalog_name, spec.default_database)
    if is_iceberg_url(target := parameters["TargetArn"]):
        spec.iceberg_url = check_iceberg_url(target)
    else:
        spec.namespace = _namespace(context, target, cluster).id
    if (
        len(cluster.spec.integrations) >= MAX_INTEGRATIONS_OF_CLUSTER
        or len(inventory.integrations) >= MAX_INTEGRATIONS
    ):
        raise AwsError(
            "IntegrationQuotaExceededFault",
            f"A DB cluster can have {MAX_INTEGRATIONS_OF_CLUSTER} integrations, and a region "
            f"{MAX_INTEGRATIONS}.",
        )
    is_encrypted = cluster.state.encrypted or cluster.spec.encrypted
    is_encrypted |= context.deployment.encrypts_every_volume
    if is_encrypted and spec.tags.get(ALLOW_UNENCRYPTED_TAG) != "true":
        raise AwsError(
            "InvalidParameterCombination",
            f"{cluster.name} is encrypted, and the target would store its rows unencrypted. Put "
            f"the target on an encrypted disk, then pass --tags Key={ALLOW_UNENCRYPTED_TAG},"
            "Value=true (boreal integration create --allow-unencrypted).",
        )
    return cluster, spec


def _source(context: RdsContext, inventory: Inventory, arn: str) -> Cluster:
    if arn.split(":")[5] != "cluster":
        raise AwsError("InvalidParameterValue", "SourceArn must be the ARN of a DB cluster.")
    cluster = inventory.cluster(arn)
    require_primary(cluster, "InvalidDBClusterStateFault", "Create the integration in")
    context.check_status(cluster, AVAILABLE)
    return cluster


def _namespace(context: RdsContext, arn: str, source: Cluster) -> Namespace:
    found = with_arn(context.records, context.region, arn)
    if not isinstance(found, Namespace):
        raise AwsError(  # it is not quoted: a URL may have a secret
            "InvalidParameterValue",
            f"TargetArn is not the ARN of a namespace in {context.region} (see `aws "
            f"redshift-serverless list-namespaces`), nor {FORMS}.",
        )
    source_arn = context.arn("cluster", source.name)
    if found.policy and not resource_policy.authorizes(found.policy, source_arn):
        raise AwsError(
            "InvalidParameterValue",
            f"The resource policy of the namespace {found.name} does not authorize {source_arn}. "
            "Add it with `aws redshift put-resource-policy`.",
        )
    return found


def _check_name(inventory: Inventory, name: str, own_id: str = "") -> None:
    for each in inventory.integrations.values():
        if each.spec.name.lower() == name.lower() and each.id != own_id:
            message = f"There is an integration {each.spec.name} already."
            raise AwsError(_CONFLICT if own_id else "IntegrationAlreadyExistsFault", message)


def _apply(spec: IntegrationSpec, parameters: Parameters) -> None:
    for name, field in _MODIFIABLE.items():
        if name in parameters:
            setattr(spec, field, parameters[name])


async def describe_all(context: RdsContext, parameters: Parameters) -> Result:
    """Handle DescribeIntegrations, for one integration or all that match the filters."""
    found = await observe(context)
    if _ID in parameters:
        found = {names.plain(parameters[_ID]): _find(found, parameters[_ID])}
    shown = sorted(
        (_describe(context, each) for each in found.values()),
        key=lambda each: (each["IntegrationName"], each["IntegrationArn"]),
    )
    return {"Integrations": [x for x in shown if filters.matches(parameters, _filter_values(x))]}


def _filter_values(shown: Result) -> dict[str, str]:
    members = {
        "integration-arn": "IntegrationArn",
        "integration-name": "IntegrationName",
        "source-arn": "SourceArn",
        "target-arn": "TargetArn",
        "status": "Status",
    }
    return {name: names.plain(shown[member]) for name, member in members.items()}


async def modify(context: RdsContext, parameters: Parameters) -> Result:
    """Handle ModifyIntegration: change an integration's name, data filter or description."""
    options.accept(parameters, (), (_ID, *_MODIFIABLE))
    integration = await _changeable(context, parameters[_ID])
    if "IntegrationName" in parameters:
        _check_name(await context.inventory(), parameters["IntegrationName"], integration.id)
    changed = await context.update_integration(integration, lambda spec: _apply(spec, parameters))
    return _describe(context, join(changed, await report(context), context.clock()))


async def delete(context: RdsContext, parameters: Parameters) -> Result:
    """Handle DeleteIntegration, even while the warehouse is down. The target keeps its tables."""
    integration = _find(await observe(context), parameters[_ID]).integration

    def remove(spec: ClusterSpec) -> None:
        spec.integrations.pop(integration.id, None)

    if integration.id in integration.cluster.spec.integrations:
        await context.update(integration.cluster, remove)
    return _describe(context, Observed(integration=integration, status=DELETING))


async def _changeable(context: RdsContext, given: str) -> Integration:
    found = _find(await observe(context), given)
    if found.status == DELETING:
        message = f"The integration {found.integration.spec.name} is being deleted."
        raise AwsError("InvalidIntegrationStateFault", message)
    return found.integration


def _find(found: dict[str, Observed], given: str) -> Observed:
    if observed := found.get(names.plain(given)):
        return observed
    raise AwsError(
        "IntegrationNotFoundFault", f"Integration {given} not found. Name one by its id or ARN."
    )


def target_arn(context: RdsContext, spec: IntegrationSpec) -> str:
    """An integration's TargetArn: its Iceberg URL, or its namespace's ARN."""
    return spec.iceberg_url or namespace_arn(context.region, spec.namespace)


def _describe(context: RdsContext, observed: Observed) -> Result:
    integration = observed.integration
    spec, cluster = integration.spec, integration.cluster
    database = spec.default_database or cluster.database or DATABASE
    everything = data_filter.default_text(cluster.engine.catalog_name, database)
    return {
        "IntegrationName": spec.name,
        "IntegrationArn": context.arn("integration", integration.id),
        "SourceArn": context.arn("cluster", cluster.name),
        "TargetArn": target_arn(context, spec),
        "Status": observed.status,
        "Errors": observed.error_list(),
        "DataFilter": spec.data_filter or everything,
        "Description": spec.description or None,
        "CreateTime": observed.created,
        "Tags": listed(spec.tags),
    }
