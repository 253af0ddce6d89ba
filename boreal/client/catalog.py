"""The client of the catalog (proto/catalog.proto): `ControlClient.catalog`."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Collection
from contextlib import aclosing, asynccontextmanager
from copy import deepcopy
from typing import Final

from grpc import aio

from boreal.client.wait_reasons import ClusterReasons, Reason, explained
from boreal.concurrency.load_aware_timeout import stretched_s
from boreal.errors import BadUsage, BorealError, NotNow, UnknownOutcome, Unreachable
from boreal.names import CONTROL, FIRST
from boreal.rpc.edge import calling
from boreal.rpc.generated import catalog_pb2, catalog_pb2_grpc
from boreal.rpc.generated.catalog_pb2 import CatalogEntry, CatalogListing, ClusterSpec, ClusterState

_CALL_S: Final = 10.0
_CREATE_S: Final = 330.0
WAIT_S: Final = 180.0
"""The default time limit for the control plane to bring a cluster into its desired state."""
_RECONNECT_S: Final = 0.2
_UPDATE_ATTEMPTS: Final = 20


class CatalogClient:
    """A client of the catalog, which holds the desired state. An empty cluster name means the first
    cluster.

    All calls raise BorealError: Unreachable if the control plane is down, BadUsage if it refuses.
    """

    def __init__(self, channel: aio.Channel, why_ended: Callable[[], str] = str) -> None:
        """`why_ended` returns a message if the control plane is known to have ended for good."""
        self._why_ended = why_ended
        self._stub: catalog_pb2_grpc.CatalogAsyncStub = catalog_pb2_grpc.CatalogStub(channel)

    async def listing(self, name: str = "") -> CatalogListing:
        """List all catalog entries, or only the named one."""
        with calling(CONTROL, "List"):
            query = catalog_pb2.CatalogQuery(name=name)
            return await self._stub.List(query, timeout=stretched_s(_CALL_S))

    async def find(self, name: str) -> CatalogEntry | None:
        """Fetch the catalog entry called `name`; None if there is none."""
        return next(iter((await self.listing(name or FIRST)).entries), None)

    async def get(self, name: str) -> CatalogEntry:
        """Fetch the catalog entry called `name`. Raises BadUsage if there is none."""
        if entry := await self.find(name):
            return entry
        there = ", ".join(each.spec.name for each in (await self.listing()).entries)
        raise BadUsage(f"there is no cluster {name[:80]!r}; there are: {there}")

    async def watch(self, name: str = "") -> AsyncGenerator[CatalogListing]:
        """Yield the catalog's listing now and after every change. Raises when the control plane
        goes away.
        """
        call = self._stub.Watch(catalog_pb2.CatalogQuery(name=name))
        try:
            with calling(CONTROL, "Watch"):
                async for listing in call:
                    yield listing
        finally:
            call.cancel()
        raise Unreachable("the control plane ended the watch of the catalog")

    async def create(self, spec: ClusterSpec) -> CatalogEntry:
        """Add a cluster or a snapshot; its instances may still be starting afterwards."""
        with calling(CONTROL, "Create"):
            return await self._stub.Create(spec, timeout=stretched_s(_CREATE_S))

    async def update(
        self, name: str, change: Callable[[ClusterSpec], object], *, uid: str = ""
    ) -> CatalogEntry:
        """Read a cluster's spec, let `change` modify it in place, and store it.

        `change` is called again if another client was faster. With a `uid`, raises BadUsage if the
        name belongs to another entry by now.
        """
        entry = await self.get(name)
        uid = uid or entry.spec.uid
        for _ in range(_UPDATE_ATTEMPTS):
            if entry.spec.uid != uid:
                raise BadUsage(f"the cluster {name} was deleted, and another one has its name")
            spec = deepcopy(entry.spec)
            change(spec)
            try:
                with calling(CONTROL, "Update"):
                    return await self._stub.Update(spec, timeout=stretched_s(_CALL_S))
            except NotNow:
                entry = await self.get(name)
                if (entry.spec.uid, entry.spec.generation) == (spec.uid, spec.generation):
                    raise
        raise NotNow(f"other clients keep changing the cluster {name}; try again")

    async def resume(self, cluster: ClusterSpec) -> None:
        """Begin to resume a paused cluster for a client. A stopped one stays stopped.

        With a minimum of 0 ACU that takes as long as on Aurora; `hold` does not.
        """
        request = catalog_pb2.ResumeRequest(name=cluster.name, uid=cluster.uid)
        with calling(CONTROL, "Resume"):
            await self._stub.Resume(request, timeout=stretched_s(_CALL_S))

    async def pause(self, name: str, idle_within_s: float) -> bool:
        """Pause the cluster as soon as it is idle, and return once its instances have stopped.

        Returns False if it stays in use for `idle_within_s`. Raises BadUsage if it never pauses.
        """
        call = self._stub.PauseWhenIdle(catalog_pb2.CatalogQuery(name=name or FIRST))
        try:
            with calling(CONTROL, "PauseWhenIdle"):
                spec = (await anext(aiter(call))).spec
            async with asyncio.timeout(idle_within_s):
                await self.wait(spec, lambda x: x.spec.power != ClusterSpec.RUNNING, "the pause")
        except TimeoutError:
            return False
        finally:
            call.cancel()
        entry = await self.wait(
            spec, lambda x: x.state.phase != ClusterState.STOPPING, "the instances to stop"
        )
        return entry.spec.power == ClusterSpec.PAUSED or entry.state.resuming

    async def delete(
        self, name: str, *, uid: str = "", final_snapshot: ClusterSpec | None = None
    ) -> None:
        """Begin to delete a cluster or a snapshot; `wait_deleted` returns when it is gone."""
        request = catalog_pb2.DeleteEntryRequest(name=name, uid=uid, final_snapshot=final_snapshot)
        with calling(CONTROL, "Delete"):
            await self._stub.Delete(request, timeout=stretched_s(_CALL_S))

    async def upgrade(self, request: catalog_pb2.UpgradeRequest) -> CatalogEntry:
        """Schedule or cancel an upgrade; `spec.upgrade` shows its progress."""
        with calling(CONTROL, "Upgrade"):
            return await self._stub.Upgrade(request, timeout=stretched_s(_CALL_S))

    async def change_blue_green(self, change: catalog_pb2.BlueGreenChange) -> CatalogEntry:
        """Create, switch over or delete a blue/green deployment; `spec.blue_green` shows its
        progress.
        """
        with calling(CONTROL, "ChangeBlueGreen"):
            return await self._stub.ChangeBlueGreen(change, timeout=stretched_s(_CREATE_S))

    async def change_builds(
        self, *, add: str = "", remove: str = "", allow_untested: bool = False
    ) -> CatalogListing:
        """Add an engine build to the fleet, or remove one."""
        request = catalog_pb2.ChangeBuildsRequest(
            add=add, remove=remove, allow_untested=allow_untested
        )
        with calling(CONTROL, "ChangeBuilds"):
            return await self._stub.ChangeBuilds(request, timeout=stretched_s(_CREATE_S))

    async def wait(
        self,
        spec: ClusterSpec,
        done: Callable[[CatalogEntry], object],
        what: str,
        *,
        progress: Callable[[CatalogEntry], object] = lambda _: None,
        needed: Collection[str] = (),
    ) -> CatalogEntry:
        """Wait until `spec` is reconciled and `done` holds for its entry, and return the entry.

        The time limit starts again whenever the value of `progress` changes. Raises BadUsage if the
        entry is deleted, and ProcessFailed if one of the `needed` instances cannot start or a local
        control plane has ended.
        """

        def reached(entry: CatalogEntry) -> bool:
            return entry.state.observed_generation >= spec.generation and bool(done(entry))

        if entry := await self._wait(spec, reached, what, progress, needed):
            return entry
        raise BadUsage(f"the cluster {spec.name} was deleted while waiting for {what}")

    async def wait_deleted(self, spec: ClusterSpec) -> None:
        """Return once the entry of `spec` is gone."""
        await self._wait(spec, lambda _: False, f"{spec.name} to be deleted")

    async def reason(
        self, name: str, reasons: ClusterReasons, needed: Collection[str] = ()
    ) -> Reason:
        """Fetch a cluster's state into `reasons`, and return why a wait for it lasts."""
        try:
            entry = await self.find(name)
        except (Unreachable, UnknownOutcome) as error:
            return self._unanswered(error)
        reasons.update(entry or CatalogEntry())
        return reasons.reason(needed)

    def _unanswered(self, error: BorealError) -> Reason:
        ended = self._why_ended()
        silent = f"the control plane does not answer ({error.message})"
        return Reason(ended or silent, is_final=bool(ended))

    async def _wait(
        self,
        spec: ClusterSpec,
        done: Callable[[CatalogEntry], bool],
        what: str,
        progress: Callable[[CatalogEntry], object] = lambda _: None,
        needed: Collection[str] = (),
    ) -> CatalogEntry | None:
        """Watch a cluster's entry until `done` holds, and return it; None if the entry is gone.

        The wait outlasts a restart of the control plane.
        """
        reasons, reached = ClusterReasons(), None
        silence: BorealError | None = None
        now = asyncio.get_running_loop().time

        async def why() -> Reason:
            return self._unanswered(silence) if silence else reasons.reason(needed)

        try:
            async with asyncio.timeout(stretched_s(WAIT_S)) as limit, explained(what, why):
                while True:
                    try:
                        async with aclosing(self.watch(spec.name)) as listings:
                            async for listing in listings:
                                entry = next(iter(listing.entries), None)
                                if entry is None or entry.spec.uid != spec.uid:
                                    return None
                                if done(entry):
                                    return entry
                                silence = None
                                reasons.update(entry)
                                if progress(entry) != reached:
                                    reached = progress(entry)
                                    limit.reschedule(now() + stretched_s(WAIT_S))
                    except (Unreachable, UnknownOutcome) as error:
                        silence = error
                        await asyncio.sleep(_RECONNECT_S)
        except TimeoutError:
            cause = f": {text}" if (text := (await why()).text) else ""
            raise UnknownOutcome(
                f"timed out waiting for {what}{cause}. The control plane keeps trying"
            ) from None

    @asynccontextmanager
    async def hold(self, name: str) -> AsyncIterator[CatalogEntry]:
        """Resume the cluster if it is paused, and keep it from pausing until the context exits."""
        call = self._stub.Hold(catalog_pb2.CatalogQuery(name=name or FIRST))
        try:
            with calling(CONTROL, "Hold"):
                entry = await anext(aiter(call))
            yield entry
        finally:
            call.cancel()


def is_draining(entry: CatalogEntry, instance: str) -> bool:
    """Whether the instance is a reader that gets new connections only through its own endpoint."""
    marked = any(each.name == instance and each.draining for each in entry.spec.instances)
    return marked and instance != entry.state.writer


def is_serving(entry: CatalogEntry, instance: str) -> bool:
    """Whether the instance takes clients."""
    return any(each.name == instance and each.serving for each in entry.state.instances)
