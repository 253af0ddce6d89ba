"""The agent's gRPC service `Metrics` (proto/metrics.proto)."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterable
from contextlib import suppress
from typing import Any, Final

from grpc import aio
from prometheus_client import Metric

from boreal.errors import NotNow
from boreal.model.capacity import size_of
from boreal.rpc.generated import compute_pb2, metrics_pb2_grpc
from boreal.rpc.generated.metrics_pb2 import MetricsReading, ReadMetricsRequest
from boreal.types import Lsn
from compute_node.agent import Agent
from compute_node.monitoring.meter import Meter
from compute_node.monitoring.volume_size import VolumeSize

_LONGEST_WAIT_MS: Final = 60_000
_STATISTICS_S: Final = 2.0
_VOLUME_SIZE_S: Final = 0.5
_SERVER_PREFIXES: Final = ("boreal_server_", "boreal_postgres_", "boreal_mysql_")
"""The name prefixes of the metrics that come from the server's statistics."""


class MetricsService(metrics_pb2_grpc.MetricsServicer):
    """The gRPC service `Metrics`. It measures only when it is called, and once when the agent
    exits.
    """

    def __init__(self, agent: Agent) -> None:
        self._agent = agent
        self._meter = Meter(agent.engine.config.data_dir)
        self._volume_size = VolumeSize()
        self._ended = asyncio.Event()
        self._last: MetricsReading | None = None

    async def ReadMetrics(
        self, request: ReadMetricsRequest, context: aio.ServicerContext[Any, Any]
    ) -> MetricsReading:
        """Wait for `request.wait_ms` or until the agent exits, and return the instance's
        metrics.
        """
        with suppress(TimeoutError):
            async with asyncio.timeout(min(request.wait_ms, _LONGEST_WAIT_MS) / 1000):
                await self._ended.wait()
        reading = await self._read(frozenset(request.names))
        return self._last or reading

    async def finish(self) -> None:
        """Save the billed usage and answer the waiting calls. Call it after the last
        instance ends.
        """
        await self._volume_size.close()
        self._last = await self._read(())
        self._last.last = True
        self._ended.set()
        await asyncio.to_thread(self._meter.save, self._last.meter)

    async def _read(self, names: Collection[str]) -> MetricsReading:
        agent, answered = self._agent, await self._refresh_statistics()
        usage = await asyncio.to_thread(agent.usage.read)
        reading = MetricsReading(
            memory_bytes=usage.memory_bytes,
            memory_limit_bytes=usage.memory_limit_bytes,
            cpus=usage.cpus,
            cpu_user_s=usage.user_s,
            meter=self._meter.read(usage.cpu_s, agent.io_counts(), agent.scaler.capacity_time()),
            capacity_acu=agent.scaler.acu,
            max_capacity_acu=agent.scaler.max_acu,
            recent_capacity_acu=agent.scaler.recent_acu,
        )
        if reading.max_capacity_acu:  # a container has no size file to say so
            most = size_of(reading.max_capacity_acu)
            reading.cpus, reading.memory_limit_bytes = most.cpus, most.memory_mib << 20
        if not (agent.instance and agent.storage and agent.takes_clients):
            return reading
        status = agent.instance.status(links=False)
        wanted = {name for name in names if answered or not name.startswith(_SERVER_PREFIXES)}
        reading.values.update(_values(agent.instance.metrics(), wanted))
        reading.incarnation, reading.volume_id = status.incarnation, agent.storage.volume
        reading.role = MetricsReading.READER
        if status.state == compute_pb2.WRITER:
            reading.role = MetricsReading.WRITER
            reading.follower_lag_s.extend(agent.view.reader_lags_s(status.followers).values())
            reading.volume_bytes = await self._volume_size.read(
                agent.storage, Lsn(status.vdl), within_s=_VOLUME_SIZE_S
            )
        return reading

    async def _refresh_statistics(self) -> bool:
        """Refresh the server's statistics, and return whether it answered in time."""
        if not (self._agent.instance and self._agent.takes_clients):
            return False
        try:
            async with asyncio.timeout(_STATISTICS_S):
                await self._agent.instance.refresh_statistics()
        except TimeoutError, NotNow:
            return False
        return True


def _values(families: Iterable[Metric], wanted: Collection[str]) -> dict[str, float]:
    samples = (each for family in families for each in family.samples if "le" not in each.labels)
    named = {" ".join((each.name, *each.labels.values())): each.value for each in samples}
    return {name: float(named[name]) for name in wanted if name in named}
