"""A BorealCluster: which catalog entry it manages, and what it asks of that entry. Pure.

All front ends share one set of cluster names, so an entry records the UID of its resource as its
owner. Clusters of the earliest releases have no owner, and are recognized by the resource's status.
"""

from __future__ import annotations

import json
from dataclasses import dataclass
from datetime import datetime
from typing import Final

from boreal.client.backups import restore_spec
from boreal.client.capacity import PAUSE_AFTER_S, add_instance, set_range
from boreal.client.kubernetes_api import (
    ATTRIBUTE,
    FIELD_MANAGER,
    GROUP,
    Object,
    annotation,
    label,
    ordinal,
)
from boreal.client.recovery_target import RecoveryTarget, parse
from boreal.engines import MYSQL, majors
from boreal.engines.versions import ask_for_build, chosen_major
from boreal.errors import BadUsage
from boreal.model.capacity import CapacityRange
from boreal.names import FIRST, check_name
from boreal.rpc.generated.catalog_pb2 import ClusterSpec, InstanceSpec
from boreal.rpc.generated.replicator_pb2 import ArchiveAccess, Backup, BackupListing

KIND: Final = "BorealCluster"
MIRROR_LABEL: Final = f"{GROUP}/mirror"
ADOPT_ANNOTATION: Final = f"{GROUP}/adopt"
_SET_CAPACITY: Final = f"{KIND}.capacity"
_SET_PAUSE: Final = f"{KIND}.pause"
"""The key in `ClusterSpec.attributes` that marks auto-pause as set by a resource."""
_IDS_SHOWN: Final = 10
_CLOCK_SKEW_S: Final = 60.0
"""The clock difference that is tolerated between the API server and the control plane."""


