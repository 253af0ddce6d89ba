"""Handlers that restore or clone a DB cluster, from the storage nodes or from the archive."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from datetime import datetime
from typing import Any, Final

from aws_api.rds import master_user, monitoring, options, provisioning, restore_windows, snapshots
from aws_api.rds.attributes import options_of
from aws_api.rds.context import Parameters, RdsContext, Result
from aws_api.rds.inventory import Inventory
from aws_api.rds.refusals import naming_import, require_runtime
from aws_api.rds.resources import AVAILABLE, STOPPED, Cluster, Database
from aws_api.wire.errors import AwsError
from boreal.client.recovery_target import RecoveryTarget
from boreal.engines.versions import ask_for_build
from boreal.errors import BadUsage
from boreal.model.former_majors import last_build_of, major_at
from boreal.rpc.generated.catalog_pb2 import ArchiveOrigin, Origin

_INVALID: Final = "InvalidRestoreFault"
_HANDLED: Final = (
    "DBClusterIdentifier",
    "Port",
    "Tags",
    "TagSpecifications",
    *monitoring.PARAMETERS,
)
_INHERITED: Final = ("EngineVersion", "StorageEncrypted", "KmsKeyId", options.RETENTION)


async def from_snapshot(
    context: RdsContext, parameters: Parameters, *, then: provisioning.Step | None = None
) -> Result:
    """Handle RestoreDBClusterFromSnapshot. `then` is a further step of the cluster's creation."""
    inventory = await context.inventory_with_archive()
    require_runtime(inventory, _INVALID)
    handled = (*_HANDLED, "SnapshotIdentifier", "Engine", "DatabaseName")
    given = options.accept(parameters, options.CLUSTER, handled)
    with naming_import():
        found = inventory.restorable_snapshot(parameters["SnapshotIdentifier"])
    source = snapshots.usable(found)
    if parameters["Engine"] != source.engine.name:
        raise AwsError(
            "InvalidParameterCombination",
            f"The snapshot {source.name} is of the engine {source.engine.name}, and cannot be "
            f"restored to {parameters['Engine']}.",
        )
    origin = _in_archive(source) if source.archived else provisioning.origin_of(source)
    if parameters.get("KmsKeyId") and not (source.archived or source.options["StorageEncrypted"]):
        origin.source_region = inventory.listing.region  # a branch would share unencrypted pages
    return await _restore(context, inventory, parameters, given, source, origin, then=then)


async def to_time(context: RdsContext, parameters: Parameters) -> Result:
    """Handle RestoreDBClusterToPointInTime: clone a cluster, or restore it from the archive.

    The storage nodes are tried first, because a clone copies nothing.
    """
    inventory = await context.inventory_with_archive()
    require_runtime(inventory, _INVALID)
    handled = {*_HANDLED, "RestoreType", "SourceDBClusterIdentifier", "RestoreToTime"}
    handled |= {"UseLatestRestorableTime", "SourceDbClusterResourceId"}
    given = options.accept(parameters, options.CLUSTER, handled)
    source = _source(context, inventory, parameters)
    snapshots.check_key(source, parameters)
    *preferred, last = await _origins(context, source, _target(parameters, source))
    for origin in preferred:
        try:
            return await _restore(context, inventory, parameters, given, source, origin)
        except BadUsage:  # the nodes' history has moved on meanwhile
            continue
    return await _restore(context, inventory, parameters, given, source, last)


def _source(context: RdsContext, inventory: Inventory, parameters: Parameters) -> Cluster:
    if "SourceDBClusterIdentifier" in parameters:
        source = inventory.cluster(parameters["SourceDBClusterIdentifier"])
    else:
        source = inventory.restorable(parameters.get("SourceDbClusterResourceId", ""))
    if not source.archived:
        context.check_status(source, AVAILABLE, STOPPED)
    elif source.spec.deleting:
        raise AwsError(_INVALID, f"The automated backup of {source.name} is being deleted.")
    return source


