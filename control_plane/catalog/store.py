"""The catalog's storage: one SQLite store for each cluster, which holds its spec and its state.

The first cluster's store is in the control plane's directory, the others' are below `clusters/`. A
directory whose name begins with a dot is that of a dropped cluster: it stays until the storage
nodes have deleted its volumes.
"""

from __future__ import annotations

import asyncio
import shutil
import time
import uuid
from collections.abc import Callable, Coroutine, Iterator
from contextlib import closing
from copy import deepcopy
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any, Final

from google.protobuf import json_format

from boreal.engines import POSTGRES, former_defaults
from boreal.errors import BadUsage
from boreal.names import FIRST
from boreal.observability import logs
from boreal.rpc.generated.catalog_pb2 import (
    BackupState,
    BlueGreenState,
    ClusterSpec,
    Placement,
    RestoreState,
)
from boreal.system.files import sync_directory
from boreal.types import InstanceName, VolumeId
from control_plane.catalog import exclusions
from control_plane.catalog.exclusions import Operation
from control_plane.catalog.start_failures import StartFailures
from control_plane.catalog.validation import replica_kind
from control_plane.cluster.coordinator import OtherClusters
from control_plane.cluster.durable_state import DurableState
from control_plane.cluster.event_recorder import EventRecorder
from control_plane.cluster.events import Event
from control_plane.cluster.membership import Membership, Stage
from control_plane.cluster.state import ControlState
from control_plane.cluster.view import Replica, ReplicaKind, ReplicaStage
from control_plane.cluster_service import ClusterService
from control_plane.fleet.model import GroupId
from control_plane.fleet.volumes import VolumeIndex, affects_index
from control_plane.state_backend import LocalBackend, StateBackend

STORE: Final = "control.db"
OTHERS: Final = "clusters"
_REPLICATOR_STOPS_S: Final = 300.0
"""How long a dropped cluster's store is kept if a replicator may still create its volume. The store
is needed to tell the storage nodes to delete that volume.
"""

_log = logs.Log()

Spawn = Callable[[Coroutine[Any, Any, None]], asyncio.Task[None]]
Open = Callable[[Path, Callable[[], OtherClusters]], ClusterService]
"""Opens or creates the store of a cluster in a directory."""


@dataclass(slots=True, kw_only=True, eq=False)
class Entry:
    """A cluster or a snapshot in the catalog. Only `spec` is durable; the rest is in memory."""

    service: ClusterService
    spec: ClusterSpec
    """The entry's desired state. It is never changed in place: `save` replaces it."""
    placement: Placement | None = None
    """The addresses and instances that the runtime reported last; None until it has been asked."""
    observed_generation: int = 0
    error: str = ""
    start_failures: StartFailures = field(default_factory=StartFailures)
    refusal: BadUsage | None = None
    """The error that made the entry's creation fail. Such an entry is being deleted."""
    holds: int = 0
    """The number of callers, such as Catalog.Hold, that keep the cluster from pausing."""
    pause_requests: int = 0
    """The number of open calls of Catalog.PauseWhenIdle."""
    resuming: asyncio.TimerHandle | None = None
    """The timer that ends the wait of the clients for which the cluster resumes."""
    backup: BackupState | None = None
    """The state of the entry's backup; None without a retention period. `Replication` owns this
    field, `restore` and `archived`.
    """
    restore: RestoreState | None = None
    """The replicator's last report of the replica volume."""
    archived: bool = False
    """Whether a deleted cluster's last WAL is archived, or the replicator knows that a snapshot is
    being deleted.
    """
    replicator: str = ""
    """The address of the replicator that last reported on this member of a global cluster."""
    deployment: BlueGreenState | None = None
    """The state of the cluster's blue/green deployment, whose driver owns this field."""
    ended: bool = False
    """Whether the entry is being deleted and no instance can commit any more."""
    dropped: bool = False
    tasks: list[asyncio.Task[None]] = field(default_factory=list)
    rebooted: dict[str, str] = field(default_factory=dict)
    """The incarnation that the last reboot ends, by the name of an external instance. No runtime
    can restart such an instance, so the responses to its heartbeats ask its agent.
    """

    def end_resuming(self) -> None:
        """Let clients connect as soon as the instances serve."""
        if self.resuming:
            self.resuming.cancel()
            self.resuming = None
            self.service.changed.notify()

    def note_reboot(self, name: InstanceName) -> None:
        """Record that the spec now asks for a reboot of an instance."""
        self.service.coordinator.announce_restart(name)
        is_external = any(each.external and each.name == name for each in self.spec.instances)
        if is_external and (report := self.service.instances.last_report(name)):
            self.rebooted[name] = report.status.incarnation

    def awaits_reboot(self, name: InstanceName) -> bool:
        """Whether an external instance still runs the incarnation that a reboot is to end."""
        report = self.service.instances.last_report(name)
        return report is not None and self.rebooted.get(name) == report.status.incarnation

    @property
    def is_backed_up(self) -> bool:
        """Whether the replicator should archive the entry now, or delete its archived snapshot."""
        durable = self.service.state.current
        promoted = self.service.replica.stage in {None, ReplicaStage.PROMOTED}
        return (
            self.spec.backup_retention_days > 0
            and durable.volume is not None
            and (promoted or durable.membership.is_secondary)
        )

    def admit(self, operation: Operation) -> None:
        """Check that no operation in progress on the cluster excludes `operation`.

        Raises BadUsage or NotNow.
        """
        exclusions.check(self.spec, self.service.state.current, operation)

    def save(self, spec: ClusterSpec, *events: Event) -> None:
        """Make `spec` the durable spec, as the next generation, and store the events with it."""
        self.save_with(spec, lambda json: self.service.state.save_spec(json, *events))

    def save_with(self, spec: ClusterSpec, commit: Callable[[str], None]) -> None:
        """Store `spec` as the next generation, through a `commit` that makes another change too.

        `commit` gets the spec as JSON.
        """
        spec = deepcopy(spec)
        spec.generation = self.spec.generation + 1
        commit(_encode(spec))
        self.spec = spec
        self.service.changed.notify()

    def refuse(self, error: BadUsage) -> None:
        """Mark an entry that cannot be created for deletion, and keep `error` as the reason."""
        _log.warning("cluster not created", name=self.spec.name, why=error.message)
        spec = deepcopy(self.spec)
        spec.deleting = True
        self.refusal = error
        self.save(spec)


