"""All RDS resources of one moment, and their lookup by identifier or ARN. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import Final

from aws_api import names
from aws_api.rds.attributes import fields_of
from aws_api.rds.conversion import from_backup, from_entry
from aws_api.rds.resources import (
    Cluster,
    Database,
    Endpoint,
    Instance,
    Integration,
    Resource,
    Snapshot,
    key_of,
)
from aws_api.wire.errors import AwsError
from boreal.names import FIRST
from boreal.rpc.generated.catalog_pb2 import (
    CatalogEntry,
    CatalogListing,
)
from boreal.rpc.generated.replicator_pb2 import Backup, BackupListing

_ARCHIVING_S: Final = 600.0
"""The longest that a new snapshot's status waits for its copy in the archive. Terraform waits twice
as long.
"""


class Inventory:
    """The RDS resources in one listing of the catalog and of the archive.

    Identifiers are unique within each kind.
    """

    def __init__(
        self,
        listing: CatalogListing,
        now: float,
        archive: BackupListing | None = None,
        deleting: Collection[str] = (),
        retired: Collection[str] = (),
    ) -> None:
        """Convert the listings of the catalog and the archive to resources.

        `deleting` are the uids of the backups that are being deleted. `retired` are identifiers of
        deleted snapshots, which must not become aliases.
        """
        self.listing = listing
        self.has_runtime = bool(listing.runtime)
        self.entries: dict[str, Database] = {}
        """The catalog's clusters and snapshots, by their names in the catalog."""
        self._archive = archive or BackupListing()
        archived = self._convert(now)
        for each in archived:
            each.spec.deleting = each.spec.uid in deleting
        # A deleted snapshot frees its identifier at once, so that nobody waits for a failing store.
        found = [*self.entries.values(), *(each for each in archived if not each.spec.deleting)]
        self.clusters = _by_identifier(x for x in self.entries.values() if isinstance(x, Cluster))
        snapshots = [each for each in found if isinstance(each, Snapshot)]
        self.aliases: dict[str, list[Snapshot]] = {}
        """The snapshots that are only in the archive, by the identifiers that they were given."""
        for each in snapshots:
            if each.archived:
                if each.name not in retired:
                    self.aliases.setdefault(each.name, []).append(each)
                each.name += _suffix(each)  # always, so that it does not depend on other snapshots
        self.snapshots = _by_identifier(snapshots)
        self.retained = {each.resource_id: each for each in archived if isinstance(each, Cluster)}
        """The continuous backups of deleted clusters and of other fleets, by resource id."""
        clusters = self.clusters.values()
        self.instances = _by_identifier(each for owner in clusters for each in owner.instances)
        self.endpoints = _by_identifier(each for owner in clusters for each in owner.endpoints)
        self.integrations = {
            key: Integration(id=key, cluster=owner, spec=spec)
            for owner in clusters
            for key, spec in owner.spec.integrations.items()
        }
        """The zero-ETL integrations of all clusters, by id."""

    def _convert(self, now: float) -> list[Database]:
        """Convert the catalog's entries into `entries`, and return the clusters and snapshots that
        are only in the archive, the newest first.
        """
        archive, entries = self._archive, self.listing.entries
        present = {each.spec.uid for each in entries}
        backups = [each for each in archive.backups if each.spec.uid not in present]
        outlives_fleet = bool(archive.url) and not archive.in_data_dir
        by_uid: dict[str, Database] = {}
        both: list[CatalogEntry | Backup] = [*entries, *backups]
        for each in sorted(both, key=lambda each: each.spec.created_unix_ms):
            origin = each.spec.origin
            uid = origin.archive.backup or origin.source_uid
            source = by_uid.get(uid) if uid else self.entries.get(origin.source)
            source = None if origin.source_region else source
            if isinstance(each, Backup):
                found = from_backup(each, now, source)
            else:
                found = self.entries[each.spec.name] = from_entry(each, now, source)
                if isinstance(found, Snapshot) and outlives_fleet:
                    found.awaits_archive = _awaits_archive(found, now)
            by_uid[each.spec.uid] = found
        return [each for each in reversed(by_uid.values()) if each.archived]

    @property
    def listed_clusters(self) -> list[Cluster]:
        """The DB clusters that do not stand for an RDS instance or a branch."""
        return [each for each in self.clusters.values() if not each.is_internal]

    def cluster(self, given: str) -> Cluster:
        """Find a DB cluster by identifier or ARN. Raises AwsError."""
        return _find(self.clusters, given, "DBCluster")

    def instance(self, given: str) -> Instance:
        """Find a DB instance by identifier or ARN. Raises AwsError."""
        return _find(self.instances, given, "DBInstance")

    def snapshot(self, given: str, *, or_alias: bool = False) -> Snapshot:
        """Find a cluster snapshot by identifier or ARN. Raises AwsError.

        With `or_alias`, an archived one is also found by its original identifier, if that is
        unique.
        """
        name = names.plain(given)
        if name not in self.snapshots and (archived := self.aliases.get(name)):
            if or_alias and len(archived) == 1:
                return archived[0]
            raise AwsError(
                "DBClusterSnapshotNotFoundFault",
                f"DBClusterSnapshot {name} not found. The archive has "
                f"{', '.join(each.name for each in archived[:10])}.",
            )
        return _find(self.snapshots, given, "DBClusterSnapshot")

    def db_snapshot(self, given: str, *, or_alias: bool = False) -> Snapshot:
        """Find the snapshot of an RDS instance, as `snapshot` does."""
        name = names.plain(given)
        try:
            return self.snapshot(names.STANDALONE + name, or_alias=or_alias)
        except AwsError:
            raise AwsError("DBSnapshotNotFoundFault", f"DBSnapshot {name} not found.") from None

    def restorable_snapshot(self, given: str) -> Snapshot:
        """Find the snapshot to restore a DB cluster from. As on AWS, a DB snapshot needs its
        ARN.
        """
        find = self.db_snapshot if names.kind_of(given) == "snapshot" else self.snapshot
        return find(given, or_alias=True)

    def branch(self, given: str) -> Cluster:
        """Find a branch by its ARN, or by the name at the end of its ARN. Raises AwsError."""
        if found := self.clusters.get(names.BRANCH + names.plain(given)):
            return found
        raise AwsError("BranchNotFoundFault", f"Branch {names.plain(given)} not found.")

    def deployment(self, given: str) -> Cluster:
        """Find the blue cluster of a blue/green deployment, by the deployment's id or ARN."""
        wanted = names.plain(given)
        for each in self.clusters.values():
            if wanted and each.spec.blue_green.id == wanted:
                return each
        message = f"BlueGreenDeployment {wanted} not found."
        raise AwsError("BlueGreenDeploymentNotFoundFault", message)

    def endpoint(self, given: str) -> Endpoint:
        """Find a custom endpoint by identifier or ARN. Raises AwsError."""
        return _find(self.endpoints, given, "DBClusterEndpoint")

    def integration(self, given: str) -> Integration:
        """Find a zero-ETL integration by id or ARN. Raises AwsError."""
        return _find(self.integrations, given, "Integration")

    def restorable(self, resource_id: str) -> Cluster:
        """Find a DB cluster, or else its retained backup, by resource id. Raises AwsError."""
        if not resource_id:
            message = "Name a DB cluster by SourceDBClusterIdentifier or SourceDbClusterResourceId."
            raise AwsError("DBClusterNotFoundFault", message)
        for each in (*self.clusters.values(), *self.retained.values()):
            if each.resource_id == resource_id:
                return each
        raise AwsError(
            "DBClusterAutomatedBackupNotFoundFault",
            f"There is no DB cluster {resource_id}, and no continuous backup of it is retained.",
        )

    def record_keys(self) -> dict[str, bool]:
        """Whether each cluster, snapshot and planned final snapshot in the catalog is being
        deleted, by the key of its records (`key_of`).
        """
        specs = [each.spec for each in self.entries.values()]
        specs += [each.final_snapshot for each in specs if each.HasField("final_snapshot")]
        return {**{key_of(each): each.deleting for each in specs}, FIRST: False}

    def archived_as(self, source: Database) -> Backup | None:
        """The backup of a cluster or snapshot, if the archive's last listing has one."""
        return next((x for x in self._archive.backups if x.spec.uid == source.spec.uid), None)

    def backups(self, resource_id: str) -> list[Snapshot]:
        """The automated snapshots of a DB cluster, which may have been deleted; oldest first."""
        found = (each for each in self.snapshots.values() if each.automated)
        own = (each for each in found if each.cluster_resource_id == resource_id)
        return sorted(own, key=lambda each: each.created_at)