def _target(parameters: Parameters, source: Cluster) -> datetime | None:
    """The validated time that a point-in-time restore asks for; None for the latest state."""
    to: datetime | None = parameters.get("RestoreToTime")
    if bool(to) == bool(parameters.get("UseLatestRestorableTime", False)):
        raise AwsError(
            "InvalidParameterCombination",
            "Specify either RestoreToTime or UseLatestRestorableTime, and not both.",
        )
    if parameters.get("RestoreType") == "copy-on-write" and (to or source.archived):
        other = "RestoreToTime" if to else "The automated backup of a deleted DB cluster"
        raise AwsError(
            "InvalidParameterCombination",
            f"{other} cannot be specified with RestoreType copy-on-write.",
        )
    return to


async def _origins(context: RdsContext, source: Cluster, to: datetime | None) -> list[Origin]:
    """The origins from which a cluster's state at `to` can be restored, the best first.

    Raises AwsError if there is none.
    """
    if not (to or source.archived):
        return [provisioning.origin_of(source)]
    nodes = await restore_windows.on_nodes(context, source)
    archive = restore_windows.in_archive(source)
    found = [provisioning.origin_of(source)] if to and nodes and to in nodes else []
    if any(to is None or to in each for each in archive):
        found.append(_in_archive(source))
    if not found:
        windows = restore_windows.as_text(restore_windows.merged(nodes, archive))
        reach = f"can be restored to times {windows}" if windows else "has no restorable time now"
        raise AwsError(
            _INVALID,
            f"{source.name} {reach}. Another state may be in a snapshot: "
            "RestoreDBClusterFromSnapshot.",
        )
    for each in found:
        each.unix_us = RecoveryTarget(at=to).unix_us
    return found


def _in_archive(source: Database) -> Origin:
    return Origin(archive=ArchiveOrigin(backup=source.spec.uid))


def _as_of(source: Database, origin: Origin) -> Database:
    """Return a restore's source with the EngineVersion that it had at the time being restored,
    which may be before a major upgrade.
    """
    windows = source.state.backup.windows if origin.HasField("archive") else ()
    major = major_at(source.spec, (origin.unix_us or windows[-1].to_unix_us) if windows else 0)
    if major == source.spec.major:
        return source
    version = source.engine.family_in_catalog(major).versions[-1]
    return replace(source, options={**source.options, "EngineVersion": version})


async def _restore(
    context: RdsContext,
    inventory: Inventory,
    parameters: Parameters,
    given: Mapping[str, Any],
    source: Database,
    origin: Origin,
    *,
    then: provisioning.Step | None = None,
) -> Result:
    """Create a DB cluster from an origin, with its source's databases, users and passwords.

    As on AWS, no secret holds the new cluster's master password.
    """
    source = _as_of(source, origin)
    if provisioning.upgraded_family(source, given).catalog_major != source.family.catalog_major:
        raise AwsError(
            "InvalidParameterCombination",
            f"That state of {source.name} is of version {source.options['EngineVersion']}. Restore "
            "it without EngineVersion, and then upgrade the new DB cluster with ModifyDBCluster.",
        )
    inherited = {name: source.options[name] for name in _INHERITED if source.options.get(name)}
    encryption = snapshots.encryption(parameters)
    database = parameters.get("DatabaseName") or source.database
    spec = provisioning.cluster_spec(
        context,
        inventory,
        parameters,
        {**inherited, **given, **encryption},
        source.engine,
        master_username=source.master_username,
        database=database,
    )
    provisioning.set_origin(spec, source, origin)
    if origin.HasField("archive") or origin.source_region:
        ask_for_build(spec, last_build_of(source.spec, spec.major))
        backup = inventory.archived_as(source)  # a fleet may encrypt all of its clusters
        is_described = options_of(spec).get("StorageEncrypted")
        spec.encrypted = bool(is_described or (backup and backup.master_key))
    is_present = source.is_empty or not origin.unix_us
    pending = master_user.pending_in(context, source) if is_present else master_user.Pending()
    needs_setup = pending.needs_setup or database != source.database
    return await provisioning.create_cluster(
        context, spec, pending.credentials, needs_setup=needs_setup, then=then
    )
