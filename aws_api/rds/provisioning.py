"""Creation of catalog entries, shared by the Create, Restore, Copy and Delete calls.

An entry's private record is written first, so that a crash never leaves a cluster without its
password. The reconciler deletes a record whose entry was refused.
"""

from __future__ import annotations

import os
import secrets
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from dataclasses import asdict
from typing import Any, Final

from aws_api import engines, names
from aws_api.engines.interface import Engine, Family
from aws_api.rds import (
    auto_upgrade,
    describe,
    master_login,
    master_user,
    monitoring,
    networking,
    options,
    sizes,
)
from aws_api.rds.attributes import (
    fields_of,
    options_of,
    set_fields,
    set_options,
)
from aws_api.rds.context import Parameters, RdsContext, Result
from aws_api.rds.conversion import taken_of
from aws_api.rds.inventory import Inventory
from aws_api.rds.parameter_groups import (
    CLUSTER,
    apply_first_group,
    check_group,
    check_name_case,
    family_of_group,
)
from aws_api.rds.refusals import require_monitoring_role, require_runtime
from aws_api.rds.resources import Cluster, Database, key_of
from aws_api.rds.tagging import given_tags
from aws_api.wire.errors import AwsError
from boreal.engines.versions import ask_for_build
from boreal.errors import BadUsage
from boreal.model.password_salt import complete_salt, new_salt, set_salt
from boreal.names import FIRST
from boreal.rpc.generated.catalog_pb2 import ClusterSpec, Origin

Step = Callable[[Cluster], Awaitable[None]]

_CLUSTER_EXISTS: Final = "DBClusterAlreadyExistsFault"
_SNAPSHOT_EXISTS: Final = "DBClusterSnapshotAlreadyExistsFault"


def default_version(context: RdsContext, engine: Engine, given: Mapping[str, Any]) -> str:
    """The version of a new cluster that names none: one that fits its parameter group."""
    if options.CLUSTER_GROUP in given:
        owner, family = family_of_group(context, CLUSTER, given[options.CLUSTER_GROUP])
        if owner is engine:
            return family.versions[-1]
    return engine.default_version


def check_options(context: RdsContext, engine: Engine, given: Mapping[str, Any]) -> None:
    """Raise AwsError for a cluster option that cannot be honoured. `given` has the version."""
    family = engine.family_of(given["EngineVersion"])
    if given.get("KmsKeyId") and not given.get("StorageEncrypted"):
        raise AwsError("InvalidParameterCombination", "KmsKeyId requires StorageEncrypted.")
    if options.CLUSTER_GROUP in given:
        check_group(context, CLUSTER, given[options.CLUSTER_GROUP], family)


def upgraded_family(source: Database, given: Mapping[str, Any]) -> Family:
    """The parameter group family that a database has with the `given` options.

    Raises AwsError if that would be a downgrade.
    """
    engine, present = source.engine, source.options["EngineVersion"]
    family = engine.family_of(given.get("EngineVersion", present))
    if engine.families.index(family) < engine.families.index(source.family):
        raise AwsError(
            "InvalidParameterCombination",
            f"Cannot upgrade {engine.name} from {present} to {given['EngineVersion']}",
        )
    return family


def store_options(spec: ClusterSpec, given: Mapping[str, Any]) -> None:
    """Store cluster options in the spec's own fields where it has any, else in its attribute
    `aws`.
    """
    given = dict(given)
    if "DeletionProtection" in given and spec.name != FIRST:  # which can never be deleted
        spec.deletion_protection = given.pop("DeletionProtection")
    if options.RETENTION in given:
        spec.backup_retention_days = given.pop(options.RETENTION)
    if options.WINDOW in given:
        spec.maintenance_window = given.pop(options.WINDOW)
    if options.AUTO_UPGRADE in given:
        auto_upgrade.choose(spec, on=given.pop(options.AUTO_UPGRADE))
    if scaling := given.pop(options.SCALING, None):
        sizes.set_scaling(spec, scaling)
    set_options(spec, given)


