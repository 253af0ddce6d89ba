"""The endpoints of DB clusters: the writer's, the readers', and custom ones."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Any, Final

from aws_api import names
from aws_api.rds.clusters import check_state
from aws_api.rds.context import AVAILABLE, RdsContext
from aws_api.rds.filters import wanted, with_identifier
from aws_api.rds.tagging import given_tags
from aws_api.records import Cluster, Endpoint
from aws_api.wire.errors import AwsError
from boreal.local.custom_endpoints import Selection
from boreal.names import CUSTOM_ENDPOINTS

Parameters = Mapping[str, Any]

_NAME: Final = "DBClusterEndpointIdentifier"
_FILTERS: Final = {
    "db-cluster-endpoint-type": "EndpointType",
    "db-cluster-endpoint-custom-type": "CustomEndpointType",
    "db-cluster-endpoint-id": _NAME,
    "db-cluster-endpoint-status": "Status",
}


async def create(context: RdsContext, parameters: Parameters) -> dict[str, Any]:
    """CreateDBClusterEndpoint."""
    owner = context.cluster(parameters["DBClusterIdentifier"])
    check_state(owner, AVAILABLE)
    name = names.settle(_NAME, parameters[_NAME])
    if context.records.get(Endpoint, name):
        raise AwsError("DBClusterEndpointAlreadyExistsFault", f"Endpoint {name} already exists.")
    free = set(context.fleet.custom_addresses(owner.home)) - {
        each.address for each in context.endpoints_of(owner.name)
    }
    if not free:
        raise AwsError(
            "DBClusterEndpointQuotaExceededFault",
            f"A cluster has {CUSTOM_ENDPOINTS} custom endpoints at the most.",
        )
    record = Endpoint(
        name=name,
        cluster=owner.name,
        resource_id=names.resource_id("cluster-endpoint"),
        address=min(free),
        tags=given_tags(parameters),
    )
    return _change(context, record, parameters)


async def modify(context: RdsContext, parameters: Parameters) -> dict[str, Any]:
    """ModifyDBClusterEndpoint."""
    record = context.endpoint(parameters[_NAME])
    check_state(context.cluster(record.cluster), AVAILABLE)
    return _change(context, record, parameters)


async def delete(context: RdsContext, parameters: Parameters) -> dict[str, Any]:
    """DeleteDBClusterEndpoint."""
    record = context.endpoint(parameters[_NAME])
    owner = context.cluster(record.cluster)
    check_state(owner, AVAILABLE, "stopped")
    context.records.drop(record)
    _lead(context, owner)
    return {**_shown(context, record), "Status": "deleting"}


async def every(context: RdsContext, parameters: Parameters) -> dict[str, Any]:
    """DescribeDBClusterEndpoints."""
    given = parameters.get("DBClusterIdentifier")
    clusters = [context.cluster(given)] if given else context.records.every(Cluster)
    asked = with_identifier(parameters, _NAME, "db-cluster-endpoint-id")
    return {
        "DBClusterEndpoints": [
            shown
            for owner in clusters
            for shown in _all_of(context, owner)
            if wanted(asked, {name: shown.get(key, "").lower() for name, key in _FILTERS.items()})
        ]
    }


def follow_instances(context: RdsContext, owner: Cluster) -> None:
    """An instance came or went."""
    there = {each.name for each in context.instances_of(owner.name)}
    custom = context.endpoints_of(owner.name)
    for each in custom:
        static, excluded = (sorted(there & {*named}) for named in (each.static, each.excluded))
        # The last static member stays named: without any it would lead to all instances.
        context.records.put(replace(each, static=static or each.static, excluded=excluded))
    if custom:
        _lead(context, owner)


def _change(context: RdsContext, record: Endpoint, parameters: Parameters) -> dict[str, Any]:
    record = replace(record, kind=parameters.get("EndpointType", record.kind).upper())
    if record.kind not in {"READER", "WRITER", "ANY"}:
        raise AwsError("InvalidParameterValue", "EndpointType is READER, WRITER or ANY.")
    lists = ("StaticMembers", "ExcludedMembers")
    static, excluded = (
        sorted({_member(context, record, each) for each in parameters.get(key, ())})
        for key in lists
    )
    if static and excluded:
        raise AwsError("InvalidParameterCombination", f"Say {' or '.join(lists)}, not both.")
    if parameters.keys() & lists:
        record = replace(record, static=static, excluded=excluded)
    context.records.put(record)
    _lead(context, context.cluster(record.cluster))
    return _shown(context, record)


def _member(context: RdsContext, record: Endpoint, given: str) -> str:
    found = context.instance(given)
    if found.cluster != record.cluster:
        raise AwsError(
            "InvalidParameterValue", f"{found.name} is no instance of DB cluster {record.cluster}."
        )
    return found.name


def _lead(context: RdsContext, owner: Cluster) -> None:
    """Have connections go where the records say."""
    members = {each.name: each.member for each in context.instances_of(owner.name) if each.member}

    def selection(of: Endpoint) -> Selection:
        chosen = members.keys() & of.static if of.static else members.keys() - of.excluded
        return Selection(
            instances=tuple(sorted(members[name] for name in chosen)),
            as_writer=of.kind != "READER",
            as_reader=of.kind != "WRITER",
        )

    custom = {each.address: selection(each) for each in context.endpoints_of(owner.name)}
    context.fleet.lead(owner.home, custom)


def _all_of(context: RdsContext, owner: Cluster) -> Iterator[dict[str, Any]]:
    for address, kind in zip(
        context.fleet.addresses(owner.home), ("WRITER", "READER"), strict=True
    ):
        yield _head(owner.name, address, kind)
    for each in context.endpoints_of(owner.name):
        yield _shown(context, each)


def _head(cluster: str, address: str, kind: str) -> dict[str, Any]:
    return {
        "DBClusterIdentifier": cluster,
        "Endpoint": address,
        "EndpointType": kind,
        "Status": AVAILABLE,
    }


def _shown(context: RdsContext, record: Endpoint) -> dict[str, Any]:
    return {
        **_head(record.cluster, record.address, "CUSTOM"),
        _NAME: record.name,
        "DBClusterEndpointResourceIdentifier": record.resource_id,
        "DBClusterEndpointArn": context.arn("cluster-endpoint", record.name),
        "CustomEndpointType": record.kind,
        "StaticMembers": list(record.static),
        "ExcludedMembers": list(record.excluded),
    }
