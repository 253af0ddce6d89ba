"""Publishes the catalog to the storage nodes, and checks it against the copies that they have."""

from __future__ import annotations

import asyncio
import hashlib
import zlib
from collections.abc import AsyncIterator, Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final, NoReturn

from grpc import aio

from boreal.concurrency.waiting import until_beat_s
from boreal.errors import BadUsage, BorealError, NotNow, RecoveryNeeded
from boreal.names import FIRST
from boreal.observability import logs
from boreal.quorum import SIX_WAY
from boreal.rpc.generated import recovery_pb2, recovery_pb2_grpc
from boreal.rpc.generated.control_pb2 import StorageHeartbeatRequest
from boreal.rpc.generated.recovery_pb2 import CatalogManifest, CopyPart, StoreFiles
from control_plane.catalog.store import Catalog, Entry, now_ms
from control_plane.change_signal import ChangeSignal
from control_plane.cluster_service import ClusterService
from control_plane.fleet.nodes import StorageNodes
from control_plane.recovery.rules import ROOT, confirms, contradiction, is_dropped, is_durable

_PUBLISH_S: Final = 1.0
"""The interval at which catalog changes are copied to the storage nodes. Changes of volumes and of
members are copied at once.
"""
_POLL_S: Final = 45.0
_WAIT_S: Final = 1.0
_CONFIRM_S: Final = 30.0
_ZLIB_LEVEL: Final = 1
_MISSING: Final = "the control plane's state is missing, and the storage nodes hold a fleet's data"

_Context = aio.ServicerContext[Any, Any]
_log = logs.Log()


@dataclass(frozen=True, slots=True, kw_only=True)
class _PackedStore:
    """A cluster's compressed store for the storage nodes, and the state that it was made from."""

    content: bytes
    sha256: bytes
    state: object
    settings: object

    @classmethod
    def of(cls, service: ClusterService) -> _PackedStore:
        files = StoreFiles(database=service.state.serialize(), settings=service.settings)
        content = zlib.compress(files.SerializeToString(deterministic=True), _ZLIB_LEVEL)
        return cls(
            content=content,
            sha256=hashlib.sha256(content).digest(),
            state=service.state.current,
            settings=service.settings,
        )

    def is_current(self, service: ClusterService) -> bool:
        return self.state is service.state.current and self.settings is service.settings


