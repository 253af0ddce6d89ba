"""The storage node's copy of the control plane's state, for `boreal recover`
(proto/recovery.proto).

Format 1: the directory `catalog` has each store in a file named by its SHA-256, and `manifest.1`,
which is a CatalogManifest after its SHA-256. Replacing the manifest commits a new copy.
"""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import Sequence
from pathlib import Path
from typing import Final, NoReturn

from grpc import aio

from boreal.errors import BorealError, CorruptData, DiskFull, RecoveryNeeded
from boreal.observability import logs
from boreal.rpc.edge import calling
from boreal.rpc.generated import recovery_pb2_grpc
from boreal.rpc.generated.recovery_pb2 import CatalogManifest, CopyPart, FetchCopyRequest
from boreal.system.files import sync_directory
from storage_node.disk import write_durably

_MANIFEST: Final = "manifest.1"
_HASH_BYTES: Final = 32
_TIMEOUT_S: Final = 120.0
_RETRY_S: Final = 0.5

_log = logs.Log()


class CatalogCopy:
    """Keeps a copy of the control plane's state on this node's disk. A damaged copy counts as
    missing, and is fetched again.
    """

    def __init__(self, node: str, data_dir: Path) -> None:
        self._node = node
        self._directory = data_dir / "catalog"
        self.manifest = CatalogManifest()
        """The manifest of this node's copy of the control plane's state; empty if it has no valid
        copy.
        """
        if (self._directory / _MANIFEST).exists():
            try:
                self.manifest = self._read()[0].manifest
            except (OSError, CorruptData) as error:
                _log.warning("the copy of the catalog is damaged", why=str(error))

    async def run(self, channel: aio.Channel) -> NoReturn:
        """Keep this node's copy of the control plane's state current until cancelled."""
        stub, problem = recovery_pb2_grpc.RecoveryStub(channel), ""
        while True:
            try:
                await self._exchange(stub)
            except (OSError, CorruptData, DiskFull) as error:
                if not problem:
                    _log.warning("cannot keep a copy of the catalog", why=str(error))
                problem = str(error)
                await asyncio.sleep(_RETRY_S)
            except BorealError:  # the heartbeat logs what is wrong with the control plane
                await asyncio.sleep(_RETRY_S)
            else:
                problem = ""

    async def _exchange(self, stub: recovery_pb2_grpc.RecoveryAsyncStub) -> None:
        request = FetchCopyRequest(node=self._node, stored=self.manifest)
        try:
            with calling("control", "FetchCopy"):
                call = stub.FetchCopy(request, timeout=_TIMEOUT_S, wait_for_ready=True)
                parts = [part async for part in call]
        except RecoveryNeeded as refusal:
            if refusal.details.get("send_copy"):
                parts = await asyncio.to_thread(self._read)
                with calling("control", "SendCopy"):
                    await stub.SendCopy(iter(parts), timeout=_TIMEOUT_S)
            raise
        if parts:
            await asyncio.to_thread(self._write, parts[0].manifest, parts[1:])

    def _write(self, manifest: CatalogManifest, parts: Sequence[CopyPart]) -> None:
        if not self._directory.exists():
            self._directory.mkdir(mode=0o700)
            sync_directory(self._directory.parent)
        for part in parts:
            write_durably(self._directory / _hash(part.store).hex(), part.store)
        wanted = {store.sha256.hex() for store in manifest.stores.values()}
        present = {path.name for path in self._directory.iterdir()} - {_MANIFEST}
        if not wanted <= present:
            self.manifest = CatalogManifest()
            raise CorruptData(f"files in {self._directory} were deleted")
        body = manifest.SerializeToString()
        write_durably(self._directory / _MANIFEST, _hash(body) + body)
        self.manifest = manifest
        for name in present - wanted:
            (self._directory / name).unlink()

    def _read(self) -> list[CopyPart]:
        """Read and verify this node's copy of the control plane's state, and return it as messages
        for SendCopy. Raises CorruptData or OSError.
        """
        content = (self._directory / _MANIFEST).read_bytes()
        manifest = CatalogManifest.FromString(
            self._verified(content[_HASH_BYTES:], content[:_HASH_BYTES])
        )
        parts = [CopyPart(node=self._node, manifest=manifest)]
        for store in manifest.stores.values():
            content = (self._directory / store.sha256.hex()).read_bytes()
            parts.append(CopyPart(store=self._verified(content, store.sha256)))
        return parts

    def _verified(self, content: bytes, sha256: bytes) -> bytes:
        if _hash(content) != sha256:
            raise CorruptData(f"a file in {self._directory} does not match its checksum")
        return content


def _hash(content: bytes) -> bytes:
    return hashlib.sha256(content).digest()
