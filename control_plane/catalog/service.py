"""The Catalog service of proto/catalog.proto."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager, suppress
from copy import deepcopy
from typing import Any, Final, Protocol

from grpc import aio

from boreal.client.blue_green import is_deployed
from boreal.client.capacity import RESUME_S, add_instance, scales_to_zero, why_never_paused
from boreal.concurrency.load_aware_timeout import stretched_s
from boreal.engines.versions import ask_for_build
from boreal.errors import BadUsage, NotNow
from boreal.model import like_aurora
from boreal.names import FIRST
from boreal.rpc.generated import catalog_pb2, catalog_pb2_grpc
from boreal.rpc.generated.catalog_pb2 import CatalogEntry, CatalogListing, ClusterSpec, Origin
from control_plane.catalog import integrations, new_entry, validation
from control_plane.catalog.blue_green.service import Deployments
from control_plane.catalog.exclusions import Operation
from control_plane.catalog.plan import rebooted
from control_plane.catalog.reconciler import Reconciler
from control_plane.catalog.status import describe, observed
from control_plane.catalog.store import Catalog, Entry, now_ms
from control_plane.catalog.upgrades import choice, driver
from control_plane.change_signal import ChangeSignal
from control_plane.cluster.membership import Stage
from control_plane.cluster.replica import check_promoted
from control_plane.cluster.view import ReplicaStage
from control_plane.runtime import Runtime

_FIRST_PASS_S: Final = 5.0
_CREATE_S: Final = 300.0
_RESUME_S: Final = 180.0
_EXTERNAL_S: Final = 20.0
_DELETE_S: Final = 25.0

_Context = aio.ServicerContext[Any, Any]


class LinkedRegions(Protocol):
    """The interface through which the catalog learns of linked regions and their clusters."""

    @property
    def region(self) -> str:
        """The name of this fleet's region."""

    @property
    def linked(self) -> list[str]:
        """The names of the regions that are linked to this one."""

    async def resolve_origin(self, request: ClusterSpec) -> ClusterSpec:
        """Copy `request`, adding the engine and encryption of its origin in a linked region.

        Raises BadUsage if the origin cannot be used.
        """


