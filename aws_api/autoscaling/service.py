"""The handlers of the AWS service `application-autoscaling`."""

from __future__ import annotations

import uuid
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any, Final

from aws_api import paging, tags
from aws_api.autoscaling import describe
from aws_api.autoscaling.model import (
    DIMENSION,
    NAMESPACE,
    ScalableTarget,
    ScalingPolicy,
    configuration_of,
    invalid,
    target_arn,
)
from aws_api.autoscaling.scaler import Scaler
from aws_api.names import ACCOUNT
from aws_api.rds.context import Parameters, RdsContext, Result
from aws_api.rds.inventory import Inventory
from aws_api.rds.refusals import require_runtime
from aws_api.rds.resources import Cluster
from aws_api.wire.errors import AwsError
from boreal.errors import BorealError
from boreal.names import FIRST

_NOT_FOUND: Final = "ObjectNotFoundException"
_LISTED_AT_ONCE: Final = 50
_POLICIES_AT_ONCE: Final = 10
_UNSUPPORTED: Final = (
    "It has only target tracking: no scheduled actions and no predictive scaling. To scale at a "
    "time, have your scheduler call RegisterScalableTarget with another MinCapacity."
)


class AutoScaling:
    """The handler of Application Auto Scaling's calls.

    A call changes only the store and the alarms; `Scaler` adds and removes the readers.
    """

    def __init__(self, context: RdsContext, scaler: Scaler) -> None:
        self._context, self._scaler, self._store = context, scaler, scaler.store
        self.changes: Mapping[str, Callable[[Parameters], Awaitable[Result]]] = {
            "RegisterScalableTarget": self._register,
            "DeregisterScalableTarget": self._deregister,
            "PutScalingPolicy": self._put_policy,
            "DeleteScalingPolicy": self._delete_policy,
            "TagResource": self._change_tags,
            "UntagResource": self._change_tags,
        }
        self.queries: Mapping[str, Callable[[Parameters], Result]] = {
            "DescribeScalableTargets": self._describe_targets,
            "DescribeScalingPolicies": self._describe_policies,
            "DescribeScalingActivities": self._describe_activities,
            "DescribeScheduledActions": lambda _: {"ScheduledActions": []},
            "ListTagsForResource": lambda parameters: {"Tags": self._tagged(parameters).tags},
        }

    async def __call__(
        self, operation: str, parameters: dict[str, Any], caller: object
    ) -> Mapping[str, Any]:
        """Handle a call. Raises AwsError."""
        if operation in self.queries:
            return self.queries[operation](parameters)
        if operation not in self.changes:
            raise invalid(f"Boreal has no {operation}. {_UNSUPPORTED}")
        if not _is_about_readers(parameters):
            raise invalid(
                f"Boreal scales only readers: the namespace {NAMESPACE}, dimension {DIMENSION}."
            )
        try:
            async with self._scaler.lock:
                return await self.changes[operation](parameters)
        except BorealError as error:
            raise AwsError("InternalServiceException", error.message, status=503) from error
        finally:
            self._scaler.wake()

    # --- targets ---------------------------------------------------------------------------------

    async def _register(self, parameters: Parameters) -> Result:
        context, name = self._context, parameters["ResourceId"]
        inventory = context.view(await context.control.catalog.listing())
        self._scaler.forget_deleted(inventory)
        cluster = _scalable_cluster(inventory, name)
        target = self._store.targets.get(name)
        if target is None:
            if not {"MinCapacity", "MaxCapacity"} <= parameters.keys():
                raise invalid("A new scalable target needs MinCapacity and MaxCapacity.")
            target = ScalableTarget(
                name=name,
                cluster_key=cluster.key,
                arn=target_arn(context.region, uuid.uuid4().hex),
                created_at=context.clock(),
                minimum=0,
                maximum=0,
            )
        target = replace(
            target,
            minimum=parameters.get("MinCapacity", target.minimum),
            maximum=parameters.get("MaxCapacity", target.maximum),
            suspended={**target.suspended, **parameters.get("SuspendedState", {})},
            tags={**target.tags, **parameters.get("Tags", {})},
        )
        self._store.put_target(target)
        await self._keep_alarms()
        return {"ScalableTargetARN": target.arn}

    async def _deregister(self, parameters: Parameters) -> Result:
        self._store.drop_target(self._target(parameters))
        await self._keep_alarms()
        return {}

    async def _keep_alarms(self) -> None:
        """Update the policies' alarms after a call, ignoring an AwsError.

        The call has already taken effect. If there is no room for an alarm, the scaler tries again.
        """
        with suppress(AwsError):
            await self._scaler.keep_alarms()

    def _target(self, parameters: Parameters) -> ScalableTarget:
        name = parameters["ResourceId"]
        if target := self._store.targets.get(name):
            return target
        message = f"No scalable target is registered for {name}. Call RegisterScalableTarget first."
        raise AwsError(_NOT_FOUND, message)

    def _selected(self, parameters: Parameters) -> list[ScalableTarget]:
        one = parameters.get("ResourceId")
        names = [one] if one else parameters.get("ResourceIds")
        targets = self._store.targets if _is_about_readers(parameters) else {}
        return [targets[name] for name in sorted(targets) if not names or name in names]

    def _describe_targets(self, parameters: Parameters) -> Result:
        found = [describe.scalable_target(each) for each in self._selected(parameters)]
        return _page("ScalableTargets", found, paging.by("ResourceId"), parameters)

    def _describe_activities(self, parameters: Parameters) -> Result:
        found = [
            each
            for target in self._selected(parameters)
            for each in self._store.activities(target)
            if parameters.get("IncludeNotScaledActivities") or not each.not_scaled
        ]
        shown = [*map(describe.scaling_activity, found)]
        return _page(
            "ScalingActivities", shown, lambda each: (-each["StartTime"].timestamp(),), parameters
        )

    # --- policies --------------------------------------------------------------------------------

    async def _put_policy(self, parameters: Parameters) -> Result:
        configuration, target = configuration_of(parameters), self._target(parameters)
        name, region = parameters["PolicyName"], self._context.region
        others = {each.policy_name: each for each in self._store.policies(target)}
        former = others.pop(name, None)
        policy = ScalingPolicy(
            name=f"arn:aws:autoscaling:{region}:{ACCOUNT}:scalingPolicy:{uuid.uuid4()}:resource/"
            f"{NAMESPACE}/{target.name}:policyName/{name}",
            target=target.name,
            policy_name=name,
            configuration=configuration,
            created_at=self._context.clock(),
        )
        if former:
            policy = replace(former, configuration=configuration)
        if same := [each for each in others.values() if each.metric == policy.metric]:
            raise invalid(
                f"A target has one policy for each metric, and {same[0].policy_name} tracks this "
                "one. Change or delete that policy."
            )
        self._store.put_policy(policy)
        try:
            await self._scaler.keep_alarms()
        except AwsError as error:
            if former:
                self._store.put_policy(former)
            else:
                self._store.drop_policy(policy)
            message = f"The policy's alarms cannot be created: {error.message}"
            raise AwsError("LimitExceededException", message) from error
        alarms = describe.scaling_policy(region, target, policy)["Alarms"]
        return {"PolicyARN": policy.name, "Alarms": alarms}

    async def _delete_policy(self, parameters: Parameters) -> Result:
        target, name = self._target(parameters), parameters["PolicyName"]
        policy = next((x for x in self._store.policies(target) if x.policy_name == name), None)
        if policy is None:
            raise AwsError(_NOT_FOUND, f"{target.name} has no scaling policy {name}.")
        self._store.drop_policy(policy)
        await self._keep_alarms()
        return {}

    def _describe_policies(self, parameters: Parameters) -> Result:
        found = [
            describe.scaling_policy(self._context.region, target, each)
            for target in self._selected(parameters)
            for each in self._store.policies(target)
            if each.policy_name in (parameters.get("PolicyNames") or [each.policy_name])
        ]
        return _page("ScalingPolicies", found, paging.by("ResourceId", "PolicyName"), parameters)

    # --- tags ------------------------------------------------------------------------------------

    def _tagged(self, parameters: Parameters) -> ScalableTarget:
        arn = parameters["ResourceARN"]
        if target := next((x for x in self._store.targets.values() if x.arn == arn), None):
            return target
        raise AwsError("ResourceNotFoundException", f"There is no scalable target {arn}.")

    async def _change_tags(self, parameters: Parameters) -> Result:
        target = self._tagged(parameters)
        kept = tags.removed(target.tags, parameters.get("TagKeys", ()))
        self._store.put_target(replace(target, tags={**kept, **parameters.get("Tags", {})}))
        await self._keep_alarms()
        return {}


