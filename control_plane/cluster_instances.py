"""A cluster's view of its instances: their last heartbeats, and calls to the writer's agent."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Collection, Container
from contextlib import asynccontextmanager, suppress

from boreal.concurrency.load_aware_timeout import LoadAwareTimeout, stretched_s
from boreal.errors import (
    BadUsage,
    BorealError,
    NotNow,
)
from boreal.names import DEFAULT_TIER
from boreal.observability import logs
from boreal.rpc.edge import calling, open_channel
from boreal.rpc.generated import compute_pb2, compute_pb2_grpc, control_pb2
from boreal.types import InstanceName
from control_plane.change_signal import ChangeSignal
from control_plane.cluster.coordinator import Coordinator
from control_plane.cluster.durable_state import InstanceMember
from control_plane.cluster.silent_readers import SilentReaders

_STOP_TIMEOUT_S = 3.0
"""How long to wait for a stopped instance's heartbeats to time out."""
_STOP_POLL_S = 0.1
_BUNDLE_S = 3.0
_LITTLE_WAL_BYTES = 64 * 1024
"""The amount of WAL below which replaying it is faster than taking a new bundle."""

_log = logs.Log()


class ClusterInstances:
    """Keeps each instance's last heartbeat, and answers which are alive and what they reported."""

    def __init__(self, coordinator: Coordinator, changes: ChangeSignal) -> None:
        self._coordinator = coordinator
        self._changed = changes
        self._reports: dict[str, control_pb2.ComputeHeartbeatRequest] = {}
        self._silent_readers = SilentReaders()

    def note_report(self, name: InstanceName, report: control_pb2.ComputeHeartbeatRequest) -> None:
        """Keep an instance's heartbeat, and notify waiters if its upgrade step has changed."""
        self._silent_readers.heard(report.status, time.monotonic())
        before, self._reports[name] = self._reports.get(name), report
        if before and before.status.upgrade_step != report.status.upgrade_step:
            self._changed.notify()

    def last_report(self, name: InstanceName) -> control_pb2.ComputeHeartbeatRequest | None:
        """The instance's last heartbeat; None if it has sent none to this process."""
        return self._reports.get(name)

    def statuses(self) -> list[control_pb2.InstanceStatus]:
        """Every instance, as it last reported."""
        members = self._coordinator.state.current.instances.values()
        return [self._instance_status(member) for member in members]

    def _instance_status(self, member: InstanceMember) -> control_pb2.InstanceStatus:
        silence = self._coordinator.instance_silence(member.name)
        last = self._reports.get(member.name)
        status = last.status if last else compute_pb2.ComputeStatus(instance=member.name)
        return control_pb2.InstanceStatus(
            address=member.address,
            postgres_port=member.postgres_port,
            alive=silence.alive,
            silent_ms=silence.ms,
            pid=last.pid if last else 0,
            status=status
            if silence.alive
            else self._silent_readers.corrected(status, time.monotonic()),
        )

    def is_alive(self, name: InstanceName) -> bool:
        """Whether the instance's heartbeats arrive."""
        return self._coordinator.instance_silence(name).alive

    def tier_of(self, name: InstanceName) -> int:
        """The failover priority that the instance reported."""
        return self._reports[name].status.tier if name in self._reports else DEFAULT_TIER

    def engine_versions(self) -> dict[str, str]:
        """What each instance that is alive has reported as its server's version."""
        alive = (name for name in self._reports if self.is_alive(InstanceName(name)))
        return {name: self._reports[name].status.engine.version for name in alive}

    def available_builds(self) -> dict[str, Collection[str]]:
        """The engine versions that each instance that is alive can switch between."""
        return {name: self._reports[name].builds for name in self.engine_versions()}

    def maybe_alive(self) -> list[InstanceName]:
        """The instances that do not count as lost."""
        instances = self._coordinator.state.current.instances
        return [name for name in instances if not self._coordinator.instance_silence(name).lost]

    async def check_stopped(self, names: Container[str]) -> None:
        """Raise BadUsage if a named instance may be alive. Waits for one that has just stopped."""
        timeout = LoadAwareTimeout(_STOP_TIMEOUT_S)
        while alive := [name for name in self.maybe_alive() if name in names]:
            if timeout.is_over():
                raise BadUsage(f"{', '.join(alive)} may be alive; stop it first")
            await asyncio.sleep(_STOP_POLL_S)

    def forget_if_lost(self, name: InstanceName) -> bool:
        """Forget the instance if it has ended and is not the writer; return whether it has
        ended.
        """
        durable = self._coordinator.state.current
        if name in self.maybe_alive():
            return False
        if name in durable.instances and not (durable.writer and durable.writer.instance == name):
            self._forget(name)
        return True

    def unaware_of(self, membership_epoch: int) -> list[InstanceName]:
        """The instances that may use the volume under an older membership epoch."""
        return [
            name
            for name in self.maybe_alive()
            if (last := self._reports.get(name)) is None
            or last.status.membership_epoch < membership_epoch
        ]

    @property
    def writer_report(self) -> control_pb2.ComputeHeartbeatRequest | None:
        """The last heartbeat of the instance that was last assigned as the writer."""
        assigned = self._coordinator.state.current.writer
        return self._reports.get(assigned.instance) if assigned else None

    @asynccontextmanager
    async def writer_agent(self, call: str) -> AsyncIterator[compute_pb2_grpc.ComputeAsyncStub]:
        """Open a client of the writer's agent. Raises NotNow if there is no writer.

        `call` is the name of the RPC, for error messages.
        """
        if (writer := self.writer_report) is None:
            raise NotNow("there is no writer")
        async with open_channel(writer.address) as channel:
            with calling(writer.status.instance, call):
                yield compute_pb2_grpc.ComputeStub(channel)

    async def take_bundle(self) -> None:
        """Ask the writer for a bundle, on a best-effort basis. A clone replays the WAL since the
        last bundle, which takes seconds under load.
        """
        writer = self.writer_report
        if writer is None or writer.status.vdl - writer.status.bundle_end_lsn < _LITTLE_WAL_BYTES:
            return
        request = compute_pb2.TakeBundleRequest(volume=writer.status.volume)
        try:
            async with self.writer_agent("TakeBundle") as stub:
                await stub.TakeBundle(request, timeout=stretched_s(_BUNDLE_S))
        except BorealError as error:
            _log.info("a cluster begins with an older bundle", why=error.message)

    async def remove(self, name: InstanceName) -> None:
        """Forget an instance. If it has only just stopped, wait for its heartbeats to time out.

        Raises BadUsage if it is unknown, is the writer, or may be alive.
        """
        with suppress(TimeoutError):
            async with asyncio.timeout(_STOP_TIMEOUT_S):
                while self._falls_silent(name):
                    await self._changed.wait()
        self._forget(name)

    def _forget(self, name: InstanceName) -> None:
        self._coordinator.remove_instance(name)
        self._reports.pop(name, None)
        self._silent_readers.forget(name)

    def _falls_silent(self, name: InstanceName) -> bool:
        silence = self._coordinator.instance_silence(name)
        ending = self._coordinator.stopping(name) or silence.cut_ms is not None
        return ending and not silence.lost
