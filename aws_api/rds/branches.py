"""Branches: clones of a DB cluster that have one serverless instance, and expire."""

from __future__ import annotations

import asyncio
import re
import secrets
from typing import Final, NoReturn

from aws_api import names, tags
from aws_api.rds import describe, instances, master_user, options, provisioning
from aws_api.rds.attributes import BranchFields, fields_of
from aws_api.rds.context import Parameters, RdsContext, Result
from aws_api.rds.filters import matches
from aws_api.rds.inventory import Inventory
from aws_api.rds.refusals import require_runtime
from aws_api.rds.resources import AVAILABLE, DELETING, SERVERLESS, Cluster
from aws_api.rds.validation import MAXIMUM, MINIMUM, PAUSE
from aws_api.wire.errors import AwsError
from boreal.client.capacity import PAUSE_AFTER_S
from boreal.engines import POSTGRES
from boreal.errors import BorealError
from boreal.observability import logs
from boreal.system.wall_clock import SettledClock

MAX_BRANCHES: Final = 50
_NAME: Final = "BranchName"
_VALID_NAME: Final = re.compile(r"[A-Za-z][A-Za-z0-9-]{0,62}")
_TTL_S: Final = range(3600, 7_776_001)
_DEFAULT_TTL_S: Final = 86_400
_DEFAULT_ACU: Final = 16
_MAX_ACU: Final = 64
_INHERITED: Final = (
    *("EngineVersion", "StorageEncrypted", "KmsKeyId", "IAMDatabaseAuthenticationEnabled"),
    *(options.CLUSTER_GROUP, "DBSubnetGroupName", "VpcSecurityGroupIds"),
)
_INVALID_STATE: Final = "InvalidBranchStateFault"
_EXPIRY_CHECK_S: Final = 30.0
_SETTLE_S: Final = 60.0
"""The clock's settling time for expiry: a clock that is ahead for less deletes no branch."""

_log = logs.Log()

_Branch = tuple[Cluster, BranchFields]


def _branches(inventory: Inventory, root: Cluster | None = None) -> list[_Branch]:
    """All branches, or those of one DB cluster."""
    clusters = inventory.clusters.values()
    found = [(each, fields) for each in clusters if (fields := fields_of(each.spec).branch)]
    return [each for each in found if root is None or each[1].root == root.resource_id]


def _find(inventory: Inventory, root: Cluster | None, given: str) -> _Branch:
    is_arn, wanted = names.kind_of(given) == "branch", names.plain(given)
    if root is None and not is_arn:
        message = f"Give DBClusterIdentifier with a {_NAME} that is not an ARN."
        raise AwsError("InvalidParameterCombination", message)
    for cluster, fields in _branches(inventory, root):
        if wanted == (cluster.name.removeprefix(names.BRANCH) if is_arn else fields.name.lower()):
            return cluster, fields
    raise AwsError("BranchNotFoundFault", f"Branch {wanted} not found.")


def _status(branch: Cluster) -> str:
    if branch.spec.deleting:
        return DELETING
    status = next((each.status for each in branch.instances), "creating")
    return status if status in {"creating", "failed"} else AVAILABLE


async def create(context: RdsContext, parameters: Parameters) -> Result:
    """Handle CreateBranch: clone a DB cluster or a branch, with one serverless instance."""
    async with context.naming_lock:
        inventory = await context.inventory()
        require_runtime(inventory)
        root = inventory.cluster(parameters["SourceDBClusterIdentifier"])
        _check_root(context, inventory, root, parameters[_NAME])
        now = context.clock()
        source, expires_at = _source(inventory, root, parameters, now)
        identifier = _identifier(inventory, root, parameters[_NAME])
        given = {name: source.options[name] for name in _INHERITED if name in source.options}
        given |= {options.SCALING: _scaling(parameters), options.RETENTION: 0}
        spec = provisioning.cluster_spec(
            context,
            inventory,
            {"DBClusterIdentifier": identifier, "Tags": parameters.get("Tags", ())},
            given,
            source.engine,
            master_username=source.master_username,
            database=source.database,
            created_at=now,
            branch=BranchFields(
                parameters[_NAME], root.resource_id, source.resource_id, expires_at
            ),
        )
        provisioning.set_origin(spec, source, provisioning.origin_of(source))
        pending = master_user.pending_in(context, source)

        async def add(cluster: Cluster) -> None:
            await instances.add(context, cluster, identifier, {"DBInstanceClass": SERVERLESS})

        await provisioning.create_cluster(
            context, spec, pending.credentials, needs_setup=pending.needs_setup, then=add
        )
    inventory = await context.inventory()
    return {"Branch": _describe(context, inventory, _find(inventory, root, parameters[_NAME]))}


