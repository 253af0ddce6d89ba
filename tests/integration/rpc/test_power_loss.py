"""What a failover depends on does not wait for a machine that has lost power.

Method: a socket filter drops all that arrives, so the kernel neither acknowledges nor resets.
"""

import asyncio
import ctypes
import signal
import socket
import struct
from contextlib import asynccontextmanager

import grpc
import pytest

from boreal.client.kubernetes_api import CLUSTER_LABEL, COMPONENT_LABEL
from boreal.concurrency.tasks import TaskGroup
from boreal.rpc.edge import FAILOVER_KEEPALIVE, Keepalive, open_channel
from boreal.rpc.generated import control_pb2, control_pb2_grpc
from compute_node.heartbeat import Heartbeats
from control_plane.runtime.kubernetes_readiness import withdraw_silent_endpoints
from tests.integration.rpc.test_silence import proxy_to, server_process
from tests.support.endpoints_process import control_plane
from tests.support.waiting import TIMEOUT_S, until_async

_SO_ATTACH_FILTER = 26
_BPF_RETURN = 0x06


def drop_packets(sock):
    program = ctypes.create_string_buffer(struct.pack("HBBI", _BPF_RETURN, 0, 0, 0))
    described = struct.pack("HP", 1, ctypes.addressof(program))
    sock.setsockopt(socket.SOL_SOCKET, _SO_ATTACH_FILTER, described)


@asynccontextmanager
async def running(work):
    async with asyncio.timeout(TIMEOUT_S), TaskGroup() as tasks:
        task = tasks.create_task(work)
        yield
        task.cancel()


class Leader(control_pb2_grpc.ControlServicer):
    def __init__(self):
        self.heard = asyncio.Event()

    async def ComputeHeartbeat(self, _request, _context):  # noqa: N802 - gRPC names the method
        self.heard.set()
        await asyncio.Event().wait()


class Agent:
    def next_heartbeat(self):
        return control_pb2.ComputeHeartbeatRequest()

    def is_idle(self, _request):
        return False


async def test_heartbeats_reach_the_next_leader_before_an_ordinary_call_fails():
    first, second = Leader(), Leader()
    async with (
        control_plane(first) as (before, _),
        control_plane(second) as (after, _),
        proxy_to(before) as (address, proxy),
        open_channel(address, keepalive=Keepalive(unacknowledged_ms=9000)) as ordinary,
    ):
        await ordinary.channel_ready()
        heartbeats = Heartbeats(address, Agent())
        async with running(heartbeats.run()):
            await first.heard.wait()
            proxy.address = after
            for accepted in proxy.accepted:
                drop_packets(accepted)
            call = control_pb2_grpc.ControlStub(ordinary).ComputeHeartbeat(Agent().next_heartbeat())
            heartbeats.report_now()
            await second.heard.wait()
            assert call.cancel(), "the ordinary call has failed already"


async def test_an_unused_connection_to_a_dead_peer_is_closed():
    async with (
        control_plane(Leader()) as (server, _),
        proxy_to(server) as (address, proxy),
        open_channel(address, keepalive=FAILOVER_KEEPALIVE, bulk=False) as channel,
    ):
        with pytest.raises(grpc.RpcError):
            await channel.unary_unary("/no/call")(b"", wait_for_ready=True)
        await asyncio.sleep(0.2)  # unacknowledged data would close it without any ping
        drop_packets(proxy.accepted[-1])
        await until_async(lambda: channel.get_state() is not grpc.ChannelConnectivity.READY)


async def test_a_peer_that_is_only_slow_keeps_its_calls():
    with server_process() as (address, process):
        async with open_channel(address, keepalive=FAILOVER_KEEPALIVE) as channel:
            stub = control_pb2_grpc.ControlStub(channel)
            call = stub.WatchRouting(control_pb2.WatchRoutingRequest())
            await call.read()
            process.send_signal(signal.SIGSTOP)
            dead_after_ms = FAILOVER_KEEPALIVE.ask_after_ms + FAILOVER_KEEPALIVE.unacknowledged_ms
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(call.read(), 2 * dead_after_ms / 1000)


def endpoint_pod(name, cluster, listener):
    host, port = listener.getsockname()
    return {
        "metadata": {
            "name": name,
            "labels": {COMPONENT_LABEL: "endpoints", CLUSTER_LABEL: cluster},
        },
        "spec": {"containers": [{"ports": [{"name": "metrics", "containerPort": port}]}]},
        "status": {"podIP": host, "conditions": [{"type": "Ready", "status": "True"}]},
    }


async def test_a_silent_endpoint_pod_leaves_its_service_unless_it_is_the_last():
    marked = asyncio.Queue()

    async def set_condition(pod, condition):
        marked.put_nowait((pod, condition["type"], condition["status"]))

    loopback = ("127.0.0.1", 0)
    with socket.create_server(loopback) as busy, socket.create_server(loopback) as dead:
        drop_packets(dead)
        pods = [
            endpoint_pod("last", "dev", dead),
            endpoint_pod("never-accepts", "shop", busy),
            endpoint_pod("dead", "shop", dead),
        ]
        async with running(withdraw_silent_endpoints(lambda: pods, set_condition)):
            assert await marked.get() == ("dead", "Ready", "False")
