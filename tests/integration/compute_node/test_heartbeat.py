"""Heartbeats deliver orders and status changes at once, and retry after failures.

Uses real gRPC and a control plane that answers when the test says so.
"""

# ruff: noqa: N802 - the methods are named as the calls are

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest

from boreal.errors import MalformedRequest, NotNow, Refused
from boreal.rpc.edge import make_server
from boreal.rpc.generated import control_pb2
from compute_node import heartbeat
from compute_node.heartbeat import Heartbeats
from tests.support.compute_node.agent_kit import add_control
from tests.support.ports import free_ports
from tests.support.waiting import until_async


class Control:
    """Holds every call until `answers` has something for it."""

    def __init__(self) -> None:
        self.calls: list[control_pb2.ComputeHeartbeatRequest] = []
        self.cut = 0
        self.answers: asyncio.Queue[str | Exception] = asyncio.Queue()

    async def ComputeHeartbeat(self, request: Any, context: Any) -> Any:
        self.calls.append(request)
        try:
            answer = await self.answers.get()
        except asyncio.CancelledError:
            self.cut += 1
            raise
        if isinstance(answer, Exception):
            raise answer
        return control_pb2.ComputeHeartbeatResponse(order=control_pb2.Order(reason=answer))


class Node:
    """Reports how many answers it got."""

    def __init__(self) -> None:
        self.heard: list[str] = []

    def next_heartbeat(self) -> control_pb2.ComputeHeartbeatRequest:
        return control_pb2.ComputeHeartbeatRequest(pid=len(self.heard))

    def is_idle(self, request: control_pb2.ComputeHeartbeatRequest) -> bool:
        return False

    async def on_response(
        self,
        request: control_pb2.ComputeHeartbeatRequest,
        answer: control_pb2.ComputeHeartbeatResponse,
    ) -> None:
        self.heard.append(answer.order.reason)
        if answer.order.reason == "nonsense":
            raise MalformedRequest("it makes no sense")


@asynccontextmanager
async def serving(control: Control, port: int) -> AsyncIterator[None]:
    server = make_server()
    add_control(control, server)
    server.add_insecure_port(f"127.0.0.1:{port}")
    await server.start()
    try:
        yield
    finally:
        await server.stop(None)


@asynccontextmanager
async def reporting(port: int, *, every_s: float) -> AsyncIterator[tuple[Node, Heartbeats]]:
    node = Node()
    line = Heartbeats(f"127.0.0.1:{port}", node, every_s=every_s, wait_ms=20_000)
    task = asyncio.create_task(line.run())
    try:
        yield node, line
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)


async def test_an_answer_that_leaves_none_in_flight_is_followed_by_another_call() -> None:
    control, (port,) = Control(), free_ports(1)
    async with serving(control, port), reporting(port, every_s=60) as (node, _):
        for number in range(3):
            await until_async(lambda n=number: len(control.calls) == n + 1, "a call")
            control.answers.put_nowait(str(number))
        await until_async(lambda: node.heard == ["0", "1", "2"], "three answers")
        await until_async(lambda: len(control.calls) == 4, "the next call")
        assert [call.wait_ms for call in control.calls] == [20_000] * 4
        assert control.cut == 0


async def test_a_refused_call_does_not_delay_the_call_after_an_order(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(heartbeat, "_IDLE_INTERVAL_S", 1000.0)  # the pause after the refusal
    control, (port,) = Control(), free_ports(1)
    async with serving(control, port), reporting(port, every_s=1000) as (_, line):
        await until_async(lambda: len(control.calls) == 1, "the former incarnation's call")
        line.report_now()
        await until_async(lambda: len(control.calls) == 2, "the new incarnation's call")
        control.answers.put_nowait(Refused("another incarnation has reported"))
        await until_async(lambda: line._waiting_calls == 1, "the refusal")
        control.answers.put_nowait("wait")
        await until_async(lambda: len(control.calls) == 3, "a call for the next order")


async def test_calls_to_a_slow_control_plane_are_bounded_and_never_cancelled() -> None:
    control, (port,) = Control(), free_ports(1)
    async with serving(control, port), reporting(port, every_s=0.001) as (node, line):
        for answered in range(5):
            await until_async(lambda n=answered: len(control.calls) >= n + 3, "the next call")
            assert (len(control.calls), control.cut) == (answered + 3, 0)
            control.answers.put_nowait("late")
        await until_async(lambda: len(node.heard) == 5 and len(control.calls) == 8, "all answers")
        line.report_now()
        await until_async(lambda: len(control.calls) == 9, "news beyond the bound")


async def test_report_now_sends_at_once_and_keeps_the_long_poll() -> None:
    control, (port,) = Control(), free_ports(1)
    async with serving(control, port), reporting(port, every_s=60) as (node, line):
        await until_async(lambda: len(control.calls) == 1, "a call")
        line.report_now()
        await until_async(lambda: len(control.calls) == 2, "the call that tells the news")
        assert control.cut == 0
        control.answers.put_nowait("first")
        control.answers.put_nowait("second")
        await until_async(lambda: node.heard == ["first", "second"], "both answers")


async def test_failures_and_nonsense_are_followed_by_another_try() -> None:
    control, (port,) = Control(), free_ports(1)
    for answer in (NotNow("busy"), "nonsense", "good"):
        control.answers.put_nowait(answer)
    async with serving(control, port), reporting(port, every_s=0.05) as (node, _):
        await until_async(lambda: node.heard == ["nonsense", "good"], "both answers")


async def test_a_control_plane_that_was_away_is_found_again() -> None:
    control, (port,) = Control(), free_ports(1)
    async with reporting(port, every_s=0.05) as (node, _):
        await asyncio.sleep(0.2)  # a few attempts that reach nobody
        async with serving(control, port):
            control.answers.put_nowait("there")
            await until_async(lambda: node.heard == ["there"], "the answer")
