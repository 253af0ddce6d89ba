"""The reconciler, which starts and stops instances to match the specs in the catalog.

Each entry has a loop that compares the spec with what exists and takes the next step. A loop keeps
nothing that it could not observe again, so after a crash it simply continues.
"""

from __future__ import annotations

import asyncio
import os
import time
from contextlib import suppress
from copy import deepcopy
from typing import Final

from boreal.client.blue_green import is_deployed, replicating_id
from boreal.client.capacity import add_instance
from boreal.concurrency.load_aware_timeout import LoadAwareTimeout
from boreal.errors import BadUsage, BorealError, NotNow
from boreal.model.identifiers import has_proxy
from boreal.model.password_salt import complete_salt
from boreal.observability import logs
from boreal.rpc.generated.catalog_pb2 import ClusterSpec, InstanceSpec, Placement
from boreal.types import InstanceName
from control_plane.catalog.blue_green.exchange import Exchange
from control_plane.catalog.capacity import complete_capacity
from control_plane.catalog.fleet_spec import complete_fleet
from control_plane.catalog.new_entry import own_snapshot
from control_plane.catalog.plan import Observed, plan
from control_plane.catalog.status import is_created, observed
from control_plane.catalog.store import Catalog, Entry, now_ms
from control_plane.catalog.upgrades.choice import follow_fleet
from control_plane.catalog.upgrades.driver import UpgradeDriver
from control_plane.catalog.validation import is_branch
from control_plane.cluster.event_recorder import EventRecorder, format_time
from control_plane.cluster.events import EventKind
from control_plane.cluster.membership import Stage
from control_plane.cluster.view import ReplicaStage
from control_plane.runtime import Runtime

_UNSETTLED_S: Final = 0.25
_RETRY_S: Final = 1.0
_RUNNING_S: Final = 5.0
_IDLE_S: Final = 600.0
"""The interval between passes over an idle cluster. Fifty paused clusters must cost nothing."""
_STALLED_S: Final = 30.0
_STARTS_AT_ONCE: Final = max(2, os.cpu_count() or 2)
"""How many readers may start at the same time. A start costs seconds of CPU time, and the writer is
serving clients meanwhile.
"""
ARCHIVE_WAIT_S: Final = 15.0
"""How long a cluster's deletion waits for its last WAL and final snapshot to be archived. An object
store that is down must not prevent the deletion.
"""

_log = logs.Log()


