"""The server of a control plane whose state is unusable. It refuses calls until `boreal
recover`.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Callable
from contextlib import suppress
from itertools import chain
from pathlib import Path
from typing import Any, Final, NoReturn

import grpc
from grpc import aio

from boreal.concurrency.load_aware_timeout import stretched_s
from boreal.errors import Failed, RecoveryNeeded
from boreal.observability import logs
from boreal.rpc.generated import recovery_pb2, recovery_pb2_grpc
from boreal.rpc.generated.control_pb2 import StorageHeartbeatRequest
from boreal.rpc.generated.recovery_pb2 import CopyPart
from boreal.rpc.health import add_health
from control_plane.change_signal import ChangeSignal
from control_plane.recovery import restore, rules
from control_plane.state_backend import StateBackend

_GATHER_S: Final = 4.0
"""How long Recover waits for further storage nodes. They call every second."""

_Context = aio.ServicerContext[Any, Any]
_log = logs.Log()


class RecoveryService(recovery_pb2_grpc.RecoveryServicer):
    """Gathers the storage nodes' copies of the catalog, and installs the newest on request."""

    def __init__(
        self,
        cause: str,
        directory: Path,
        backend: StateBackend,
        keep_in: Path,
        on_recovered: Callable[[], None],
    ) -> None:
        """Prepare to recover `directory`. The files that are replaced are moved into `keep_in`."""
        self._cause = cause
        self._directory = directory
        self._backend = backend
        self._keep_in = keep_in
        self._on_recovered = on_recovered
        self._copies: dict[str, restore.Copy] = {}
        self._volumes: dict[str, list[str]] = {}
        """The volumes of which each node reports a usable copy."""
        self._arrived = ChangeSignal()
        self._result: recovery_pb2.RecoverResponse | None = None

    def add_to(self, server: aio.Server) -> None:
        """Serve Recovery and health checks, and refuse all other calls with the reason why the
        catalog is unusable.
        """
        recovery_pb2_grpc.add_RecoveryServicer_to_server(self, server)
        add_health(server, lambda: False)
        server.add_generic_rpc_handlers((_Refusal(self._cause, self._note_heartbeat),))

    def _note_heartbeat(self, request: StorageHeartbeatRequest) -> None:
        if not request.rest_as_told:
            usable = [each.volume_id for each in request.segments if each.promised_epoch]
            self._volumes[request.node.name] = usable
            self._arrived.notify()

    def FetchCopy(self, request: recovery_pb2.FetchCopyRequest, context: _Context) -> NoReturn:
        """Raise RecoveryNeeded, which asks the storage node to send its copy of the catalog if that
        is still wanted.
        """
        wanted = request.stored.revision > 0 and request.node not in self._copies
        raise RecoveryNeeded.because(self._cause, send_copy=int(wanted))

    async def SendCopy(
        self, request_iterator: AsyncIterator[CopyPart], context: _Context
    ) -> recovery_pb2.SendCopyResponse:
        """Verify a node's copy of the catalog, and keep it in memory."""
        first = await anext(request_iterator, CopyPart())
        parts = [part.store async for part in request_iterator]
        self._copies[first.node] = restore.Copy.verified(first.manifest, parts)
        self._arrived.notify()
        return recovery_pb2.SendCopyResponse()

    async def Recover(
        self, request: recovery_pb2.RecoverRequest, context: _Context
    ) -> recovery_pb2.RecoverResponse:
        """Replace the local catalog by the storage nodes' newest copy. Concurrent calls get the
        same result.
        """
        with suppress(TimeoutError):
            async with asyncio.timeout(stretched_s(_GATHER_S)):
                while not self._has_all():
                    await self._arrived.wait()
        if self._result is None:
            self._result = self._recover(force=request.force)
            self._on_recovered()
        return self._result

    def _newest(self) -> tuple[str, list[str]]:
        return rules.newest({node: copy.manifest for node, copy in self._copies.items()})

    def _has_all(self) -> bool:
        all_report = self._copies.keys() <= self._volumes.keys()
        return bool(self._copies) and all_report and not self._newest()[1]

    def _recover(self, *, force: bool) -> recovery_pb2.RecoverResponse:
        node, absent = self._newest()
        if not force:
            rules.check_enough(absent)
        copy = self._copies[node]
        try:
            aside = restore.move_aside(self._directory, self._backend, self._keep_in)
            restore.install(copy, self._directory, self._backend)
        except OSError as error:
            raise Failed(f"the state cannot be written: {error}; fix that and retry") from error
        result = restore.describe(copy, self._directory, Counter(chain(*self._volumes.values())))
        result.cause, result.former_state = self._cause, str(aside)
        if absent:
            result.warnings.append(f"{', '.join(absent)} sent no copy of the catalog")
        _log.warning("catalog recovered", node=node, revision=copy.manifest.revision)
        return result


class _Refusal(grpc.GenericRpcHandler):  # type: ignore[type-arg]  # generic in its stubs only
    """Answers every other gRPC method with RecoveryNeeded, whichever kind of call it is."""

    def __init__(self, cause: str, on_heartbeat: Callable[[StorageHeartbeatRequest], None]) -> None:
        self._cause = cause
        self._on_heartbeat = on_heartbeat

    def service(self, handler_call_details: grpc.HandlerCallDetails) -> Any:
        async def refuse(request: bytes, _context: _Context) -> NoReturn:
            if handler_call_details.method == "/boreal.v2.Control/StorageHeartbeat":
                self._on_heartbeat(StorageHeartbeatRequest.FromString(request))
            raise RecoveryNeeded.because(self._cause)

        return grpc.unary_unary_rpc_method_handler(refuse)
