"""DB clusters: made, changed, stopped, deleted."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any, Final

from aws_api import names
from aws_api.fleet import Seen
from aws_api.rds import bounds, describe, flags, master, ownership, sizes
from aws_api.rds.bounds import PAUSE_S
from aws_api.rds.context import AVAILABLE, FAILED, RdsContext
from aws_api.rds.filters import wanted, with_identifier
from aws_api.rds.parameter_groups import CLUSTER, apply_group, attach_group, check_group
from aws_api.rds.sizes import SCALING
from aws_api.rds.tagging import given_tags
from aws_api.records import Backtrack, Cluster, Snapshot
from aws_api.secrets import store
from aws_api.wire.errors import AwsError
from boreal.client.recovery_target import RecoveryTarget
from boreal.errors import BadUsage, BorealError
from boreal.names import FIRST, MASTER_USER
from boreal.observability import logs

Parameters = Mapping[str, Any]

DEFAULTS: Final[Mapping[str, Any]] = {
    "BackupRetentionPeriod": 1,
    "PreferredBackupWindow": "03:00-03:30",
    "PreferredMaintenanceWindow": "sun:04:00-sun:04:30",
    "EngineVersion": "16.14",
    "DeletionProtection": False,
    "CopyTagsToSnapshot": False,
    "StorageEncrypted": False,
    "IAMDatabaseAuthenticationEnabled": False,
}
_VERSION = re.compile(r"16(\.\d{1,2})?")
_HANDLED: Final = frozenset(
    {
        *("DBClusterIdentifier", "Engine", "Port", "DatabaseName", "Tags", "TagSpecifications"),
        *("MasterUsername", "MasterUserPassword", "ManageMasterUserPassword"),
        *("MasterUserSecretKmsKeyId",),
    }
)
_ENDPOINT_WITHIN_S: Final = 10.0
_MODIFIED_WITHIN_S: Final = 20.0
_SETTLED: Final = frozenset({AVAILABLE, "stopped", FAILED})

_log = logs.Log()


async def shown(context: RdsContext, record: Cluster) -> dict[str, Any]:
    """As answers have it."""
    if record.status == "creating":
        await _await_endpoint(context, record)
    return describe.cluster(context, record, await look(context, record))


async def _await_endpoint(context: RdsContext, record: Cluster) -> None:
    """Clients keep the address and port of the first answer; choosing them takes a moment."""
    with suppress(TimeoutError):  # it is described without a port then
        async with asyncio.timeout(_ENDPOINT_WITHIN_S):
            while not (await look(context, record)).port:
                now = context.records.get(Cluster, record.name)
                if now is None or now.status != "creating":
                    return
                await asyncio.sleep(0.05)


async def look(context: RdsContext, record: Cluster) -> Seen:
    """How the cluster is now; as far as is known, if that cannot be asked."""
    try:
        seen = await asyncio.to_thread(context.fleet.look, record.home)
    except BadUsage:  # there is no such cluster, or it is somebody else's
        return Seen(port=0)
    except BorealError as error:  # it serves without its control plane, too
        _log.warning("the state of a cluster is not known", cluster=record.name, why=error.message)
        return Seen(port=await asyncio.to_thread(context.fleet.port, record.home))
    if seen.oldest_at is None:
        return seen
    return replace(seen, oldest_at=max(seen.oldest_at, describe.at(record.set_up_at)))


def check_state(record: Cluster, *allowed: str) -> None:
    """AwsError unless the cluster is in one of these."""
    if record.status not in allowed:
        raise AwsError(
            "InvalidDBClusterStateFault",
            f"DbCluster {record.name} is in {record.status} state but expected it to be one of "
            f"{', '.join(allowed)}.",
        )


async def check_data(context: RdsContext, record: Cluster) -> None:
    """AwsError if there is nothing yet that could be kept or copied."""
    if not (await context.do(lambda: context.fleet.look(record.home))).has_data:
        raise AwsError(
            "InvalidDBClusterStateFault",
            f"DB cluster {record.name} has no data yet: its first DB instance makes the database.",
        )


def settled_flags(context: RdsContext, kept: Mapping[str, Any]) -> dict[str, Any]:
    """Check what flags claim; AwsError if one would be untrue."""
    if not _VERSION.fullmatch(str(kept.get("EngineVersion", "16"))):
        raise AwsError(
            "InvalidParameterCombination",
            f"Cannot find version {kept['EngineVersion']} for {describe.ENGINE}",
        )
    if kept.get("KmsKeyId") and not kept.get("StorageEncrypted"):
        raise AwsError("InvalidParameterCombination", "KmsKeyId wants StorageEncrypted.")
    if "DBClusterParameterGroupName" in kept:
        check_group(
            context,
            CLUSTER,
            kept["DBClusterParameterGroupName"],
            "DBClusterParameterGroupNotFoundFault",
        )
    return dict(kept)


async def new_record(
    context: RdsContext, parameters: Parameters, kept: Mapping[str, Any], master_username: str
) -> Cluster:
    """A DB cluster that is being made. AwsError if there is one of that name."""
    name = names.settle("DBClusterIdentifier", parameters["DBClusterIdentifier"])
    if name == FIRST or context.records.get(Cluster, name):
        raise AwsError("DBClusterAlreadyExistsFault", f"DB Cluster {name} already exists")
    settled = settled_flags(context, kept)
    await ownership.check_free(context, names.home_of(name), "DBClusterAlreadyExistsFault")
    return Cluster(
        name=name,
        home=names.home_of(name),
        resource_id=names.resource_id("cluster"),
        created_at=context.clock(),
        status="creating",
        master_username=master_username,
        flags={**DEFAULTS, **settled},
        tags=given_tags(parameters),
    )


async def create(context: RdsContext, parameters: Parameters) -> dict[str, Any]:
    """CreateDBCluster."""
    if parameters["Engine"] != describe.ENGINE:
        engine = parameters["Engine"]
        raise AwsError("InvalidParameterValue", f"Boreal is {describe.ENGINE}, not {engine}.")
    kept = flags.taken(parameters, flags.CLUSTER_KEPT, _HANDLED)
    if "MasterUsername" not in parameters:
        raise AwsError(
            "InvalidParameterValue",
            "The parameter MasterUsername must be provided and must not be blank.",
        )
    username = master.check_username(parameters["MasterUsername"])
    record = await new_record(context, parameters, kept, username)
    record = replace(record, database=parameters.get("DatabaseName", ""), needs_setup=True)
    port = free_port(context, parameters)
    begin(context, with_password(context, record, parameters), port)
    return {"DBCluster": await shown(context, context.cluster(record.name))}


def with_password(context: RdsContext, record: Cluster, parameters: Parameters) -> Cluster:
    """With the password that was chosen, or one in a secret. AwsError unless it is one of both."""
    managed = parameters.get("ManageMasterUserPassword", False)
    if "MasterUserSecretKmsKeyId" in parameters:
        raise AwsError(
            "InvalidParameterCombination",
            "Leave MasterUserSecretKmsKeyId out: Boreal has no keys of KMS. The secret is in "
            "a file that only its owner may read.",
        )
    if managed and "MasterUserPassword" in parameters:
        raise AwsError(
            "InvalidParameterCombination",
            "You can't specify MasterUserPassword when you specify ManageMasterUserPassword.",
        )
    if managed:
        password = master.new_password()
        secret = store.put_managed(
            context.records, context.region, record, password, context.clock()
        )
        return replace(record, password=password, secret=secret)
    if "MasterUserPassword" not in parameters:
        raise AwsError(
            "InvalidParameterValue",
            "The parameter MasterUserPassword must be provided and must not be blank.",
        )
    return replace(record, password=master.check_password(parameters["MasterUserPassword"]))


def free_port(context: RdsContext, parameters: Parameters) -> int | None:
    """The one that was asked for; AwsError if it cannot be had."""
    port = parameters.get("Port")
    if port is not None:
        try:
            context.fleet.check_port(port)
        except BorealError as error:
            raise AwsError("InvalidParameterValue", error.message) from error
    return port


def check_encryption(
    context: RdsContext, source: Cluster | Snapshot, kept: Mapping[str, Any]
) -> None:
    """AwsError if a copy of `source` is to be encrypted, and would share plain pages."""
    if kept.get("KmsKeyId") and not (source.flags.get("StorageEncrypted") or context.encrypted()):
        raise AwsError(
            "InvalidParameterCombination",
            f"{source.name} is not encrypted, and a copy shares its pages. Leave KmsKeyId out, or "
            "create a cluster with StorageEncrypted and move the data there with pg_dump.",
        )


def begin(context: RdsContext, record: Cluster, port: int | None = None) -> None:
    """Make the cluster of a record, which is kept from now on."""
    context.records.put(record)
    moment = RecoveryTarget(at=describe.at(record.as_of) if record.as_of else None)

    async def work() -> None:
        # An earlier life of this service may have done it.
        await asyncio.to_thread(
            context.fleet.found,
            record.home,
            record.source,
            moment,
            port,
            encrypt=record.flags["StorageEncrypted"],
        )
        await asyncio.to_thread(context.fleet.rest_after, record.home, _pause_s(record.flags))
        await apply_group(context, record)
        context.note(record, AVAILABLE)

    context.begin(record.name, work, lambda: context.note(record, FAILED))


async def every(context: RdsContext, parameters: Parameters) -> dict[str, Any]:
    """DescribeDBClusters."""
    asked = with_identifier(parameters, "DBClusterIdentifier", "db-cluster-id")
    found = [each for each in context.records.every(Cluster) if wanted(asked, _about(each))]
    if "DBClusterIdentifier" in parameters and not found:
        raise context.no_cluster(parameters["DBClusterIdentifier"])
    return {"DBClusters": [await shown(context, each) for each in found]}


def _about(record: Cluster) -> dict[str, str]:
    """What filters ask for."""
    return {
        "db-cluster-id": record.name,
        "db-cluster-resource-id": record.resource_id.lower(),
        "clone-group-id": "",
        "domain": "",
        "engine": describe.ENGINE,
    }


async def modify(context: RdsContext, parameters: Parameters) -> dict[str, Any]:
    """ModifyDBCluster."""
    record = context.cluster(parameters["DBClusterIdentifier"])
    check_state(record, *_SETTLED)
    handled = {"DBClusterIdentifier", "MasterUserPassword", "ManageMasterUserPassword"}
    handled |= {"RotateMasterUserPassword", "MasterUserSecretKmsKeyId"}
    kept = settled_flags(context, flags.taken(parameters, flags.CLUSTER_KEPT, handled))
    if _pause_s(kept) and (record.home == FIRST or not context.fleet.makes_instances):
        raise AwsError(
            "InvalidParameterCombination",
            f"MinCapacity 0 would be untrue: the instances of {record.name} run always. Clusters "
            "that were made by create-db-cluster on this machine pause.",
        )
    if SCALING in kept:
        sizes.check_possible(context)
        kept[SCALING] = _merged(record.flags.get(SCALING, {}), kept[SCALING])
    changed = replace(record, flags={**record.flags, **kept})
    if record.source and "MasterUserPassword" in parameters:
        # At AWS a restored cluster has no secret, so scripts set its password without more ado.
        parameters = {"ManageMasterUserPassword": False, **parameters}
    _check_password_change(record, parameters)
    manages = parameters.get("ManageMasterUserPassword") and not record.secret
    rotates = parameters.get("RotateMasterUserPassword")
    changes = "MasterUserPassword" in parameters or manages or rotates
    if changes and record.master_username == MASTER_USER:
        raise _unchanged(record)
    if "DBClusterParameterGroupName" in kept and record.status == AVAILABLE:
        await attach_group(context, changed)
        changed = replace(context.cluster(record.name), flags=changed.flags)  # as it is by now
    if record.secret and parameters.get("ManageMasterUserPassword") is False:
        store.drop_managed(context.records, changed)
        changed = replace(changed, secret="")
    if changes:
        asked = {"ManageMasterUserPassword": True} if rotates else parameters
        changed = with_password(context, changed, asked)
    context.records.put(changed)
    work = context.begin(record.name, lambda: _carry_out(context, changed), lambda: None)
    # The status stays `available`, so clients have nothing else to wait for.
    await asyncio.wait([work], timeout=_MODIFIED_WITHIN_S)
    return {"DBCluster": await shown(context, changed)}


def _merged(before: Mapping[str, Any], given: Mapping[str, Any]) -> dict[str, Any]:
    """What is left out stays, but for the time until a pause of a cluster that has a minimum."""
    merged = {**before, **given}
    if merged.get("MinCapacity"):
        merged.pop("SecondsUntilAutoPause", None)
    return dict(bounds.settled(SCALING, merged))


def _pause_s(kept: Mapping[str, Any]) -> int:
    """After how long without a connection the instances are to pause; 0: never."""
    scaling = kept.get(SCALING, {})
    pauses = scaling.get("MinCapacity") == 0
    return int(scaling.get("SecondsUntilAutoPause", PAUSE_S.start)) if pauses else 0


def _unchanged(record: Cluster) -> AwsError:
    """For the master user of the first cluster."""
    remedy = "change its password by ALTER ROLE."
    if record.secret:
        remedy = "`aws secretsmanager rotate-secret` gives it another password."
    return AwsError(
        "InvalidParameterCombination",
        f"{MASTER_USER} is the master user of every cluster that `boreal` makes; {remedy}",
    )


def _check_password_change(record: Cluster, parameters: Parameters) -> None:
    """AwsError for what would leave it open who keeps the master user's password."""
    manages, given = parameters.get("ManageMasterUserPassword"), "MasterUserPassword" in parameters
    message = ""
    if record.secret and manages is False and not given:
        message = "Say the new MasterUserPassword, too."
    elif record.secret and manages is None and given:
        message = (
            "You can't specify MasterUserPassword for a DB cluster whose password is managed in "
            "Secrets Manager, unless you turn ManageMasterUserPassword off."
        )
    elif parameters.get("RotateMasterUserPassword"):
        if not record.secret:
            message = "There is no secret to rotate: turn ManageMasterUserPassword on."
        elif not parameters.get("ApplyImmediately"):
            message = (
                "You must apply the change immediately when rotating the master user password."
            )
    if message:
        raise AwsError("InvalidParameterCombination", message)