class Catalog:
    """Every cluster and snapshot. Owns their stores and their background tasks."""

    def __init__(
        self,
        data_dir: Path,
        open_one: Open,
        spawn: Spawn,
        backend: StateBackend | None = None,
        first: ClusterSpec | None = None,
    ) -> None:
        """Open the stores of all clusters in `data_dir`.

        If the first cluster's store is new, its spec begins with the fields of `first`.
        """
        self._data_dir = data_dir
        self._backend = backend or LocalBackend()
        self._others = data_dir / OTHERS
        self._open_one = open_one
        self.spawn = spawn
        self._entries: dict[str, Entry] = {}
        self._dropped: dict[Path, ClusterService] = {}
        self._kept_until: dict[Path, float] = {}
        self._volumes: VolumeIndex | None = None
        self._open(FIRST, data_dir)
        for directory in sorted(self._others.glob("*")):
            if directory.name.startswith("."):
                self._note_dropped(directory, self._open_one(directory, OtherClusters))
            else:
                self._open(directory.name, directory)
        for entry in self:
            if not entry.spec.uid:
                is_new = entry.spec.name == FIRST and not self.first.state.current.known_volumes
                self._migrate(entry, (first or ClusterSpec()) if is_new else None)
            if not entry.spec.aurora_defaults:
                _migrate_settings(entry)
        spec, durable = self._entries[FIRST].spec, self.first.state.current
        if spec.origin.global_cluster and not (durable.replica or durable.known_volumes):
            _begin_replica(self.first.state, spec, ReplicaKind.SECONDARY)

    def __iter__(self) -> Iterator[Entry]:
        """The entries at this moment, the first cluster first."""
        return iter(list(self._entries.values()))

    @property
    def first(self) -> ClusterService:
        """The service of the fleet's first cluster, which always exists."""
        return self._entries[FIRST].service

    def stores(self) -> dict[str, ClusterService]:
        """Return the services of all clusters, even dropped ones, by their relative directory."""
        stores = {f"{OTHERS}/{name}": entry.service for name, entry in self._entries.items()}
        stores["."] = stores.pop(f"{OTHERS}/{FIRST}")
        return stores | {f"{OTHERS}/{path.name}": each for path, each in self._dropped.items()}

    def find(self, name: str) -> Entry | None:
        """The entry of that name; the first cluster for an empty name."""
        return self._entries.get(name or FIRST)

    def get(self, name: str) -> Entry:
        """Return the named entry, or the first cluster for an empty name. Raises BadUsage if
        none.
        """
        if entry := self.find(name):
            return entry
        raise BadUsage(f"there is no cluster {name[:80]!r}; there are: {', '.join(self._entries)}")

    def ancestors(self, spec: ClusterSpec) -> Iterator[ClusterSpec]:
        """The specs of a copy's source, of that one's source and so on, as far as they exist."""
        for _ in self._entries:  # a bound: the catalog may have been recovered from anywhere
            uid = spec.origin.source_uid or spec.origin.archive.backup
            if not uid or not (source := next((x for x in self if x.spec.uid == uid), None)):
                return
            spec = source.spec
            yield spec

    def add(self, spec: ClusterSpec) -> Entry:
        """Store a validated spec. After a crash there is either no store or one with the spec."""
        draft = self._others / f".{spec.name}-{uuid.uuid4().hex}"
        draft.mkdir(parents=True)
        with closing(ControlState.open(draft / STORE)) as state:
            state.save_spec(_encode(spec))
            if kind := replica_kind(spec):
                _begin_replica(state, spec, kind)
        sync_directory(draft)
        directory = draft.rename(self._others / spec.name)
        sync_directory(self._others)
        entry = self._open(spec.name, directory)
        entry.service.changed.notify()
        return entry

    def drop(self, entry: Entry) -> None:
        """Forget an entry whose instances are stopped, and have its volumes deleted."""
        name, service = entry.spec.name, entry.service
        if revision := self.first.state.revision():  # or the nodes' copies would show it as lost
            self.first.state.save_revision(revision + 1)
        service.state.give_up_all()
        there, gone = self._others / name, self._others / f".{name}-{entry.spec.uid}"
        self._backend.move(there.relative_to(self._data_dir), gone.relative_to(self._data_dir))
        there.rename(gone)
        sync_directory(self._others)
        del self._entries[name]
        self._note_dropped(gone, service)
        entry.dropped = True
        for task in entry.tasks:
            task.cancel()
        service.changed.notify()
        _log.info("cluster dropped", name=name)

    def _note_dropped(self, directory: Path, service: ClusterService) -> None:
        self._dropped[directory] = service
        self._volumes = None
        replica = service.state.current.replica
        filling = replica and replica.volume and replica.stage is not ReplicaStage.PROMOTED
        if filling or service.state.current.membership.record.uid:
            self._kept_until[directory] = time.monotonic() + _REPLICATOR_STOPS_S

    def run(self, work: Coroutine[Any, Any, None]) -> None:
        """Run background work of the whole fleet until the catalog is closed."""
        self._entries[FIRST].tasks.append(self.spawn(work))

    @property
    def volumes(self) -> VolumeIndex:
        """An index of the volumes of all clusters. It is cached until a commit affects it."""
        if self._volumes is None:
            self._volumes = VolumeIndex(
                {name: entry.service.state.current for name, entry in self._entries.items()},
                [service.state.current for service in self._dropped.values()],
            )
        return self._volumes

    def entries_of(self, group: GroupId) -> list[Entry]:
        """The clusters and snapshots of a protection group."""
        family = self.volumes.families.get(group)
        return [self._entries[name] for name in family.clusters] if family else []

    def forget_dropped(self, may_be_held: Callable[[VolumeId], bool]) -> None:
        """Delete the catalog's SQLite store and directory of each dropped cluster whose volumes no
        storage node has any more. `may_be_held` says whether a node may still have a volume.
        """
        for directory, service in list(self._dropped.items()):
            if self._kept_until.get(directory, 0.0) > time.monotonic():
                continue
            if not any(map(may_be_held, service.state.current.known_volumes)):
                self._kept_until.pop(directory, None)
                self._backend.remove(directory.relative_to(self._data_dir))
                del self._dropped[directory]
                self._volumes = None
                service.state.close()
                shutil.rmtree(directory)

    def close(self) -> None:
        """End all background tasks and close every store."""
        for entry in self:
            for task in entry.tasks:
                task.cancel()
            entry.service.state.close()
        for service in self._dropped.values():
            service.state.close()

    def _open(self, name: str, directory: Path) -> Entry:
        service = self._open_one(directory, lambda: self._elsewhere(name))
        stored = service.state.spec()
        spec = json_format.Parse(stored, ClusterSpec()) if stored else ClusterSpec(name=name)
        entry = self._entries[name] = Entry(service=service, spec=spec)
        service.state.on_commit, self._volumes = self._follow_commit, None
        entry.tasks.append(self.spawn(service.run_ticks()))
        return entry

    def _follow_commit(self, before: DurableState, after: DurableState) -> None:
        if affects_index(before, after):
            self._volumes = None

    def _migrate(self, entry: Entry, given: ClusterSpec | None) -> None:
        """Create the spec of a store that has none: a new one, or one of schema version 4.

        The generation stays 0, so that the runtime imports the instances (`Runtime.adopt`).
        """
        name = entry.spec.name
        summary = entry.service.summary(name, self.volumes.owners)
        owner = self._others / name / "owner"
        spec = ClusterSpec(
            name=name,
            engine=POSTGRES,
            uid=new_uid(),
            created_unix_ms=summary.made_unix_ms or now_ms(),
            snapshot=(self._others / name / "snapshot").exists(),
            owner=owner.read_text() if owner.exists() else "",
        )
        if entry.service.state.current.starts_as_branch:
            spec.origin.source = summary.source
            spec.origin.lsn = summary.lsn
        if given is not None:
            spec.MergeFrom(given)
            spec.aurora_defaults = True
        entry.service.state.save_spec(_encode(spec))
        entry.spec = spec

    def _elsewhere(self, name: str) -> OtherClusters:
        others = [each.service.state.current for each in self if each.spec.name != name]
        dropped = [service.state.current for service in self._dropped.values()]
        return OtherClusters(
            known_volumes=frozenset().union(*(each.known_volumes for each in (*others, *dropped))),
            present_volumes=frozenset(
                each.volume
                for each in others
                # A sealed volume's WAL has ended, whatever VDL its nodes know.
                if each.volume is not None and each.membership.stage is not Stage.SAVING_TAIL
            ),
        )