def _is_about_readers(parameters: Parameters) -> bool:
    namespace = parameters.get("ServiceNamespace", NAMESPACE)
    return (namespace, parameters.get("ScalableDimension", DIMENSION)) == (NAMESPACE, DIMENSION)


def _scalable_cluster(inventory: Inventory, resource_id: str) -> Cluster:
    kind, _, name = resource_id.partition(":")
    cluster = inventory.clusters.get(name) if kind == "cluster" else None
    if cluster is None or cluster.spec.deleting:
        raise invalid(
            f"There is no DB cluster for {resource_id}. A ResourceId is `cluster:` and a DB "
            "cluster's identifier in lower case."
        )
    require_runtime(inventory, "ValidationException")
    is_stateful_set = inventory.listing.runtime == "kubernetes" and cluster.spec.name == FIRST
    if cluster.spec.owner or is_stateful_set:
        raise invalid(
            f"The instances of {name} are set by its Kubernetes manifest, which would undo auto "
            "scaling. Use a DB cluster that CreateDBCluster made."
        )
    return cluster


def _page(
    member: str,
    found: Sequence[Result],
    key: Callable[[Result], paging.Key],
    parameters: Parameters,
) -> Result:
    default = _POLICIES_AT_ONCE if member == "ScalingPolicies" else _LISTED_AT_ONCE
    most = parameters.get("MaxResults", default)
    if most < 1:
        raise invalid("MaxResults must be at least 1.")
    token, code = parameters.get("NextToken"), "InvalidNextTokenException"
    shown, token = paging.page(found, key, token, min(most, _LISTED_AT_ONCE), code)
    return {member: shown, "NextToken": token}