async def _carry_out(context: RdsContext, record: Cluster) -> None:
    """What a change means for a cluster that serves."""
    if record.home != FIRST:
        await asyncio.to_thread(context.fleet.rest_after, record.home, _pause_s(record.flags))
    if context.fleet.makes_instances:
        await sizes.apply(context, record.name)
    await apply_group(context, record)
    if record.password and context.instances_of(record.name):
        await master.prepare(context, record)


async def delete(context: RdsContext, parameters: Parameters) -> dict[str, Any]:
    """DeleteDBCluster."""
    flags.taken(
        parameters,
        {},
        ("DBClusterIdentifier", "SkipFinalSnapshot", "FinalDBSnapshotIdentifier"),
    )
    record = context.cluster(parameters["DBClusterIdentifier"])
    if record.home == FIRST:
        raise AwsError(
            "InvalidDBClusterStateFault",
            f"{FIRST} is the cluster that `boreal up` made; `boreal delete` deletes it with all "
            "others.",
        )
    check_state(record, *_SETTLED)
    if record.flags["DeletionProtection"]:
        raise AwsError(
            "InvalidParameterCombination",
            "Cannot delete protected Cluster, please disable deletion protection and try again.",
        )
    if any(each.status != "deleting" for each in context.instances_of(record.name)):
        raise AwsError(
            "InvalidDBClusterStateFault",
            "Cluster cannot be deleted, it still contains DB instances in non-deleting state.",
        )
    final = parameters.get("FinalDBSnapshotIdentifier")
    if bool(final) == bool(parameters.get("SkipFinalSnapshot", False)):
        raise AwsError(
            "InvalidParameterCombination",
            "FinalDBSnapshotIdentifier is required unless SkipFinalSnapshot is specified, and only "
            "then.",
        )
    keep_backups = not parameters.get("DeleteAutomatedBackups", True)
    last = await _last_snapshots(context, record, final, keep_backups=keep_backups)
    record = replace(context.cluster(record.name), status="deleting", keep_backups=keep_backups)
    context.records.put(record)
    begin_end(context, record, last)
    return {"DBCluster": await shown(context, record)}


