"""The service `redshift`. Only its calls about a namespace's inbound integrations exist."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any, Final

from aws_api import paging
from aws_api.rds.context import Handler, Parameters, RdsContext, Result
from aws_api.rds.integration_status import observe
from aws_api.rds.integrations import target_arn
from aws_api.redshift import resource_policy
from aws_api.redshift.model import Namespace, with_arn
from aws_api.wire.errors import AwsError
from boreal.errors import BorealError

_NOT_FOUND: Final = "ResourceNotFoundFault"
_PAGE_SIZE: Final = 100


async def handle(
    context: RdsContext, operation: str, parameters: dict[str, Any], caller: object
) -> Mapping[str, Any]:
    """Handle a call. Raises AwsError."""
    if operation not in HANDLERS:
        raise AwsError(
            "InvalidAction",
            f"Boreal has no {operation}: it has no provisioned clusters. Use redshift-serverless.",
        )
    try:
        return await HANDLERS[operation](context, parameters)
    except BorealError as error:
        message = f"The control plane does not answer: {error.message}"
        raise AwsError("ServiceUnavailable", message, status=503) from error


def _namespace(context: RdsContext, arn: str, code: str = _NOT_FOUND) -> Namespace:
    found = with_arn(context.records, context.region, arn)
    if not isinstance(found, Namespace):
        raise AwsError(code, f"There is no namespace with the ARN {arn[:300]}.")
    return found


async def _put_policy(context: RdsContext, parameters: Parameters) -> Result:
    """Handle PutResourcePolicy, refusing a policy that excludes an existing integration's source.

    On AWS such a policy is accepted, and the integration fails.
    """
    arn, policy = parameters["ResourceArn"], parameters["Policy"]
    async with context.naming_lock:
        inventory = await context.inventory()
        namespace = _namespace(context, arn)
        resource_policy.check(policy, arn)
        for each in inventory.integrations.values():
            source = context.arn("cluster", each.cluster.name)
            if each.spec.namespace == namespace.id and not resource_policy.authorizes(
                policy, source
            ):
                raise AwsError(
                    "ConflictPolicyUpdateFault",
                    f"The policy does not authorize {source}. Delete its integration "
                    f"{each.spec.name} first.",
                )
        context.records.put(replace(namespace, policy=policy))
    return {"ResourcePolicy": {"ResourceArn": arn, "Policy": policy}}


async def _get_policy(context: RdsContext, parameters: Parameters) -> Result:
    namespace = _namespace(context, parameters["ResourceArn"])
    if not namespace.policy:
        raise AwsError(_NOT_FOUND, f"The namespace {namespace.name} has no resource policy.")
    return {
        "ResourcePolicy": {"ResourceArn": parameters["ResourceArn"], "Policy": namespace.policy}
    }


async def _delete_policy(context: RdsContext, parameters: Parameters) -> Result:
    context.records.put(replace(_namespace(context, parameters["ResourceArn"]), policy=""))
    return {}


async def _describe_inbound(context: RdsContext, parameters: Parameters) -> Result:
    if "TargetArn" in parameters:
        _namespace(context, parameters["TargetArn"], "InvalidNamespaceFault")
    every = [
        {
            "IntegrationArn": context.arn("integration", key),
            "SourceArn": context.arn("cluster", each.integration.cluster.name),
            "TargetArn": target_arn(context, each.integration.spec),
            "Status": each.status,
            "Errors": each.error_list(),
            "CreateTime": each.created,
        }
        for key, each in sorted((await observe(context)).items())
        if each.integration.spec.namespace
    ]
    asked = parameters.keys() & {"IntegrationArn", "TargetArn"}
    found = [each for each in every if all(each[name] == parameters[name] for name in asked)]
    if "IntegrationArn" in asked and not found:
        message = f"Integration {parameters['IntegrationArn']} not found."
        raise AwsError("IntegrationNotFoundFault", message)
    if not 1 <= (most := parameters.get("MaxRecords", _PAGE_SIZE)) <= _PAGE_SIZE:
        raise AwsError("InvalidParameterValue", f"MaxRecords is from 1 to {_PAGE_SIZE}.")
    page, marker = paging.page(
        found, paging.by("IntegrationArn"), parameters.get("Marker"), most, "InvalidParameterValue"
    )
    return {"InboundIntegrations": page, "Marker": marker}


HANDLERS: Final[Mapping[str, Handler]] = {
    "PutResourcePolicy": _put_policy,
    "GetResourcePolicy": _get_policy,
    "DeleteResourcePolicy": _delete_policy,
    "DescribeInboundIntegrations": _describe_inbound,
}