def _check_root(context: RdsContext, inventory: Inventory, root: Cluster, name: str) -> None:
    if not _VALID_NAME.fullmatch(name):
        message = f"{_NAME} must begin with a letter, and have only letters, digits and hyphens."
        raise AwsError("InvalidParameterValue", message)
    if root.engine.catalog_name != POSTGRES:
        raise AwsError(
            "InvalidBranchSourceFault",
            "Only Aurora PostgreSQL has branches. RestoreDBClusterToPointInTime with RestoreType "
            "copy-on-write makes a clone.",
        )
    context.check_status(root, AVAILABLE)
    taken = [fields.name.lower() for _, fields in _branches(inventory, root)]
    if name.lower() in taken:
        raise AwsError("BranchAlreadyExistsFault", f"{root.name} has a branch {name} already.")
    if len(taken) >= MAX_BRANCHES:
        message = f"{root.name} has {MAX_BRANCHES} branches. Delete one first."
        raise AwsError("BranchQuotaExceededFault", message)


def _source(
    inventory: Inventory, root: Cluster, parameters: Parameters, now: float
) -> tuple[Cluster, float]:
    """The cluster or branch that a new branch copies, and the new branch's expiry time."""
    if "SourceBranchName" not in parameters:
        if (ttl_s := parameters.get("TtlSeconds", _DEFAULT_TTL_S)) not in _TTL_S:
            raise AwsError("InvalidParameterValue", f"TtlSeconds is {_TTL_S[0]} to {_TTL_S[-1]}.")
        return root, now + ttl_s
    if "TtlSeconds" in parameters:
        message = "Leave TtlSeconds out: a branch of a branch expires with its source."
        raise AwsError("InvalidParameterCombination", message)
    source, fields = _find(inventory, root, parameters["SourceBranchName"])
    if fields.source != fields.root:
        message = f"{fields.name} was created from a branch, and cannot have branches."
        raise AwsError("InvalidBranchSourceFault", message)
    if (status := _status(source)) != AVAILABLE:
        raise AwsError(_INVALID_STATE, f"Branch {fields.name} is {status}.")
    return source, fields.expires_at


def _identifier(inventory: Inventory, root: Cluster, name: str) -> str:
    """The internal identifier for a new branch, made from the name that `boreal clusters` lists."""
    chosen = names.catalog_name(f"{root.name}-{name.lower()}".rstrip("-"))
    if chosen in inventory.entries:
        chosen = names.catalog_name(f"{chosen}-{secrets.token_hex(2)}")
    return names.BRANCH + chosen


def _scaling(parameters: Parameters) -> dict[str, float]:
    given = {MAXIMUM: _DEFAULT_ACU, **parameters.get("ScalingConfiguration", {}), MINIMUM: 0}
    if not 1 <= given[MAXIMUM] <= _MAX_ACU:
        raise AwsError("InvalidParameterValue", f"{MAXIMUM} of a branch is 1 to {_MAX_ACU}.")
    return dict(options.accept({options.SCALING: given}, [options.SCALING], ())[options.SCALING])


async def describe_all(context: RdsContext, parameters: Parameters) -> Result:
    """Handle DescribeBranches, for all branches or those of one DB cluster."""
    inventory, given = await context.inventory(), parameters.get("DBClusterIdentifier")
    root = inventory.cluster(given) if given else None
    found = _branches(inventory, root)
    if _NAME in parameters:
        found = [_find(inventory, root, parameters[_NAME])]
    branch_names = {cluster.resource_id: fields.name for cluster, fields in _branches(inventory)}
    shown = []
    for cluster, fields in found:
        branch = _describe(context, inventory, (cluster, fields))
        values = {
            "root-db-cluster-identifier": names.plain(branch["RootArn"] or ""),
            "status": branch["Status"],
        }
        sources = {""}
        if fields.source in branch_names:
            sources = {branch_names[fields.source].lower(), names.plain(branch["SourceArn"])}
        if any(matches(parameters, {**values, "source-branch": each}) for each in sources):
            shown.append(branch)
    return {"Branches": shown}


