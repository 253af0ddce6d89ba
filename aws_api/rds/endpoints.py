"""The endpoints of DB clusters: the writer's, the readers', and custom ones."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Any, Final

from aws_api import names
from aws_api.rds.clusters import check_state
from aws_api.rds.desk import AVAILABLE, Desk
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


async def create(desk: Desk, parameters: Parameters) -> dict[str, Any]:
    """CreateDBClusterEndpoint."""
    owner = desk.cluster(parameters["DBClusterIdentifier"])
    check_state(owner, AVAILABLE)
    name = names.settle(_NAME, parameters[_NAME])
    if desk.records.get(Endpoint, name):
        raise AwsError("DBClusterEndpointAlreadyExistsFault", f"Endpoint {name} already exists.")
    free = set(desk.fleet.custom_addresses(owner.home)) - {
        each.address for each in desk.endpoints_of(owner.name)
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
    return _change(desk, record, parameters)


async def modify(desk: Desk, parameters: Parameters) -> dict[str, Any]:
    """ModifyDBClusterEndpoint."""
    record = desk.endpoint(parameters[_NAME])
    check_state(desk.cluster(record.cluster), AVAILABLE)
    return _change(desk, record, parameters)


async def delete(desk: Desk, parameters: Parameters) -> dict[str, Any]:
    """DeleteDBClusterEndpoint."""
    record = desk.endpoint(parameters[_NAME])
    owner = desk.cluster(record.cluster)
    check_state(owner, AVAILABLE, "stopped")
    desk.records.drop(record)
    _lead(desk, owner)
    return {**_shown(desk, record), "Status": "deleting"}


async def every(desk: Desk, parameters: Parameters) -> dict[str, Any]:
    """DescribeDBClusterEndpoints."""
    given = parameters.get("DBClusterIdentifier")
    clusters = [desk.cluster(given)] if given else desk.records.every(Cluster)
    asked = with_identifier(parameters, _NAME, "db-cluster-endpoint-id")
    return {
        "DBClusterEndpoints": [
            shown
            for owner in clusters
            for shown in _all_of(desk, owner)
            if wanted(asked, {name: shown.get(key, "").lower() for name, key in _FILTERS.items()})
        ]
    }


def follow_instances(desk: Desk, owner: Cluster) -> None:
    """An instance came or went."""
    there = {each.name for each in desk.instances_of(owner.name)}
    custom = desk.endpoints_of(owner.name)
    for each in custom:
        static, excluded = (sorted(there & {*named}) for named in (each.static, each.excluded))
        # The last static member stays named: without any it would lead to all instances.
        desk.records.put(replace(each, static=static or each.static, excluded=excluded))
    if custom:
        _lead(desk, owner)


def _change(desk: Desk, record: Endpoint, parameters: Parameters) -> dict[str, Any]:
    record = replace(record, kind=parameters.get("EndpointType", record.kind).upper())
    if record.kind not in {"READER", "WRITER", "ANY"}:
        raise AwsError("InvalidParameterValue", "EndpointType is READER, WRITER or ANY.")
    lists = ("StaticMembers", "ExcludedMembers")
    static, excluded = (
        sorted({_member(desk, record, each) for each in parameters.get(key, ())}) for key in lists
    )
    if static and excluded:
        raise AwsError("InvalidParameterCombination", f"Say {' or '.join(lists)}, not both.")
    if parameters.keys() & lists:
        record = replace(record, static=static, excluded=excluded)
    desk.records.put(record)
    _lead(desk, desk.cluster(record.cluster))
    return _shown(desk, record)


def _member(desk: Desk, record: Endpoint, given: str) -> str:
    found = desk.instance(given)
    if found.cluster != record.cluster:
        raise AwsError(
            "InvalidParameterValue", f"{found.name} is no instance of DB cluster {record.cluster}."
        )
    return found.name


def _lead(desk: Desk, owner: Cluster) -> None:
    """Have connections go where the records say."""
    members = {each.name: each.member for each in desk.instances_of(owner.name) if each.member}

    def selection(of: Endpoint) -> Selection:
        chosen = members.keys() & of.static if of.static else members.keys() - of.excluded
        return Selection(
            instances=tuple(sorted(members[name] for name in chosen)),
            as_writer=of.kind != "READER",
            as_reader=of.kind != "WRITER",
        )

    custom = {each.address: selection(each) for each in desk.endpoints_of(owner.name)}
    desk.fleet.lead(owner.home, custom)


def _all_of(desk: Desk, owner: Cluster) -> Iterator[dict[str, Any]]:
    for address, kind in zip(desk.fleet.addresses(owner.home), ("WRITER", "READER"), strict=True):
        yield _head(owner.name, address, kind)
    for each in desk.endpoints_of(owner.name):
        yield _shown(desk, each)


def _head(cluster: str, address: str, kind: str) -> dict[str, Any]:
    return {
        "DBClusterIdentifier": cluster,
        "Endpoint": address,
        "EndpointType": kind,
        "Status": AVAILABLE,
    }


def _shown(desk: Desk, record: Endpoint) -> dict[str, Any]:
    return {
        **_head(record.cluster, record.address, "CUSTOM"),
        _NAME: record.name,
        "DBClusterEndpointResourceIdentifier": record.resource_id,
        "DBClusterEndpointArn": desk.arn("cluster-endpoint", record.name),
        "CustomEndpointType": record.kind,
        "StaticMembers": list(record.static),
        "ExcludedMembers": list(record.excluded),
    }