def cluster_spec(
    context: RdsContext,
    inventory: Inventory,
    parameters: Parameters,
    given: Mapping[str, Any],
    engine: Engine,
    **fields: Any,
) -> ClusterSpec:
    """The spec of a new DB cluster. Raises AwsError if its identifier is taken."""
    name = names.new_identifier("DBClusterIdentifier", parameters["DBClusterIdentifier"])
    if name in inventory.clusters:
        raise AwsError(_CLUSTER_EXISTS, f"DB Cluster {name} already exists")
    check_options(context, engine, given)
    networking.check(context, engine, given, parameters)
    if database := parameters.get("DatabaseName"):
        engine.check_database(database)
    spec = ClusterSpec(
        name=_catalog_name(inventory, name),
        engine=engine.catalog_name,
        major=engine.family_of(given["EngineVersion"]).catalog_major,
        port=parameters.get("Port", 0),
        tags=given_tags(parameters),
    )
    _check_free(inventory, spec)
    set_fields(spec, name=name, resource_id=names.resource_id("cluster"), **fields)
    monitored = monitoring.cluster_changes({}, parameters, engine)
    require_monitoring_role(context, monitored)
    defaults = {options.RETENTION: options.DEFAULT_RETENTION_DAYS, options.AUTO_UPGRADE: True}
    store_options(spec, {**defaults, **given, **monitored})
    return spec


def _catalog_name(inventory: Inventory, identifier: str) -> str:
    """The catalog's name for a new cluster, with a random suffix if a renamed cluster has it.

    A renamed cluster keeps its name in the catalog, and must not block its former identifier.
    """
    name = names.catalog_name(identifier)
    holder = inventory.entries.get(name)
    if isinstance(holder, Cluster) and fields_of(holder.spec).name:
        return names.catalog_name(f"{identifier}-{secrets.token_hex(2)}")
    return name


def snapshot_spec(
    context: RdsContext,
    inventory: Inventory,
    source: Database,
    name: str,
    *,
    automated: bool = False,
    tags: Mapping[str, str] | None = None,
) -> ClusterSpec:
    """The spec of a new snapshot. Raises AwsError if its identifier is taken."""
    if name in inventory.snapshots or name in inventory.aliases:
        raise AwsError(
            _SNAPSHOT_EXISTS,
            f"Cannot create the cluster snapshot because one with the identifier {name} already "
            "exists.",
        )
    if tags is None:
        tags = source.spec.tags if source.options["CopyTagsToSnapshot"] else {}
    spec = ClusterSpec(
        name=names.snapshot_catalog_name(name),
        engine=source.engine.catalog_name,
        snapshot=True,
        tags=tags,
    )
    _check_free(inventory, spec)
    set_fields(
        spec,
        name=name,
        resource_id=names.resource_id("snapshot"),
        created_at=context.clock(),
        automated=automated,
        master_username=source.master_username,
        database=source.database,
        options=source.options,
        **taken_of(source, spec),
    )
    set_origin(spec, source, origin_of(source))
    return spec


def origin_of(source: Database) -> Origin:
    """The `Origin` for a copy of a cluster's or snapshot's present state. It has the source's uid,
    so that it never matches a later one of the same name.
    """
    return Origin(source=source.spec.name, source_uid=source.spec.uid)


def set_origin(spec: ClusterSpec, source: Database, origin: Origin) -> None:
    """Make a new spec, which has its options, begin as the state `origin` of `source`.

    The copy of an empty database has no origin: its first instance makes an equal one.
    """
    complete_salt(spec, [source.spec])
    if not source.is_empty:
        spec.origin.CopyFrom(origin)
        return
    spec.major, spec.locale = source.spec.major, source.spec.locale
    spec.encrypted = options_of(spec).get("StorageEncrypted", False)
    ask_for_build(spec, source.spec.build.source)


def _check_free(inventory: Inventory, spec: ClusterSpec) -> None:
    entries = inventory.entries
    if spec.name in {*entries, *(each.spec.final_snapshot.name for each in entries.values())}:
        raise AwsError(
            _SNAPSHOT_EXISTS if spec.snapshot else _CLUSTER_EXISTS,
            f"A cluster or snapshot that `boreal clusters` lists as {spec.name} already exists. "
            "Choose another identifier, or delete that one first.",
        )


@contextmanager
def private_record(context: RdsContext, spec: ClusterSpec, **private: Any) -> Iterator[None]:
    """Write the `Private` record, with its passwords, of a cluster that the `with` block
    creates in the catalog or marks for deletion.
    """
    context.creating.add(key_of(spec))
    try:
        context.change_private(key_of(spec), **private)
        yield
    except BadUsage, AwsError:
        if not spec.uid:  # it was to be created
            context.deleted_keys.append(key_of(spec))
        raise
    finally:
        context.creating.discard(key_of(spec))
        context.changed.set()