class Reconciler:
    """Makes one cluster or snapshot match its spec. Nothing else calls the runtime for it."""

    def __init__(self, catalog: Catalog, runtime: Runtime, entry: Entry) -> None:
        self._catalog = catalog
        self._runtime = runtime
        self._entry = entry
        self._service = entry.service
        self._upgrades = UpgradeDriver(runtime, entry, self._ensure_snapshot)
        entry.service.coordinator.executor.spec = Exchange(entry, runtime.builds)
        self._progress: tuple[Observed, int] | None = None
        self._progress_at = 0.0
        self._archiving: LoadAwareTimeout | None = None

    @classmethod
    def start(cls, catalog: Catalog, runtime: Runtime, entry: Entry) -> None:
        """Reconcile the entry until it is dropped or the catalog is closed."""
        reconciler = cls(catalog, runtime, entry)
        entry.tasks.append(catalog.spawn(reconciler._run()))
        # Before any heartbeat is handled: an instance would otherwise create an empty volume.
        with suppress(BorealError):  # the loop tries again, and reports it
            reconciler._branch_origin()

    async def _run(self) -> None:
        entry, changed = self._entry, self._service.changed
        while not entry.dropped:
            count = changed.count
            try:
                pause_s = await self._reconcile()
            except Exception as error:  # noqa: BLE001 - one cluster must not end the control plane
                self._report(str(error) if isinstance(error, BorealError) else repr(error))
                await asyncio.sleep(_RETRY_S)
                continue
            self._report(entry.placement.error if entry.placement else "")
            if changed.count == count:
                with suppress(TimeoutError):
                    async with asyncio.timeout(pause_s):
                        await changed.wait()

    async def _reconcile(self) -> float:
        """Take one step towards the spec; return the seconds to wait unless something changes."""
        entry = self._entry
        self._branch_origin()
        await self._adopt()
        spec = entry.spec
        if spec.snapshot:
            self._publish(Placement(), spec.generation)
            settled = True
        else:
            settled = await self._apply(spec)
        if spec.deleting:
            await self._delete(spec)
        elif entry.spec.pending and is_created(entry) and not entry.spec.deleting:
            accepted = deepcopy(entry.spec)
            accepted.pending = False
            entry.save(accepted)
        if spec.deleting or not settled or self._upgrades.is_busy:
            return _UNSETTLED_S
        return _RUNNING_S if spec.instances and spec.power == ClusterSpec.RUNNING else _IDLE_S

    # --- creation --------------------------------------------------------------------------------

    def _branch_origin(self) -> None:
        """Start branching the volume of a clone or a snapshot; delete the entry if that is
        impossible.
        """
        spec, durable = self._entry.spec, self._service.state.current
        if not is_branch(spec) or spec.deleting or durable.volume or durable.switch:
            return
        try:
            if durable.starts_as_branch:
                raise self._service.branch_failure()
            source = self._catalog.get(spec.origin.source)
            if source.spec.uid != spec.origin.source_uid:
                raise BadUsage(f"the cluster {source.spec.name} was deleted meanwhile")
            if source.spec.major != spec.major:
                raise BadUsage(f"the cluster {source.spec.name} was upgraded meanwhile")
            self._service.begin_branch_of(source.service, spec.origin)
        except BadUsage as error:
            self._entry.refuse(error)

    def _ensure_snapshot(self, name: str) -> None:
        if self._catalog.find(name) is None:
            spec = own_snapshot(name, self._entry.spec, self._catalog, self._runtime.builds)
            Reconciler.start(self._catalog, self._runtime, self._catalog.add(spec))

    # --- instances -------------------------------------------------------------------------------

    async def _adopt(self) -> None:
        """Update the spec with changes that were made outside of the catalog."""
        entry = self._entry
        while True:
            before = entry.spec
            spec = deepcopy(before)
            if not spec.snapshot and not spec.deleting:
                await self._runtime.adopt(spec)
            if entry.spec is before:  # no client changed it meanwhile
                break
        if pending := self._runtime.pending_change(spec.name):
            pending.apply_to(spec)
            self._service.store_settings(pending.settings)
        if not spec.snapshot and not spec.deleting:
            self._follow_members(spec)
            follow_fleet(spec, self._runtime.builds.default_for(spec))
            complete_capacity(spec)
            complete_fleet(spec, before)
            self._complete_salt(spec)
        if spec != before or not spec.generation:
            entry.save(spec)
        if pending:
            await self._runtime.remove_pending_change(pending)

    def _complete_salt(self, spec: ClusterSpec) -> None:
        """Add the password salt that a spec of an earlier release lacks.

        A secondary has its primary's, and the roles of a blue/green deployment must stay equal.
        """
        membership = self._service.state.current.membership
        if (membership.stage is Stage.ALONE or membership.is_primary) and not replicating_id(spec):
            complete_salt(spec, self._catalog.ancestors(spec))

    def _follow_members(self, spec: ClusterSpec) -> None:
        """Add unlisted instances that send heartbeats to `spec`, and remove those that ended."""
        members = self._service.state.current.instances
        for each in [each for each in spec.instances if each.external]:
            if each.name not in members:
                _remove_instance(spec, each)
        for name in sorted(members.keys() - {each.name for each in spec.instances}):
            if self._service.instances.is_alive(name) or not self._runtime.name:
                added = add_instance(spec, self._service.instances.tier_of(name), name)
                added.external, added.created_unix_ms = True, now_ms()
            else:
                self._service.instances.forget_if_lost(name)

    async def _apply(self, spec: ClusterSpec) -> bool:
        """Start and stop instances; return whether they are as the spec says."""
        entry = self._entry
        first_pass = entry.placement is None
        try:
            placement = await self._runtime.apply(spec, None)
        except BadUsage as error:
            if not spec.pending or spec.deleting:
                raise
            self._entry.refuse(error)
            return False
        self._publish(placement, entry.observed_generation)
        seen = observed(entry)
        if first_pass and spec.power == ClusterSpec.PAUSED and seen.started and entry.spec is spec:
            # A crash interrupted the pause, and the instances may have sessions again.
            self._resume()
        await self._upgrades.advance()
        if entry.spec is not spec:
            return False
        if (seen, spec.generation) != self._progress:
            self._progress, self._progress_at = (seen, spec.generation), time.monotonic()
        stalled = time.monotonic() - self._progress_at > _STALLED_S and bool(seen.started)
        step = plan(spec, seen, starts_at_once=_STARTS_AT_ONCE, stalled=stalled)
        if step.switch_to:
            with suppress(NotNow):  # it is under way
                self._service.begin_switchover(InstanceName(step.switch_to))
        run = sorted(step.run, key=lambda name: (name != seen.writer, name))
        placement = await self._runtime.apply(spec, run)
        self._publish(placement, spec.generation)
        # `boreal down` pauses clusters. The warehouse and a deployment wait for a writer, so no
        # connection would resume theirs. A cluster may also be paused when it gets a proxy.
        never_pauses = spec.integrations or is_deployed(spec) or has_proxy(spec)
        if never_pauses and spec.power == ClusterSpec.PAUSED and entry.spec is spec:
            self._resume()
        if spec.HasField("capacity"):
            reported = (each.status for each in self._service.instances.statuses())
            acus = {each.instance: each.capacity_acu for each in reported}
            await self._runtime.follow_capacity(spec, acus)
        entry.start_failures.forget_unwanted(spec)
        removing = self._forget_removed(spec, placement)
        final = plan(spec, seen, starts_at_once=_STARTS_AT_ONCE, stalled=True)
        return not removing and observed(entry).started == final.run and step.run == seen.started

    def _resume(self) -> None:
        resumed = deepcopy(self._entry.spec)
        resumed.power = ClusterSpec.RUNNING
        self._entry.save(resumed)

    def _forget_removed(self, applied: ClusterSpec, placement: Placement) -> bool:
        """Remove deleted instances that have ended from the spec; return whether any deleted
        instance has yet to end.
        """
        leaving = {InstanceName(each.name) for each in applied.instances if each.deleting}
        gone = {
            name
            for name in leaving
            if name not in placement.instances and self._service.instances.forget_if_lost(name)
        }
        if gone:
            spec = deepcopy(self._entry.spec)
            for each in [each for each in spec.instances if each.name in gone]:
                _remove_instance(spec, each)
            self._entry.save(spec)
        return leaving != gone

    # --- deletion --------------------------------------------------------------------------------

    async def _delete(self, spec: ClusterSpec) -> None:
        """Drop a deleted cluster or snapshot from the catalog, unless an instance may still commit
        or a branch or a copy of it is being made.
        """
        # The heartbeats of instances that the runtime has seen end need not time out.
        discards = self._runtime.discards(spec)
        ended = {each.name for each in spec.instances if discards and not each.external}
        if observed(self._entry).started or set(self._service.instances.maybe_alive()) - ended:
            return
        if spec.HasField("final_snapshot") and self._service.state.current.volume:
            self._take_final_snapshot(spec.final_snapshot)
        branches = [each for each in self._catalog if self._is_source_of(each)]
        if any(each.refusal or _needs_source(each) for each in branches):
            return
        if self._awaits_archive(spec):
            return
        if not spec.snapshot:
            await self._runtime.remove(spec)
            self._report_unarchived(spec)
        self._catalog.drop(self._entry)

    def _awaits_archive(self, spec: ClusterSpec) -> bool:
        """Whether a deletion must still wait for the last WAL and final snapshot to be archived.

        The deletion of a snapshot waits for the replicator to learn of it.
        """
        if self._archiving is None:
            self._archiving = LoadAwareTimeout(ARCHIVE_WAIT_S)
            self._entry.ended = True
            self._service.changed.notify()
        final = self._catalog.find(spec.final_snapshot.name) if spec.final_snapshot.name else None
        snapshot_due = (
            final is not None
            and final.spec.backup_retention_days > 0
            and not (final.backup and final.backup.windows)
        )
        return (snapshot_due or self._lacks_last_wal()) and not self._archiving.is_over()

    def _lacks_last_wal(self) -> bool:
        return self._entry.is_backed_up and not self._entry.archived

    def _report_unarchived(self, spec: ClusterSpec) -> None:
        """Record an event if the cluster is being deleted before its last WAL was archived.

        The event goes to the first cluster, since this one's events are deleted with it.
        """
        if not self._lacks_last_wal():
            return
        windows = self._entry.backup.windows if self._entry.backup else ()
        ends = f"ends at {format_time(windows[-1].to_unix_us)}" if windows else "may be empty"
        message = f"{spec.name} was deleted before its last WAL was archived; its backup {ends}"
        _log.warning("backup incomplete", why=message)
        self._catalog.first.state.record(
            EventRecorder(now_ms).backup(EventKind.BACKUP_GAP, message)
        )

    def _is_source_of(self, other: Entry) -> bool:
        switch = other.service.state.current.switch  # a migrated entry has no source_uid
        return other is not self._entry and (
            other.spec.origin.source_uid == self._entry.spec.uid
            or (switch is not None and switch.parent in self._service.state.current.known_volumes)
        )

    def _take_final_snapshot(self, snapshot: ClusterSpec) -> None:
        taken = self._catalog.find(snapshot.name)
        if taken is None:
            snapshot = deepcopy(snapshot)
            snapshot.created_unix_ms = now_ms()
            Reconciler.start(self._catalog, self._runtime, self._catalog.add(snapshot))
        elif taken.spec.deleting:
            why = taken.refusal.message if taken.refusal else "it is being deleted"
            raise NotNow(f"the final snapshot {snapshot.name} has not been taken: {why}")

    # --- what clients see ------------------------------------------------------------------------

    def _publish(self, placement: Placement, generation: int) -> None:
        entry = self._entry
        if (placement, generation) != (entry.placement, entry.observed_generation):
            entry.placement, entry.observed_generation = placement, generation
            self._service.changed.notify()

    def _report(self, error: str) -> None:
        if error != self._entry.error:
            if error:
                _log.warning("cannot reconcile", cluster=self._entry.spec.name, why=error)
            self._entry.error = error
            self._service.changed.notify()


def _needs_source(entry: Entry) -> bool:
    """Whether an entry is still being branched or copied from its source."""
    is_copying = entry.spec.origin.source_region and observed(entry).replica is ReplicaStage.SEEDING
    return not entry.spec.deleting and bool(is_copying or not is_created(entry))


def _remove_instance(spec: ClusterSpec, instance: InstanceSpec) -> None:
    """Remove an instance from the spec and from its custom endpoints.

    A later instance of the same name would otherwise inherit its place in the endpoints.
    """
    name = instance.name
    spec.instances.remove(instance)
    for endpoint in spec.endpoints.values():
        endpoint.excluded[:] = [each for each in endpoint.excluded if each != name]
        if name in endpoint.members:
            # An empty list would mean all instances.
            others = [each for each in endpoint.members if each != name]
            endpoint.members[:] = others or [f"{name} (deleted)"]