def _describe(context: RdsContext, inventory: Inventory, branch: _Branch) -> Result:
    cluster, fields = branch
    arns = {
        each.resource_id: names.database_arn(context.region, each.name)
        for each in inventory.clusters.values()
    }
    placement, scaling = cluster.state.placement, cluster.options[options.SCALING]
    return {
        _NAME: fields.name,
        "BranchArn": arns[cluster.resource_id],
        "BranchResourceId": cluster.resource_id,
        "RootArn": arns.get(fields.root),
        "SourceArn": arns.get(fields.source),
        "Status": _status(cluster),
        "BranchCreateTime": describe.at(cluster.created_at),
        "BranchExpiryTime": describe.at(fields.expires_at),
        "TtlSeconds": round(fields.expires_at - cluster.created_at),
        "Engine": cluster.engine.name,
        "EngineVersion": cluster.options["EngineVersion"],
        "Endpoint": placement.writer_host or None,
        "Port": placement.port or None,
        "ScalingConfiguration": {
            MAXIMUM: scaling[MAXIMUM],
            PAUSE: scaling.get(PAUSE, PAUSE_AFTER_S),
        },
        "DBClusterParameterGroup": cluster.options.get(
            options.CLUSTER_GROUP, cluster.family.default_group
        ),
        "DBSubnetGroup": cluster.options.get("DBSubnetGroupName", "default"),
        "VpcSecurityGroups": describe.security_groups(cluster),
        "IAMDatabaseAuthenticationEnabled": cluster.options["IAMDatabaseAuthenticationEnabled"],
        "HttpEndpointEnabled": False,
        "InternetAccessGatewayEnabled": False,
        "TagList": tags.listed(cluster.spec.tags),
    }


async def delete(context: RdsContext, parameters: Parameters) -> Result:
    """Handle DeleteBranch, which refuses a branch that has branches of its own."""
    async with context.naming_lock:
        inventory = await context.inventory()
        root = inventory.cluster(parameters["DBClusterIdentifier"])
        cluster, fields = branch = _find(inventory, root, parameters[_NAME])
        if cluster.spec.deleting:
            raise AwsError(_INVALID_STATE, f"Branch {fields.name} is being deleted.")
        check_no_branches(inventory, cluster, _INVALID_STATE)
        await context.control.catalog.delete(cluster.spec.name, uid=cluster.spec.uid)
    return {"Branch": {**_describe(context, inventory, branch), "Status": DELETING}}


def check_no_branches(inventory: Inventory, source: Cluster, code: str) -> None:
    """Raise AwsError with `code` if `source` has a branch that is not being deleted."""
    staying = (fields for cluster, fields in _branches(inventory) if not cluster.spec.deleting)
    if children := [each.name for each in staying if each.source == source.resource_id]:
        raise AwsError(code, f"Delete its branches first: {', '.join(children)}.")


async def delete_expired(context: RdsContext, now: float) -> None:
    """Begin to delete the branches that have expired by `now`. Raises BorealError."""
    for cluster, fields in _branches(context.watched) if context.watched else ():
        if fields.expires_at <= now and not cluster.spec.deleting:
            _log.info("a branch has expired", branch=fields.name, cluster=cluster.spec.name)
            await context.control.catalog.delete(cluster.spec.name, uid=cluster.spec.uid)


async def run_expiry(context: RdsContext) -> NoReturn:
    """Delete branches as they expire."""
    settled = SettledClock(context.clock, settle_s=_SETTLE_S)
    while True:
        try:
            await delete_expired(context, settled())
        except BorealError as error:
            _log.warning("cannot delete an expired branch", why=error.message)
        await asyncio.sleep(_EXPIRY_CHECK_S)
