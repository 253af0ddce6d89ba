"""Copies each BorealCluster's spec to the catalog, and the entry's state to its status.

Every step can be repeated. A cluster without a resource gets a read-only one, its mirror.
"""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress
from datetime import UTC, datetime
from typing import Final, NoReturn

from boreal.client.capacity import scales_to_zero
from boreal.client.control import ControlClient
from boreal.client.kubernetes_api import API_VERSIONS, GROUP, Namespace, Object
from boreal.errors import BadUsage, BorealError, NotNow
from boreal.model.like_aurora import as_settings
from boreal.names import FIRST
from boreal.observability import logs
from boreal.rpc.generated.catalog_pb2 import CatalogEntry, ClusterSpec
from boreal.rpc.generated.replicator_pb2 import BackupListing
from kubernetes_operator.resource import (
    ADOPT_ANNOTATION,
    KIND,
    MIRROR_LABEL,
    Resource,
    cluster_id,
    staying_instances,
)
from kubernetes_operator.status import described, ready

_FINALIZER: Final = f"{GROUP}/drop"
_POLL_S: Final = 1.0
_REFUSED_S: Final = 20.0
"""How long a refused resource waits for its next attempt, unless it is changed."""
_LISTING_S: Final = 30.0
"""The timeout for listing an archive, since one that does not answer delays all other resources."""

_log = logs.Log()