async def _last_snapshots(
    context: RdsContext, record: Cluster, final: str | None, *, keep_backups: bool
) -> list[Snapshot]:
    """The records of the final snapshot, and of a last automated one if those are to be kept."""
    if final:
        await check_data(context, record)
    has_backup = keep_backups and (await look(context, record)).has_data
    last = [await new_snapshot(context, record, final)] if final else []
    if has_backup:
        name = f"rds:{record.name}-{describe.at(context.clock()):%Y-%m-%d-%H-%M-%S}"
        try:
            last.append(await new_snapshot(context, record, name, automated=True))
        except AwsError:
            for each in last:
                context.records.drop(each)
            raise
    return last


def begin_end(
    context: RdsContext, record: Cluster, last: Sequence[Snapshot], *, resumed: bool = False
) -> None:
    """Delete it, once the snapshots in `last` are taken. If one cannot be, the cluster stays."""

    async def work() -> None:
        for each in last:
            if not (resumed and await ownership.confirm_snapshot(context, each, record.home)):
                await ownership.take_snapshot(context, each, record.home)
        await asyncio.to_thread(context.fleet.drop, record.home)
        for each in [] if record.keep_backups else context.backups_of(record.resource_id):
            await ownership.drop_snapshot(context, each)
        for endpoint in context.endpoints_of(record.name):
            context.records.drop(endpoint)
        for backtrack in context.records.every(Backtrack):
            if backtrack.cluster == record.name:
                context.records.drop(backtrack)
        store.drop_managed(context.records, record)
        context.records.drop(record)

    def failed() -> None:
        context.note(record, FAILED)
        for each in last:
            ownership.note_not_taken(context, each)

    context.begin(record.name, work, failed)


