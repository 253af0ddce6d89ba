"""A busy control plane measures its backlog by calling itself. Uses a real gRPC server."""

import asyncio
import time

from grpc_health.v1 import health_pb2, health_pb2_grpc

from boreal.concurrency.tasks import task_group
from boreal.rpc.edge import make_server
from control_plane.responsive_clock import ResponsiveClock


class Health(health_pb2_grpc.HealthServicer):
    calls = 0

    async def Check(self, request, context):  # noqa: N802 - gRPC names the method
        self.calls += 1
        return health_pb2.HealthCheckResponse()


async def test_a_busy_process_calls_itself_although_its_timers_are_punctual():
    clock, server, health = ResponsiveClock(), make_server(), Health()
    health_pb2_grpc.add_HealthServicer_to_server(health, server)
    clock.attach(server)
    await server.start()
    try:
        async with task_group() as tasks:
            tasks.spawn(clock.run(), "probe")
            deadline = time.monotonic() + 30
            while health.calls < 2 and time.monotonic() < deadline:
                await asyncio.sleep(0)  # keeps the event loop busy
            await tasks.end()
    finally:
        await server.stop(None)
    assert health.calls >= 2