class CatalogService(catalog_pb2_grpc.CatalogServicer):
    """Validates and stores what clients ask for, and starts a reconciler for every entry."""

    def __init__(
        self,
        catalog: Catalog,
        runtime: Runtime,
        changed: ChangeSignal,
        regions: LinkedRegions,
        confirmed: Callable[[], Awaitable[None]],
    ) -> None:
        """Start a reconciler for each entry of the catalog.

        `changed` must be signalled whenever any cluster changes. `confirmed` returns once the
        catalog is known not to be out of date.
        """
        self._confirmed = confirmed
        self.catalog = catalog
        self._runtime = runtime
        self.builds = runtime.builds
        self._changed = changed
        self._regions = regions
        self._unobserved = list(catalog)
        for entry in catalog:
            Reconciler.start(catalog, runtime, entry)
        self._deployments = Deployments(self, changed, confirmed)

    async def List(self, request: catalog_pb2.CatalogQuery, context: _Context) -> CatalogListing:
        """Return all entries of the catalog, or the named one. catalog.proto documents each
        call.
        """
        await self._first_pass()
        return self.listing(request.name)

    async def Watch(
        self, request: catalog_pb2.CatalogQuery, context: _Context
    ) -> AsyncIterator[CatalogListing]:
        """Stream the catalog's listing: once at first, and again whenever it changes."""
        await self._first_pass()
        if not request.name:  # services delete what the whole listing lacks
            await self._confirmed()
        sent = None
        while True:
            listing = self.listing(request.name)
            if listing == sent:
                await self._changed.wait()
            else:
                sent = listing
                yield listing

    async def Create(self, request: ClusterSpec, context: _Context | None = None) -> CatalogEntry:
        """Add an entry and wait until it has its addresses and its volume."""
        return await self.create(request, "", {})

    async def create(
        self, request: ClusterSpec, green_of: str, settings: Mapping[str, str], /
    ) -> CatalogEntry:
        """Add an entry and wait until it has its addresses and its volume.

        `green_of` is the id of the deployment whose green cluster it is, or empty. `settings` are
        applied on top of its source's.
        """
        spec = self.admit_new(request)
        if validation.is_branch(spec):
            await self._source(spec.origin).service.prepare_branch(spec.origin)
            spec = self.admit_new(spec)  # other calls were handled meanwhile
        elif validation.is_linked(spec):
            spec = self.admit_new(await self._regions.resolve_origin(request))
        validation.check_catalog_size(self.listing("").ByteSize(), spec, None)
        spec.green_of = green_of
        entry = self.catalog.add(spec)
        Reconciler.start(self.catalog, self._runtime, entry)
        is_copy = spec.HasField("origin") and not spec.origin.physical_import
        if self.catalog.get(FIRST).spec.fleet.no_like_aurora and not is_copy:
            settings = like_aurora.as_settings(asked=False)
        entry.service.store_settings(settings)
        await self._until(
            lambda: entry.dropped or not (entry.spec.pending or entry.spec.deleting),
            _CREATE_S,
            f"the cluster {spec.name} is still being created",
        )
        if entry.dropped:
            raise entry.refusal or BadUsage(f"the cluster {spec.name} was deleted meanwhile")
        return self._describe(entry)

    async def Update(self, request: ClusterSpec, context: _Context) -> CatalogEntry:
        """Replace a cluster's spec, unless it has changed since the client read it."""
        entry = self.catalog.get(request.name)
        before = entry.spec
        if not before.generation:
            raise NotNow(f"the instances of {before.name} are being imported; {entry.error}")
        if (request.uid, request.generation) != (before.uid, before.generation):
            raise NotNow(f"the cluster {before.name} was changed meanwhile; read it again")
        if request.power == ClusterSpec.PAUSED != before.power:
            self._check_pause(entry)
        if request.power == ClusterSpec.STOPPED != before.power:
            entry.admit(Operation.STOP)
        if request.integrations.keys() - before.integrations.keys():
            entry.admit(Operation.INTEGRATION)
        _check_port_change(request, before)
        validation.check_change(request, before, entry.service.state.current.replica)
        if entry.service.state.current.membership.stage is not Stage.ALONE:
            validation.check_running(request, before)
        spec = self._completed(request, entry)
        if spec.ByteSize() > before.ByteSize():
            validation.check_catalog_size(self.listing("").ByteSize(), spec, before)
        seen = observed(entry)
        integrations.check_change(
            spec,
            before,
            (each.spec for each in self.catalog if each is not entry),
            is_replica=seen.secondary or seen.replica not in {None, ReplicaStage.PROMOTED},
        )
        if spec == before:
            entry.service.changed.notify()  # clients use this to ask for a pass now
        else:
            entry.save(spec)
            for name in rebooted(spec, before):
                entry.note_reboot(name)
        return self._describe(entry)

    def _check_pause(self, entry: Entry) -> None:
        """Raise NotNow if a command or another endpoint process may be using the instances."""
        entry.admit(Operation.PAUSE)
        if entry.holds:
            raise NotNow(f"a command needs the instances of {entry.spec.name}")
        routed = sorted(x for x in entry.service.serving() if x not in entry.service.withheld)
        if routed and self._runtime.has_several_endpoints:
            raise NotNow(f"connections still reach {', '.join(routed)}: not prepared for a pause")

    async def Delete(
        self, request: catalog_pb2.DeleteEntryRequest, context: _Context | None = None
    ) -> catalog_pb2.DeleteEntryResponse:
        """Mark an entry for deletion."""
        await self._first_pass()
        entry = self.catalog.find(request.name)
        if entry and request.uid in {"", entry.spec.uid}:
            external = {each.name for each in entry.spec.instances if each.external}
            if entry.spec.name != FIRST:
                await entry.service.instances.check_stopped(external)
            self._mark_deleting(entry, request)
        return catalog_pb2.DeleteEntryResponse()

    async def Hold(
        self, request: catalog_pb2.CatalogQuery, context: _Context
    ) -> AsyncIterator[CatalogEntry]:
        """Keep a cluster running until the call is cancelled."""
        async with self.held(request.name) as entry:
            yield self._describe(entry)
            await asyncio.Event().wait()

    async def Resume(self, request: catalog_pb2.ResumeRequest, context: _Context) -> CatalogEntry:
        """Resume a paused cluster for a client: with a minimum of 0 ACU, as slowly as Aurora."""
        entry = self.catalog.get(request.name)
        if request.uid != entry.spec.uid:
            raise BadUsage(f"the cluster {request.name} was deleted, and another one has its name")
        if _set_running(entry) and scales_to_zero(entry.spec):
            entry.end_resuming()
            entry.resuming = asyncio.get_running_loop().call_later(RESUME_S, entry.end_resuming)
        return self._describe(entry)

    async def PauseWhenIdle(
        self, request: catalog_pb2.CatalogQuery, context: _Context
    ) -> AsyncIterator[CatalogEntry]:
        """Have the endpoints pause a cluster once it is idle, until the call is cancelled."""
        entry = self.catalog.get(request.name)
        if why := why_never_paused(entry.spec):
            raise BadUsage(f"{why}; see `boreal docs scaling`")
        entry.admit(Operation.PAUSE)
        entry.pause_requests += 1
        entry.service.changed.notify()
        try:
            yield self._describe(entry)
            await asyncio.Event().wait()
        finally:
            entry.pause_requests -= 1
            entry.service.changed.notify()

    async def Upgrade(self, request: catalog_pb2.UpgradeRequest, context: _Context) -> CatalogEntry:
        """Begin, schedule or cancel an upgrade."""
        await self._first_pass()
        entry = self.catalog.get(request.name)
        driver.handle(request, entry, self._runtime)
        return self._describe(entry)

    async def ChangeBlueGreen(
        self, request: catalog_pb2.BlueGreenChange, context: _Context
    ) -> CatalogEntry:
        """Create, switch over or delete a blue/green deployment."""
        await self._first_pass()
        return self._describe(await self._deployments.change(request))

    async def ChangeBuilds(
        self, request: catalog_pb2.ChangeBuildsRequest, context: _Context
    ) -> CatalogListing:
        """Add an engine build, or remove one that no cluster uses."""
        await self._first_pass()
        builds = self.builds
        builds.check_changeable()
        if bool(request.add) == bool(request.remove):
            raise BadUsage("name one build, to add or to remove")
        if request.add:
            await builds.add(request.add, allow_untested=request.allow_untested)
        else:
            build = choice.find(builds.known, request.remove, builds.how_to_add)
            if users := [each.spec.name for each in self.catalog if choice.uses(each.spec, build)]:
                raise BadUsage(f"{request.remove} is the build of {', '.join(users)}")
            builds.remove(build)
        for entry in self.catalog:
            entry.service.changed.notify()
        return self.listing("")

    @asynccontextmanager
    async def held(self, name: str) -> AsyncIterator[Entry]:
        """Resume the cluster if it is paused, and keep it from pausing inside the context."""
        entry = self.catalog.get(name)
        entry.holds += 1
        entry.service.changed.notify()
        try:
            was_resuming = entry.resuming is not None
            entry.end_resuming()
            if _set_running(entry) or was_resuming:
                spec = entry.spec
                await self._until(
                    lambda: _has_resumed(entry), _RESUME_S, f"{name} has not resumed yet"
                )
                external = {each.name for each in spec.instances if each.external}
                with suppress(NotNow):  # whoever runs them may keep one down
                    await self._until(lambda: external <= entry.service.serving(), _EXTERNAL_S, "")
            yield entry
        finally:
            entry.holds -= 1
            entry.service.changed.notify()
            entry.service.changed.notify()

    def add_snapshot(self, source: Entry, name: str, uid: str, lsn: int) -> None:
        """Begin a snapshot that the control plane takes itself, ignoring the snapshot quota."""
        spec = new_entry.own_snapshot(name, source.spec, self.catalog, self.builds, lsn)
        spec.uid = uid
        Reconciler.start(self.catalog, self._runtime, self.catalog.add(spec))

    def add_instance(self, entry: Entry) -> None:
        """Add one instance to a cluster. Raises BadUsage if the runtime cannot start one."""
        spec = deepcopy(entry.spec)
        add_instance(spec)
        entry.save(self._completed(spec, entry))

    def listing(self, name: str) -> CatalogListing:
        """Return a listing of the named entry if it exists, or of all entries for an empty name."""
        entries = [self.catalog.find(name)] if name else self.catalog
        return CatalogListing(
            entries=[self._describe(each) for each in entries if each],
            runtime=self._runtime.name,
            region=self._regions.region,
            linked_regions=self._regions.linked,
            builds=self.builds.known,
            archive_url=self.catalog.first.state.current.archive_url,
        )

    def _describe(self, entry: Entry) -> CatalogEntry:
        return describe(entry, self.builds.known)

    def admit_new(self, request: ClusterSpec) -> ClusterSpec:
        """Validate and complete the spec of a new entry, without adding it. Raises BadUsage."""
        validation.check_new(request, [each.spec for each in self.catalog])
        source = self._source(request.origin).spec if validation.is_branch(request) else None
        spec = deepcopy(request)
        spec.engine = validation.engine_of(request, source)
        spec.major = validation.major_of(spec, source)
        self.builds.check_major(spec)
        spec.locale = validation.locale_of(spec)
        spec = self._completed(spec, None)
        if not source:
            ask_for_build(spec, request.build.source)
        new_entry.stamp(spec, source, self.catalog, self.builds)
        return spec

    def _completed(self, request: ClusterSpec, entry: Entry | None) -> ClusterSpec:
        spec = validation.completed(
            request,
            entry.spec if entry else ClusterSpec(),
            instance_names=self._runtime.instance_names(request.name),
            custom_hosts=entry.placement.custom_hosts if entry and entry.placement else (),
            now_ms=now_ms(),
        )
        if not spec.snapshot:
            self._runtime.check(spec, entry.spec if entry else None)
        return spec

    def _source(self, origin: Origin) -> Entry:
        source = self.catalog.get(origin.source)
        if source.spec.deleting or origin.source_uid not in {"", source.spec.uid}:
            raise BadUsage(f"the cluster {source.spec.name} has been deleted")
        has_data = source.spec.HasField("origin") or source.service.state.current.volume
        if source.spec.snapshot and not has_data:
            raise BadUsage(
                f"{source.spec.name} was taken before its cluster had an instance, so only the AWS "
                "API has its master user; use `aws rds restore-db-cluster-from-snapshot`"
            )
        if not observed(source).secondary:
            replica = source.service.state.current.replica
            check_promoted(replica, source.spec.name, "a clone or a snapshot")
        return source

    def _mark_deleting(self, entry: Entry, request: catalog_pb2.DeleteEntryRequest) -> None:
        spec = deepcopy(entry.spec)
        if spec.name == FIRST:
            raise BadUsage(f"{FIRST} is the first cluster; `boreal delete` deletes all of them")
        if spec.deleting:
            if request.final_snapshot.name not in {"", spec.final_snapshot.name}:
                raise BadUsage(f"{spec.name} is being deleted already, without that snapshot")
            return
        entry.admit(Operation.DELETION)
        if spec.deletion_protection:
            raise BadUsage(
                f"{spec.name} has deletion protection. Turn it off first: aws rds "
                "modify-db-cluster --no-deletion-protection"
            )
        if request.HasField("final_snapshot"):
            snapshot = deepcopy(request.final_snapshot)
            snapshot.snapshot = True
            snapshot.origin.CopyFrom(Origin(source=spec.name))
            spec.final_snapshot.CopyFrom(self.admit_new(snapshot))
        spec.deleting = True
        entry.save(spec)

    async def _first_pass(self) -> None:
        """Wait until the runtime has reported on every entry since the start, or has failed to."""

        def done() -> bool:
            return all(each.placement or each.error or each.dropped for each in self._unobserved)

        with suppress(NotNow):
            await self._until(done, _FIRST_PASS_S, "")
        self._unobserved = []

    async def _until(self, done: Callable[[], object], within_s: float, otherwise: str) -> None:
        if done():
            return
        try:
            async with asyncio.timeout(stretched_s(within_s)):
                while not done():
                    await self._changed.wait()
        except TimeoutError:
            raise NotNow(f"{otherwise}; the control plane keeps trying") from None