class Reconciler:
    """Keeps the BorealCluster resources of one namespace and the catalog in sync."""

    def __init__(self, control: ControlClient, namespace: Namespace) -> None:
        self._control = control
        self._catalog = control.catalog
        self._backups = control.backups
        self._namespace = namespace
        self._refused: dict[str, float] = {}
        """When to retry each refused resource, by its resourceVersion."""

    async def run(self) -> NoReturn:
        """Reconcile all resources once a second, until cancelled."""
        while True:
            try:
                await self._reconcile_all()
            except BorealError as error:
                _log.warning("cannot reconcile", why=error.message)
            await asyncio.sleep(_POLL_S)

    async def release_if_terminating(self) -> None:
        """Remove the finalizers if the namespace is being deleted. Call it once `run` has ended.

        Kubernetes deletes a namespace's pods first, and the rest only when they are gone. So this
        is the operator's last chance, and it still has its Role. No cluster is dropped: the catalog
        and all data go with the namespace's volume claims. Raises BorealError.
        """
        if not await self._namespace.is_terminating():
            return
        while held := [x for x in (await self._namespace.objects(KIND)).values() if _is_held(x)]:
            for resource in map(Resource, held):
                _log.warning(
                    "the namespace is being deleted, so this resource is released without "
                    "`lastSnapshot` or deletion protection",
                    name=resource.name,
                )
                await self._release(resource)

    async def _reconcile_all(self) -> None:
        resources = await self._namespace.objects(KIND)
        entries = {each.spec.name: each for each in (await self._catalog.listing()).entries}
        self._refused = {key: at for key, at in self._refused.items() if at > time.monotonic()}
        for body in resources.values():
            if body["metadata"]["resourceVersion"] not in self._refused:
                await self._reconcile(Resource(body), entries)
        for name in entries.keys() - resources.keys() - {FIRST}:
            if not (entries[name].spec.snapshot or entries[name].spec.deleting):
                with suppress(BadUsage):  # Kubernetes refuses a name that ends with a dash
                    await self._namespace.create(_mirror(entries[name].spec))

    async def _reconcile(self, resource: Resource, entries: dict[str, CatalogEntry]) -> None:
        metadata, before = resource.body["metadata"], resource.status
        entry, deleting = entries.get(resource.name), "deletionTimestamp" in metadata
        try:
            if deleting:
                status = await self._delete(resource, entries)
            elif resource.is_mirror:
                status = await self._reflect(resource, entry)
            elif _is_held(resource.body):
                status = await self._apply(resource, entry)
            else:
                status = await self._patch(
                    resource, finalizers=[*metadata.get("finalizers", ()), _FINALIZER]
                )
        except BorealError as error:
            reason = error.code
            if isinstance(error, BadUsage):
                reason = "Deleting" if deleting else "Refused"
                self._refused[metadata["resourceVersion"]] = time.monotonic() + _REFUSED_S
            status = ready(reason, error.message, before, _now())
        if before | status != before:
            patch = {"metadata": {"uid": metadata["uid"]}, "status": status}
            await self._namespace.patch(KIND, f"{resource.name}/status", patch)

    async def _apply(self, resource: Resource, entry: CatalogEntry | None) -> Object:
        if entry is None and resource.has_had_cluster:
            message = "its cluster was deleted outside of Kubernetes; delete this resource too"
            gone = {"writer": "", "readers": "0/0", "instances": 0, "clusterId": resource.owner}
            return gone | ready("Deleted", message, resource.status, _now())
        if entry is None:
            entry = await self._catalog.create(resource.new_entry(await self._listing(resource)))
            _log.info("cluster created", name=resource.name)
        spec = entry.spec
        if not resource.manages(spec):
            adopt = f". To manage it, annotate this resource with {ADOPT_ANNOTATION}={spec.uid}"
            raise BadUsage(
                f"there is a {_kind(spec)} {spec.name} already, which this resource did not "
                f"create. Choose another name; `from: {{cluster: {spec.name}}}` clones it"
                + ("" if spec.snapshot else adopt)
            )
        if not (spec.deleting or resource.is_applied_to(spec)):
            entry = await self._catalog.update(spec.name, resource.apply_to, uid=spec.uid)
        asked = resource.body["spec"].get("likeAurora")
        if asked not in {None, entry.state.like_aurora}:
            await self._control.of(spec.name).change_settings(as_settings(asked=asked), ())
        return described(entry, resource.status, _now()) | {"clusterId": cluster_id(entry.spec)}

    async def _listing(self, resource: Resource) -> BackupListing | None:
        """List the backups in the archive that the resource restores from; None if it has none.

        Any failure is raised as BadUsage, so that the next attempt waits.
        """
        if resource.archive is None:
            return None
        try:
            async with asyncio.timeout(_LISTING_S):
                return await self._backups.listing(resource.archive)
        except (BorealError, TimeoutError) as error:
            why = str(error) or "it does not answer"
            raise BadUsage(f"`from.archive`: the archive cannot be listed: {why}") from None

    async def _delete(self, resource: Resource, entries: dict[str, CatalogEntry]) -> Object:
        """Delete the cluster that a BorealCluster owns, and remove the finalizer once
        that is gone.
        """
        entry = entries.get(resource.name)
        if not _is_held(resource.body):
            return {}
        if entry is None or not resource.may_delete(entry.spec):
            return await self._release(resource)
        if not entry.spec.deleting:
            name, snapshot = resource.last_snapshot(), None
            taken = entries.get(name)
            if taken is None:
                snapshot = ClusterSpec(name=name, owner=resource.owner) if name else None
            elif taken.spec.owner != resource.owner or not taken.state.volume_id:
                # Else an earlier release has taken it, after stopping the instances.
                raise BadUsage(
                    f"`lastSnapshot`: there is a {_kind(taken.spec)} {name} already, so "
                    f"{resource.name} is not deleted. Change or remove `lastSnapshot`"
                )
            await self._catalog.delete(resource.name, uid=entry.spec.uid, final_snapshot=snapshot)
        return described(entry, resource.status, _now())

    async def _release(self, resource: Resource) -> Object:
        finalizers = resource.body["metadata"]["finalizers"]
        return await self._patch(resource, finalizers=[f for f in finalizers if f != _FINALIZER])

    async def _reflect(self, mirror: Resource, entry: CatalogEntry | None) -> Object:
        metadata = mirror.body["metadata"]
        if entry is None or metadata["labels"][MIRROR_LABEL] != entry.spec.uid:
            unchanged = {"resourceVersion": metadata["resourceVersion"]}
            await self._namespace.delete(KIND, mirror.name, preconditions=unchanged)
            return {}
        spec = _mirror(entry.spec)["spec"]
        for optional in ("backupRetentionDays", "capacity", "likeAurora", "pauseAfterSeconds"):
            if optional in mirror.body["spec"]:
                spec.setdefault(optional, None)  # a merge patch removes the field
        if spec != mirror.body["spec"]:
            return await self._patch(mirror, spec)
        return described(entry, mirror.status, _now()) | {"clusterId": entry.spec.uid}

    async def _patch(
        self, resource: Resource, spec: Object | None = None, **metadata: object
    ) -> Object:
        """Patch the resource unless it has changed meanwhile; return an empty status update."""
        metadata["resourceVersion"] = resource.body["metadata"]["resourceVersion"]
        patch = {"metadata": metadata, "spec": spec or {}}
        with suppress(NotNow):
            await self._namespace.patch(KIND, resource.name, patch)
        return {}


def _is_held(body: Object) -> bool:
    """Whether a resource has the operator's finalizer."""
    return _FINALIZER in body["metadata"].get("finalizers", ())


def _mirror(entry: ClusterSpec) -> Object:
    spec: Object = {"instances": len(staying_instances(entry))}
    if entry.engine:
        spec["engine"] = entry.engine
    if entry.origin.source:
        spec["from"] = {"cluster": entry.origin.source}
    elif entry.origin.HasField("archive"):
        spec["from"] = {"backup": entry.origin.archive.backup, "archive": entry.origin.archive.url}
    if entry.HasField("capacity"):
        spec["capacity"] = {"min": entry.capacity.min_acu, "max": entry.capacity.max_acu}
    if entry.pause_after_s or scales_to_zero(entry):
        spec["pauseAfterSeconds"] = entry.pause_after_s
    if entry.backup_retention_days:
        spec["backupRetentionDays"] = entry.backup_retention_days
    metadata = {"name": entry.name, "labels": {MIRROR_LABEL: entry.uid}}
    return {"apiVersion": API_VERSIONS[KIND], "kind": KIND, "metadata": metadata, "spec": spec}


def _kind(entry: ClusterSpec) -> str:
    return "snapshot" if entry.snapshot else "cluster"


def _now() -> datetime:
    return datetime.now(UTC)
