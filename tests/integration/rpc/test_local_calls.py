"""A call over a Unix socket behaves like the gRPC call that it stands for. Uses real sockets."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, closing

import pytest

from boreal.errors import Internal, NotNow, UnknownOutcome
from boreal.rpc import via
from boreal.rpc.edge import FAILOVER_KEEPALIVE, failover_keepalive
from boreal.rpc.generated.control_pb2 import Order
from boreal.rpc.local_calls import UnaryMethod, serve_locally
from tests.support.ports import free_ports
from tests.support.waiting import until_async

HOST = "127.0.0.1"
TIMEOUT_S = 30.0


class Service:
    """Echoes a request, unless its reason asks for something else. Also holds the client."""

    def __init__(self) -> None:
        (self.port,) = free_ports(1)
        self.held = self.cancelled = 0
        self.method: UnaryMethod[Order, Order] = UnaryMethod(
            "the server", f"{HOST}:{self.port}", "Echo", Order, self._by_grpc
        )

    def serving(self) -> AbstractAsyncContextManager[None]:
        return serve_locally(HOST, self.port, "Echo", Order, self._handle)

    async def call(self, reason: str, timeout_s: float = TIMEOUT_S) -> str:
        return (await self.method.call(Order(reason=reason), timeout_s)).reason

    async def held_call(self) -> asyncio.Task[str]:
        call = asyncio.create_task(self.call("hold"))
        await until_async(lambda: self.held, "the call's arrival")
        return call

    async def _by_grpc(self, request: Order, *, timeout: float) -> Order:  # noqa: ASYNC109
        return Order(reason="by gRPC")

    async def _handle(self, request: Order) -> Order:
        if request.reason == "refuse":
            raise NotNow("busy", epoch=7)
        if request.reason == "crash":
            raise ValueError("a bug")
        if request.reason == "hold":
            self.held += 1
            try:
                await asyncio.Event().wait()
            finally:
                self.cancelled += 1
        return request


@pytest.fixture
async def service() -> AsyncIterator[Service]:
    service = Service()
    with closing(service.method):
        yield service


@pytest.mark.parametrize("size_bytes", [0, 5, 3 << 20])
async def test_a_message_of_any_size_is_answered(service: Service, size_bytes: int) -> None:
    async with service.serving():
        for _ in range(2):
            assert await service.call("x" * size_bytes) == "x" * size_bytes


async def test_a_handlers_error_reaches_the_caller(service: Service) -> None:
    async with service.serving():
        with pytest.raises(NotNow, match="busy") as refusal:
            await service.call("refuse")
        assert refusal.value.details == {"epoch": 7}
        with pytest.raises(Internal, match="a bug"):
            await service.call("crash")
        assert await service.call("again") == "again"


async def test_calls_overlap_and_a_cancelled_one_cancels_its_handler(service: Service) -> None:
    async with service.serving():
        held = await service.held_call()
        assert await service.call("beside") == "beside"
        assert service.cancelled == 0
        held.cancel()
        await until_async(lambda: service.cancelled == 1, "the handler's cancellation")
        assert await service.call("after") == "after"


async def test_a_timeout_is_an_unknown_outcome(service: Service) -> None:
    async with service.serving():
        with pytest.raises(UnknownOutcome, match="in time"):
            await service.call("hold", timeout_s=0.01)
        assert await service.call("after") == "after"


async def test_grpc_is_used_while_there_is_no_socket(service: Service) -> None:
    assert await service.call("before") == "by gRPC"
    async with service.serving():
        held = await service.held_call()
    assert service.cancelled == 1
    with pytest.raises(UnknownOutcome, match="broke"):
        await held
    assert await service.call("between") == "by gRPC"
    async with service.serving():
        assert await service.call("back") == "back"


async def test_the_labs_proxy_is_not_bypassed(
    service: Service, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv(via.VARIABLE, "127.0.0.2")
    async with service.serving():
        assert await service.call("through the proxy") == "by gRPC"
    assert failover_keepalive(f"{HOST}:1") == FAILOVER_KEEPALIVE


@pytest.mark.parametrize("address", ["control:1", "10.0.0.1:1", f"{HOST}:1,{HOST}:2"])
def test_only_a_single_loopback_peer_is_pinged_rarely(address: str) -> None:
    assert failover_keepalive(address) == FAILOVER_KEEPALIVE
    assert failover_keepalive(f"{HOST}:1").ask_after_ms > FAILOVER_KEEPALIVE.ask_after_ms