def snapshot_record(
    context: RdsContext, spec: ClusterSpec, source: Database
) -> AbstractContextManager[None]:
    """Give the snapshot that the `with` block creates what its source's database has yet to get:
    the master user, or its new password.
    """
    pending = master_user.pending_in(context, source)
    return private_record(context, spec, **asdict(pending)) if pending else nullcontext()


async def create_empty(
    context: RdsContext, parameters: Parameters, *, then: Step | None = None
) -> Result:
    """Create a DB cluster whose first instance makes its database."""
    inventory = await context.inventory()
    require_runtime(inventory)
    engine = engines.named(parameters["Engine"])
    handled = ("DBClusterIdentifier", "Engine", "Port", "DatabaseName", "Tags", "TagSpecifications")
    given = options.accept(
        parameters,
        options.CLUSTER,
        (*handled, "MasterUsername", *master_user.PARAMETERS, *monitoring.PARAMETERS),
    )
    given.setdefault("EngineVersion", default_version(context, engine, given))
    spec = cluster_spec(
        context,
        inventory,
        parameters,
        given,
        engine,
        master_username=master_login.check_username(engine, parameters.get("MasterUsername", "")),
        database=parameters.get("DatabaseName", ""),
    )
    spec.encrypted = given.get("StorageEncrypted", False)
    set_salt(spec, new_salt())  # also for a master user `boreal`, until it has its own password
    credentials = master_login.of_new_cluster(context, engine, given, parameters)
    return await create_cluster(context, spec, credentials, needs_setup=True, then=then)


async def create_cluster(
    context: RdsContext,
    spec: ClusterSpec,
    credentials: master_user.Credentials | None = None,
    *,
    needs_setup: bool = False,
    then: Step | None = None,
) -> Result:
    """Create a DB cluster. Without `credentials`, its master user logs in as in its source.

    If its parameter group or the step `then` is refused, it is deleted again.
    """
    fields = fields_of(spec)
    with private_record(context, spec, needs_setup=needs_setup, needs_group=True):
        if credentials:
            user = (fields.name, fields.master_username)
            master_user.store_credentials(context, key_of(spec), *user, credentials)
        await _create(context, spec)
        cluster = await context.cluster(fields.name)
        try:
            awaits_settings = spec.origin.HasField("archive") or spec.origin.source_region
            if spec.HasField("origin") and not awaits_settings:
                group = cluster.options.get(options.CLUSTER_GROUP, cluster.family.default_group)
                await check_name_case(context, cluster, group)
            await apply_first_group(context, cluster)
            if then:
                await then(cluster)
                cluster = await context.cluster(fields.name)
        except BadUsage, AwsError:
            await context.update(cluster, lambda spec: spec.ClearField("deletion_protection"))
            await context.control.catalog.delete(spec.name, uid=cluster.spec.uid)
            raise
    shown = {**await describe.cluster(context, cluster), "Status": "creating"}
    if secret := master_user.describe_secret(context, cluster, just_stored=True):
        shown["MasterUserSecret"] = secret
    return {"DBCluster": shown}


async def create_snapshot(context: RdsContext, spec: ClusterSpec, source: Database) -> Result:
    """Take a snapshot of `source`."""
    with snapshot_record(context, spec, source):
        await _create(context, spec)
    snapshot = (await context.inventory()).snapshot(fields_of(spec).name)
    status = "copying" if snapshot.copied_from else "creating"
    return {"DBClusterSnapshot": {**describe.snapshot(context, snapshot), "Status": status}}


async def _create(context: RdsContext, spec: ClusterSpec) -> None:
    catalog = context.control.catalog
    has_range = context.deployment.exposed or os.environ.get("BOREAL_PORTS")
    any_port = not (spec.snapshot or spec.port or has_range)
    if any_port and (await catalog.listing()).runtime == "local":
        with suppress(BadUsage):  # it is taken: the runtime chooses another one
            port = engines.in_catalog(spec.engine).port
            preferred = ClusterSpec(port=port, port_at_localhost=True)
            preferred.MergeFrom(spec)
            await catalog.create(preferred)
            return
    try:
        await catalog.create(spec)
    except BadUsage:
        _check_free(await context.inventory(), spec)  # another client may have been faster
        raise