class CatalogCopies(recovery_pb2_grpc.RecoveryServicer):
    """Copies the catalog to the storage nodes, and serves Recovery while the state is usable.

    Invariants: a revision is committed before a node can have it, and none is published before a
    read quorum of nodes has confirmed the state. So an older state never overtakes the copies.
    """

    def __init__(self, catalog: Catalog, nodes: StorageNodes, changed: ChangeSignal) -> None:
        self._catalog = catalog
        self._nodes = nodes
        self._changed = changed
        self.contradicted = asyncio.Event()
        self.contradiction = ""
        """Why the storage nodes' copies show that the local catalog must not be used; empty if they
        do not. Once set, it stays.
        """
        self._is_new = not (catalog.volumes.owners or catalog.first.state.revision())
        self._stored: dict[str, int] = {}
        """The catalog revision on each storage node whose copy agrees with the local catalog."""
        self._foreign: set[str] = set()
        """The nodes that have another fleet's catalog."""
        self._manifest = CatalogManifest()
        """The catalog manifest that was last sent to the storage nodes; before that, the newest one
        that a node has.
        """
        self._packed: dict[str, _PackedStore] = {}
        self._published: dict[bytes, bytes] = {}
        """The compressed cluster stores that `_manifest` lists, by their hash; empty until this
        process has published the catalog.
        """
        self._volumes = {
            entry.spec.uid: (entry.service.state.current.volume, 0)
            for entry in catalog
            if not entry.service.state.current.switch
        }
        """Each cluster's volume by uid, with the catalog revision that a write quorum must store
        before orders name it; 0 once it has.
        """
        self._progress = ChangeSignal()

    # --- checking --------------------------------------------------------------------------------

    def check_heartbeat(self, request: StorageHeartbeatRequest) -> None:
        """Check the catalog copy that a storage node's heartbeat describes against the local
        catalog, and raise if they conflict.

        A node's first heartbeat to this process is always a full one.
        """
        self._check_usable()
        if request.HasField("catalog"):
            if request.segments and not self._catalog.volumes.owners and self._is_new:
                self._contradict(_MISSING)
            self._check_copy(request.node.name, request.catalog)

    def _check_copy(self, node: str, copy: CatalogManifest) -> None:
        self._check_usable()
        if copy.revision and copy.fleet != self._catalog.get(FIRST).spec.uid:
            self._refuse_foreign(node)
        if copy.revision > self._manifest.revision:
            stores = self._catalog.stores().items()
            if why := contradiction({name: each.state.revision() for name, each in stores}, copy):
                self._contradict(why)
            if not self._published:
                self._manifest = copy
        self._stored[node] = copy.revision
        self._progress.notify()

    def _refuse_foreign(self, node: str) -> NoReturn:
        """Raise the error for a node whose directory belongs to another fleet.

        One such node must not stop this fleet, but a read quorum of them contradicts its state.
        """
        first = self._catalog.first.state
        if not (first.current.known_volumes or first.revision()):
            self._contradict(_MISSING)
        if self._has_read_quorum():
            raise BadUsage("its directory is of another fleet; start it with an empty one")
        self._foreign.add(node)
        if len(self._foreign) >= SIX_WAY.read:
            self._contradict("the control plane's state is of another fleet than the storage nodes")
        raise NotNow(f"the directory of {node} is of another fleet")

    def _contradict(self, why: str) -> NoReturn:
        self.contradiction = why
        self.contradicted.set()
        raise RecoveryNeeded.because(why)

    def _check_usable(self) -> None:
        if self.contradiction:
            raise RecoveryNeeded.because(self.contradiction)

    def _has_read_quorum(self) -> bool:
        return confirms(self._stored.values()) and not self.contradiction

    def _is_confirmed(self) -> bool:
        return self._has_read_quorum() or self._is_new

    async def await_confirmed(self) -> None:
        """Wait until the storage nodes have confirmed that the catalog is not out of date."""
        while not self._is_confirmed():
            await self._progress.wait()

    async def check_confirmed(self) -> None:
        """Wait briefly until the storage nodes have confirmed that the catalog is not out of date.
        Raises NotNow if they have not.
        """
        await self._require(self._is_confirmed)

    async def check_orders(self, entry: Entry, served: str) -> None:
        """Wait until it is safe to send an order to an instance on the volume `served`.

        A write quorum of the cluster's nodes must know which volume it uses, and after a start a
        read quorum must have confirmed that. The two overlap, so no order names a volume that it
        has left. Raises NotNow after a short wait.
        """
        uid, volume = entry.spec.uid, entry.service.state.current.volume
        if volume is None:
            # If it has a volume all the same, the state may be missing.
            await self._require(self._has_read_quorum if served else self._is_confirmed)
            return
        members = entry.service.coordinator.storage_names()

        def stored() -> list[int]:
            return [self._stored[name] for name in members if name in self._stored]

        await self._require(lambda: self._is_new or confirms(stored()))
        known, needed = self._volumes.get(uid, (None, 0))
        if known != volume:
            self._publish()
            self._volumes[uid] = volume, (needed := self._manifest.revision)
        if needed:
            await self._require(lambda: is_durable(needed, stored()))
            self._volumes[uid] = volume, 0

    async def _require(self, condition: Callable[[], bool], within_s: float = _WAIT_S) -> None:
        holds = await self._until(condition, within_s)
        self._check_usable()
        if not holds:
            raise NotNow("too few storage nodes have confirmed the control plane's state")

    async def _until(self, condition: Callable[[], bool], within_s: float) -> bool:
        if condition():
            return True
        with suppress(TimeoutError):
            async with asyncio.timeout(within_s):
                while not condition():
                    await self._progress.wait()
        return condition()

    # --- publishing ------------------------------------------------------------------------------

    async def run(self) -> NoReturn:
        """Publish the catalog's changes to the storage nodes until cancelled."""
        problem = ""
        while True:
            before, problem = problem, self._try_publish()
            if problem and problem != before:
                _log.warning("the catalog is not copied to the storage nodes", why=problem)
            layout = self._layout()
            with suppress(TimeoutError):
                async with asyncio.timeout(until_beat_s(_PUBLISH_S)):
                    while self._layout() == layout:
                        await self._changed.wait()

    async def flush(self) -> None:
        """Publish the last changes before a shutdown, and give live nodes a moment to store
        them.
        """
        if self._try_publish() or not self._published or self.contradiction:
            return
        revision = self._manifest.revision
        alive = [name for name in self._nodes.names(None) if self._nodes.silence(name).alive]

        def all_have_it() -> bool:
            return all(self._stored.get(name, revision) >= revision for name in alive)

        await self._until(all_have_it, _WAIT_S)

    def _layout(self) -> tuple[object, int]:
        return self._catalog.volumes, self._nodes.registry.revision

    def _try_publish(self) -> str:
        try:
            self._publish()
        except BorealError as error:
            return error.message
        return ""

    def _publish(self) -> None:
        """Give the changed stores a new revision, and offer them to the storage nodes.

        A fleet without a volume has nothing to lose, and publishes nothing.
        """
        if not (self._has_read_quorum() and self._catalog.volumes.owners):
            return
        stores = self._catalog.stores()
        before = {name: store.sha256 for name, store in self._manifest.stores.items()}
        now = self._pack(stores)
        if now != before:
            revision = stores[ROOT].state.revision() + 1
            changed = {n for n in now if now[n] != before.get(n) and not is_dropped(n)}
            for name in (*changed - {ROOT}, ROOT):
                stores[name].state.save_revision(revision)
            self._manifest = CatalogManifest(
                fleet=self._catalog.get(FIRST).spec.uid,
                revision=revision,
                stores={
                    name: CatalogManifest.Store(revision=stores[name].state.revision(), sha256=sha)
                    for name, sha in self._pack(stores).items()
                },
                nodes=self._nodes.names(None),
                unix_ms=now_ms(),
            )
        elif self._published:
            return
        self._published = {each.sha256: each.content for each in self._packed.values()}
        for uid in self._volumes.keys() - {entry.spec.uid for entry in self._catalog}:
            del self._volumes[uid]
        self._progress.notify()

    def _pack(self, stores: dict[str, ClusterService]) -> dict[str, bytes]:
        """Compress the stores that have changed, and return each store's hash."""
        former, self._packed = self._packed, {}
        for name, service in stores.items():
            is_current = name in former and former[name].is_current(service)
            self._packed[name] = former[name] if is_current else _PackedStore.of(service)
        return {name: packed.sha256 for name, packed in self._packed.items()}

    # --- calls -----------------------------------------------------------------------------------

    async def FetchCopy(
        self, request: recovery_pb2.FetchCopyRequest, context: _Context
    ) -> AsyncIterator[CopyPart]:
        """Long-poll for a catalog newer than the node's; stream its manifest and changed stores."""
        self._check_copy(request.node, request.stored)
        stored = request.stored.revision
        if await self._until(
            lambda: bool(self._published) and self._manifest.revision > stored, _POLL_S
        ):
            manifest, contents = self._manifest, self._published
            yield CopyPart(manifest=manifest)
            for sha256 in contents.keys() - {e.sha256 for e in request.stored.stores.values()}:
                yield CopyPart(store=contents[sha256])

    async def SendCopy(
        self, request_iterator: AsyncIterator[CopyPart], context: _Context
    ) -> recovery_pb2.SendCopyResponse:
        """Ignore a node's copy of the catalog, which arrives after the recovery is over."""
        return recovery_pb2.SendCopyResponse()

    async def Recover(
        self, request: recovery_pb2.RecoverRequest, context: _Context
    ) -> recovery_pb2.RecoverResponse:
        """Answer that no recovery is needed, once the storage nodes have confirmed that the catalog
        is not out of date.
        """
        await self._require(self._has_read_quorum, _CONFIRM_S)
        return recovery_pb2.RecoverResponse()