@dataclass(frozen=True, slots=True)
class Resource:
    """One BorealCluster resource, as the Kubernetes API returned it.

    Its schema (deploy/k8s/base/cluster-resource.yaml) has checked the types.
    """

    body: Object

    @property
    def name(self) -> str:
        """The resource's name, which is also its cluster's."""
        return str(self.body["metadata"]["name"])

    @property
    def status(self) -> Object:
        """The resource's status, as last written."""
        return dict(self.body.get("status", {}))

    @property
    def owner(self) -> str:
        """The value of `owner` in the catalog entries that this resource creates."""
        return f"{KIND}/{self.body['metadata']['uid']}"

    @property
    def has_had_cluster(self) -> bool:
        """Whether the resource's cluster has existed: only then does its status have `selector`."""
        return "selector" in self.status

    @property
    def is_mirror(self) -> bool:
        """Whether the operator made this resource to show a cluster, and no user has changed it."""
        managers = {each["manager"] for each in self.body["metadata"].get("managedFields", ())}
        return bool(label(self.body, MIRROR_LABEL)) and managers == {FIELD_MANAGER}

    @property
    def archive(self) -> ArchiveAccess | None:
        """The archive that the resource's cluster is restored from, if any."""
        origin = self.body["spec"].get("from", {})
        return ArchiveAccess(url=origin.get("archive", "")) if "backup" in origin else None

    def manages(self, entry: ClusterSpec) -> bool:
        """Whether this resource owns or has adopted the catalog entry, and so may change it."""
        if entry.snapshot:
            return False
        if entry.owner == self.owner or annotation(self.body, ADOPT_ANNOTATION) == entry.uid:
            return True
        known = self.status.get("clusterId") in {None, "", cluster_id(entry)}
        return not entry.owner and self.has_had_cluster and known

    def may_delete(self, entry: ClusterSpec) -> bool:
        """Whether deleting this BorealCluster may also delete the cluster in the catalog entry.

        It may not if an earlier release took over a cluster that is older than the resource.
        """
        older = entry.created_unix_ms / 1000 < self._created_at().timestamp() - _CLOCK_SKEW_S
        return self.manages(entry) and (entry.owner == self.owner or not older)

    def new_entry(self, listing: BackupListing | None = None) -> ClusterSpec:
        """Build the spec of the cluster that this resource asks for. Raises BadUsage.

        `listing` has the backups of `archive`. "10 minutes ago" counts from the resource's
        creation.
        """
        entry = ClusterSpec(
            name=self.name, owner=self.owner, engine=self.body["spec"].get("engine")
        )
        version = self.body["spec"].get("engineVersion")
        if version or not self.body["spec"].get("from"):  # else it has its origin's
            entry.major = chosen_major(entry.engine, version)
        ask_for_build(entry, version)
        if origin := self.body["spec"].get("from"):
            target = (
                parse(origin["at"], self._created_at()) if origin.get("at") else RecoveryTarget()
            )
            if "backup" in origin:
                backup = _backup_named(origin["backup"], listing or BackupListing())
                url = origin.get("archive", "")
                entry.MergeFrom(restore_spec(backup, self.name, url=url, target=target))
            else:
                entry.origin.SetInParent()
                entry.origin.source = origin["cluster"]
                entry.origin.lsn, entry.origin.unix_us = target.lsn or 0, target.unix_us
        self.apply_to(entry)
        if version and entry.origin.source and entry.engine != MYSQL:
            entry.major = majors.numbered(entry.major).number  # 0 would ask for the source's
        return entry

    def is_applied_to(self, entry: ClusterSpec) -> bool:
        """Whether the resource's present generation has been applied to the entry.

        Each generation is applied once, so that other front ends' changes stay.
        """
        return entry.attributes.get(KIND) == self._generation()

    def apply_to(self, entry: ClusterSpec) -> None:
        """Change the entry in place to match the resource. Raises BadUsage if that is
        impossible.
        """
        self.last_snapshot()
        spec = self.body["spec"]
        # The schema cannot see this if the field is added later, or a cluster is adopted.
        if spec.get("engine", entry.engine) != entry.engine:
            raise BadUsage(
                f"`engine`: {self.name} has the engine {entry.engine}, which cannot be changed. "
                "Remove the field, or create another cluster"
            )
        if (
            "engineVersion" in spec
            and chosen_major(entry.engine, spec["engineVersion"]) != entry.major
        ):
            raise BadUsage(
                f"`engineVersion`: {self.name} has another major version, which this field cannot "
                "change. Remove it; `boreal upgrade --allow-major-version-upgrade` upgrades"
            )
        if annotation(self.body, ADOPT_ANNOTATION) == entry.uid:
            entry.owner = self.owner
        entry.attributes[KIND] = self._generation()
        entry.backup_retention_days = spec.get("backupRetentionDays", entry.backup_retention_days)
        options = {key: spec.get(key, {}) for key in ("settings", "resources")}
        entry.attributes[ATTRIBUTE] = json.dumps(options)
        self._apply_capacity(entry)
        self._apply_pause(entry)
        staying = sorted(staying_instances(entry), key=lambda each: ordinal(each.name))
        for each in staying[spec["instances"] :]:
            each.deleting = True
        for _ in range(spec["instances"] - len(staying)):
            add_instance(entry)

    def _apply_capacity(self, entry: ClusterSpec) -> None:
        """Set the entry's capacity range from `spec.capacity`.

        Without that field, a range is removed only if it came from a resource.
        """
        if wanted := self.body["spec"].get("capacity"):
            set_range(entry, CapacityRange(min_acu=wanted["min"], max_acu=wanted["max"]))
            entry.attributes[_SET_CAPACITY] = "true"
        elif entry.attributes.pop(_SET_CAPACITY, ""):
            set_range(entry, None)

    def _apply_pause(self, entry: ClusterSpec) -> None:
        """Set the entry's auto-pause from `spec.pauseAfterSeconds` or `spec.capacity`.

        Without either field, auto-pause is turned off only if it came from a resource.
        """
        spec = self.body["spec"]
        if "pauseAfterSeconds" in spec or "capacity" in spec:
            default_s = PAUSE_AFTER_S if spec.get("capacity", {}).get("min") == 0 else 0
            entry.pause_after_s = spec.get("pauseAfterSeconds", default_s)
            entry.attributes[_SET_PAUSE] = "true"
        elif entry.attributes.pop(_SET_PAUSE, ""):
            entry.pause_after_s = 0
        if entry.power == ClusterSpec.PAUSED and not entry.pause_after_s:
            entry.power = ClusterSpec.RUNNING

    def last_snapshot(self) -> str:
        """Return the name of the final snapshot, or "" for none. Raises BadUsage if it is
        invalid.
        """
        name: str = self.body["spec"].get("lastSnapshot", "")
        try:
            check_name(name or FIRST)
        except BadUsage as error:
            raise BadUsage(f"`lastSnapshot`: {error.message}") from None
        if name in {self.name, FIRST}:
            raise BadUsage(f"`lastSnapshot`: {name} is the name of a cluster; choose another one")
        return name

    def _created_at(self) -> datetime:
        return datetime.fromisoformat(self.body["metadata"]["creationTimestamp"])

    def _generation(self) -> str:
        return f"{self.owner}/{self.body['metadata']['generation']}"


def _backup_named(name: str, listing: BackupListing) -> Backup:
    found = [each for each in listing.backups if name in {each.spec.name, each.spec.uid}]
    if not found:
        raise BadUsage(
            f"`from.backup`: {listing.url} has no backup {name[:80]!r}; `boreal backups` lists them"
        )
    if len(found) > 1:
        ids = ", ".join(each.spec.uid for each in found[-_IDS_SHOWN:])
        raise BadUsage(
            f"`from.backup`: {len(found)} backups are named {name}. Create the resource again with "
            f"one of their ids (the newest last): {ids}"
        )
    return found[0]


def cluster_id(entry: ClusterSpec) -> str:
    """Return `status.clusterId`, which tells a cluster from a later one of the same name."""
    return entry.owner or str(entry.created_unix_ms)


def staying_instances(entry: ClusterSpec) -> list[InstanceSpec]:
    """Return the instances that `spec.instances` counts: neither external nor being deleted."""
    return [each for each in entry.instances if not (each.deleting or each.external)]