def _find[T](resources: Mapping[str, T], given: str, kind: str) -> T:
    name = names.plain(given)
    if name not in resources:
        raise AwsError(f"{kind}NotFoundFault", f"{kind} {name} not found.")
    return resources[name]


def _by_identifier[R: (Cluster, Snapshot, Instance, Endpoint)](
    resources: Iterable[R],
) -> dict[str, R]:
    """Index resources by identifier. Of two with the same, the later by `_precedence` is renamed
    with a suffix.
    """
    found: dict[str, R] = {}
    for each in sorted(resources, key=_precedence):
        if each.name in found:
            each.name += _suffix(each)
        found[each.name] = each
    return dict(sorted(found.items()))


def _suffix(resource: Resource) -> str:
    return f"-{resource.resource_id[-8:].lower()}"


def _precedence(resource: Cluster | Snapshot | Instance | Endpoint) -> tuple[bool, bool]:
    """The sort key for resources with the same identifier: one in the catalog comes first, and a
    chosen identifier before a default one.
    """
    archived = isinstance(resource, Database) and resource.archived
    return archived, not fields_of(resource.spec).name


def _awaits_archive(snapshot: Snapshot, now: float) -> bool:
    backup = snapshot.state.backup
    expected = snapshot.spec.backup_retention_days and not (backup.windows or backup.error)
    return bool(expected) and now - snapshot.spec.created_unix_ms / 1000 < _ARCHIVING_S