def _check_port_change(spec: ClusterSpec, before: ClusterSpec) -> None:
    """Raise BadUsage if the spec changes a port that must stay."""
    if spec.port == before.port:
        return
    if spec.name == FIRST:
        raise BadUsage(
            f"the port of {FIRST}, the first cluster, is chosen where its fleet is started: "
            f"`boreal down && boreal up --port {spec.port}`, or the Compose file or the manifests"
        )
    if is_deployed(before):  # green's subscription has blue's address
        raise BadUsage(
            f"{spec.name} is a part of a blue/green deployment, which replicates through its port; "
            "delete the deployment first"
        )


def _set_running(entry: Entry) -> bool:
    """Set a paused cluster to RUNNING, and return whether it was paused."""
    if entry.spec.power != ClusterSpec.PAUSED or entry.spec.deleting:
        return False
    spec = deepcopy(entry.spec)
    spec.power = ClusterSpec.RUNNING
    entry.save(spec)
    return True


def _has_resumed(entry: Entry) -> bool:
    """Whether a paused cluster serves again. Raises NotNow if an instance keeps failing."""
    seen, spec = observed(entry), entry.spec
    wanted = {each.name for each in spec.instances if not (each.deleting or each.external)}
    serves = wanted <= seen.serving and (seen.writer in seen.serving or not wanted)
    serves |= seen.replica not in {None, ReplicaStage.PROMOTED}  # it has no writer to wait for
    serves |= seen.secondary
    applied = entry.observed_generation == spec.generation
    if spec.deleting or spec.power != ClusterSpec.RUNNING or (applied and serves):
        return True
    for name, failure in entry.start_failures.by_instance.items():
        if failure.persistent and name in wanted:
            raise NotNow(f"{spec.name} has not resumed: {name} cannot start: {failure.error}")
    return False