def _migrate_settings(entry: Entry) -> None:
    """Write the former defaults of a stored cluster as its settings. A crash repeats that."""
    from control_plane.runtime.kubernetes_objects import options  # loads aiohttp: 0.2 s and 7 MiB

    spec = deepcopy(entry.spec)
    of_instances = {name.lower().replace("-", "_") for name in options(spec)[0]}
    migrated = partial(former_defaults.migrated, spec.engine, of_instances=of_instances)
    is_restore = spec.origin.HasField("archive") or spec.origin.source_region
    if entry.service.state.current.volume or not is_restore:  # else its source's are still to come
        entry.service.replace_settings(migrated(entry.service.settings))
    if spec.HasField("incoming"):  # during a blue/green switchover, like the next
        spec.incoming.settings.update(migrated(spec.incoming.settings))
    if spec.blue_green.HasField("former"):
        spec.blue_green.former.settings.update(migrated(spec.blue_green.former.settings))
    spec.aurora_defaults = True
    spec.generation += bool(spec.generation)  # for the backup's record; 0 has its own meaning
    entry.service.state.save_spec(_encode(spec))
    entry.spec = spec


def new_uid() -> str:
    """Generate a unique identifier for a catalog entry."""
    return uuid.uuid4().hex


def now_ms() -> int:
    """Return the Unix time in milliseconds, for display."""
    return time.time_ns() // 1_000_000


def _begin_replica(state: ControlState, spec: ClusterSpec, kind: ReplicaKind) -> None:
    if kind is ReplicaKind.SECONDARY:
        state.save_membership(Membership(stage=Stage.JOINING), now_ms())
    else:
        started = EventRecorder(now_ms).replica_started(_source_text(spec, kind))
        state.begin_replica(Replica(kind=kind, started_ms=started.unix_ms), started)


def _source_text(spec: ClusterSpec, kind: ReplicaKind) -> str:
    if kind is ReplicaKind.COPY:
        return f"the snapshot {spec.origin.source} in {spec.origin.source_region}"
    if kind is ReplicaKind.IMPORT:
        return "a running PostgreSQL server"
    archive = spec.origin.archive
    return f"backup {archive.backup} in {archive.url or 'the archive of this fleet'}"


def _encode(spec: ClusterSpec) -> str:
    return json_format.MessageToJson(spec, indent=None, preserving_proto_field_name=True)