async def check_new(context: RdsContext, name: str) -> None:
    """AwsError if no snapshot can have that name."""
    code = "DBClusterSnapshotAlreadyExistsFault"
    if context.records.get(Snapshot, name):
        raise AwsError(
            code,
            f"Cannot create the cluster snapshot because one with the identifier {name} already "
            "exists.",
        )
    await ownership.check_free(context, snapshot_home(name), code)


def snapshot_home(name: str) -> str:
    """What the control plane calls it."""
    return names.home_of(f"snapshot-{name.replace(':', '-')}")


async def new_snapshot(
    context: RdsContext,
    record: Cluster,
    given: str,
    *,
    automated: bool = False,
    tags: Mapping[str, str] | None = None,
) -> Snapshot:
    """The record of one that is to be taken. AwsError if there is one of that name."""
    name = given if automated else names.settle("DBClusterSnapshotIdentifier", given)
    await check_new(context, name)
    made = Snapshot(
        name=name,
        home=snapshot_home(name),
        cluster=record.name,
        cluster_resource_id=record.resource_id,
        cluster_created_at=record.created_at,
        created_at=context.clock(),
        status="creating",
        automated=automated,
        master_username=record.master_username,
        password=master.password_at(context, record, context.clock()),
        database=record.database,
        flags=record.flags,
        tags=tags or (record.tags if record.flags["CopyTagsToSnapshot"] else {}),
    )
    context.records.put(made)
    return made
