"""Endpoints of DB clusters: the writer's, the readers', and custom ones."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from aws_api import names
from aws_api.rds.attributes import set_fields
from aws_api.rds.context import Parameters, RdsContext, Result
from aws_api.rds.filters import matches, with_identifier
from aws_api.rds.inventory import Inventory
from aws_api.rds.refusals import require_runtime
from aws_api.rds.resources import AVAILABLE, DELETING, STOPPED, Cluster, Endpoint
from aws_api.rds.tagging import given_tags
from aws_api.wire.errors import AwsError
from boreal.rpc.generated.catalog_pb2 import CustomEndpoint

_NAME: Final = "DBClusterEndpointIdentifier"
_LISTS: Final = ("StaticMembers", "ExcludedMembers")
_FILTERS: Final = {
    "db-cluster-endpoint-type": "EndpointType",
    "db-cluster-endpoint-custom-type": "CustomEndpointType",
    "db-cluster-endpoint-id": _NAME,
    "db-cluster-endpoint-status": "Status",
}
_ONE_ADDRESS: Final = (
    "is served at one address, and a custom endpoint needs another. On Linux, use the host's "
    "network: `docker compose --file compose.host.yaml up`, or `boreal serve --host 127.0.0.1`."
)
_ONE_ADDRESS_IN_STACK: Final = (
    "is served at one address, and a custom endpoint needs another. Start the Compose stack with "
    "BOREAL_ADDRESSES=all, on a machine that has those addresses: see `boreal docs compose-stack`."
)


async def create(context: RdsContext, parameters: Parameters) -> Result:
    """Handle CreateDBClusterEndpoint: add a custom endpoint to a cluster."""
    async with context.naming_lock:
        inventory = await context.inventory()
        cluster = inventory.cluster(parameters["DBClusterIdentifier"])
        context.check_status(cluster, AVAILABLE)
        name = names.new_identifier(_NAME, parameters[_NAME])
        if name in inventory.endpoints:
            raise AwsError(
                "DBClusterEndpointAlreadyExistsFault", f"Endpoint {name} already exists."
            )
        _require_free_address(context, inventory, cluster)
        new = CustomEndpoint(tags=given_tags(parameters))
        set_fields(new, name=name, resource_id=names.resource_id("cluster-endpoint"))
        _configure(new, inventory, cluster, parameters)
        cluster = await context.update(cluster, lambda spec: spec.endpoints[name].CopyFrom(new))
    return _describe(context, next(each for each in cluster.endpoints if each.key == name))


async def modify(context: RdsContext, parameters: Parameters) -> Result:
    """Handle ModifyDBClusterEndpoint: change a custom endpoint's type or members."""
    inventory = await context.inventory()
    endpoint = inventory.endpoint(parameters[_NAME])
    context.check_status(endpoint.cluster, AVAILABLE)
    changed = await context.update_endpoint(
        endpoint, lambda spec: _configure(spec, inventory, endpoint.cluster, parameters)
    )
    return _describe(context, changed)


async def delete(context: RdsContext, parameters: Parameters) -> Result:
    """Handle DeleteDBClusterEndpoint: delete a custom endpoint."""
    endpoint = (await context.inventory()).endpoint(parameters[_NAME])
    context.check_status(endpoint.cluster, AVAILABLE, STOPPED)
    await context.update(endpoint.cluster, lambda spec: spec.endpoints.pop(endpoint.key, None))
    return {**_describe(context, endpoint), "Status": DELETING}


async def describe_all(context: RdsContext, parameters: Parameters) -> Result:
    """Handle DescribeDBClusterEndpoints: list the writer, reader and custom endpoints."""
    inventory, given = await context.inventory(), parameters.get("DBClusterIdentifier")
    clusters = [inventory.cluster(given)] if given else inventory.listed_clusters
    asked = with_identifier(parameters, _NAME, "db-cluster-endpoint-id")
    return {
        "DBClusterEndpoints": [
            shown
            for cluster in clusters
            for shown in _all_of(context, cluster)
            if matches(asked, {name: shown.get(key, "").lower() for name, key in _FILTERS.items()})
        ]
    }


def _require_free_address(context: RdsContext, inventory: Inventory, cluster: Cluster) -> None:
    placement = cluster.state.placement
    if not (most := len(placement.custom_hosts)):
        if context.deployment.exposed:
            why = _ONE_ADDRESS
        elif placement.reader_port and not placement.reader_host:
            why = _ONE_ADDRESS_IN_STACK
        else:
            require_runtime(inventory)
            why = "has no endpoints yet; try again when it is available."
        raise AwsError("InvalidDBClusterStateFault", f"{cluster.name} {why}")
    if len(cluster.endpoints) >= most:
        raise AwsError(
            "DBClusterEndpointQuotaExceededFault",
            f"A cluster has at most {most} custom endpoints. Modify or delete one.",
        )


def _configure(
    spec: CustomEndpoint, inventory: Inventory, cluster: Cluster, parameters: Parameters
) -> None:
    role = parameters.get("EndpointType", CustomEndpoint.Role.Name(spec.role)).upper()
    if role not in {"READER", "WRITER", "ANY"}:
        raise AwsError("InvalidParameterValue", "EndpointType is READER, WRITER or ANY.")
    spec.role = getattr(CustomEndpoint, role)
    static, excluded = (
        sorted({_member(inventory, cluster, each) for each in parameters.get(key, ())})
        for key in _LISTS
    )
    if static and excluded:
        raise AwsError("InvalidParameterCombination", f"Specify {' or '.join(_LISTS)}, not both.")
    if parameters.keys() & _LISTS:
        spec.members[:], spec.excluded[:] = static, excluded


def _member(inventory: Inventory, cluster: Cluster, given: str) -> str:
    found = inventory.instance(given)
    if found.cluster is not cluster:
        raise AwsError(
            "InvalidParameterValue", f"{found.name} is no instance of DB cluster {cluster.name}."
        )
    return found.spec.name


def _all_of(context: RdsContext, cluster: Cluster) -> Iterator[Result]:
    placement = cluster.state.placement
    if placement.writer_host:
        yield _common(cluster, placement.writer_host, "WRITER")
    if placement.reader_host:
        yield _common(cluster, placement.reader_host, "READER")
    for each in cluster.endpoints:
        yield _describe(context, each)


def _common(cluster: Cluster, address: str, kind: str) -> Result:
    return {
        "DBClusterIdentifier": cluster.name,
        "Endpoint": address,
        "EndpointType": kind,
        "Status": AVAILABLE,
    }


def _status(endpoint: Endpoint) -> str:
    host, placement = endpoint.spec.host, endpoint.cluster.state.placement
    if host not in placement.custom_hosts:
        return "inactive"
    return "creating" if host in placement.unready_hosts else AVAILABLE


def _describe(context: RdsContext, endpoint: Endpoint) -> Result:
    spec = endpoint.spec
    identifiers = {each.spec.name: each.name for each in endpoint.cluster.instances}
    return {
        **_common(endpoint.cluster, spec.host, "CUSTOM"),
        "Status": _status(endpoint),
        _NAME: endpoint.name,
        "DBClusterEndpointResourceIdentifier": endpoint.resource_id,
        "DBClusterEndpointArn": context.arn("cluster-endpoint", endpoint.name),
        "CustomEndpointType": CustomEndpoint.Role.Name(spec.role),
        "StaticMembers": sorted(identifiers.get(each, each) for each in spec.members),
        "ExcludedMembers": sorted(identifiers.get(each, each) for each in spec.excluded),
    }
