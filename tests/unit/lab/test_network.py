"""Goal: the fault proxy applies the network rules to each direction, and nothing else.

Method: the rules alone, then the real proxy between a test client and server.
"""

from __future__ import annotations

import asyncio
import random
import time
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path

import pytest

from boreal.local import allocation
from boreal.names import HOST
from lab.faults.network import rules
from lab.faults.network_rules import NetworkRules, Rule, is_cut, lag_s
from lab.faults.proxy import hosts, ports, serve
from lab.spec.faults_spec import Action, FaultKind
from tests.support.waiting import TIMEOUT_S, until_async

_LONG = 1e12
_CALLERS = {"db-1": "127.0.77.201", "db-2": "127.0.77.202"}


def _cut(kind: FaultKind, *towards: str) -> set[tuple[str, str]]:
    """Which ways are closed when it is done to sn-1 and sn-2."""
    action = Action(kind=kind, targets=("zone-a",), for_s=60)
    made = rules(action, ("sn-1", "sn-2"), towards)
    names = ("sn-1", "sn-2", "sn-3", "control")
    ways = [(one, other) for one in names for other in names if one != other]
    return {way for way in ways if is_cut(made, *way, time.monotonic())}


def test_a_group_is_cut_off_from_all_others_and_not_from_itself() -> None:
    out = {(node, other) for node in ("sn-1", "sn-2") for other in ("sn-3", "control")}
    into = {(other, node) for node, other in out}
    assert _cut(FaultKind.MUTE) == out
    assert _cut(FaultKind.DEAF) == into
    assert _cut(FaultKind.CUT_OFF) == out | into
    assert _cut(FaultKind.MUTE, "control") == {("sn-1", "control"), ("sn-2", "control")}
    assert _cut(FaultKind.SLOW_NETWORK) == set()


def test_packet_loss_delays_large_chunks_more() -> None:
    rule = Rule(senders=("a",), receivers=(), until=_LONG, loss=0.05)
    seed = random.Random(1)

    def share_late(size: int) -> float:
        return sum(lag_s([rule], "a", "b", 0.0, size, seed) > 0 for _ in range(4000)) / 4000

    assert share_late(100) == pytest.approx(0.05, abs=0.02)
    assert share_late(14_480) == pytest.approx(1 - 0.95**11, abs=0.03)
    assert lag_s([rule], "b", "a", 0.0, 10**6, seed) == 0
    assert lag_s([replace(rule, until=0.0)], "a", "b", 0.0, 10**6, seed) == 0
    slow = replace(rule, loss=0.0, delay_s=0.1)
    lags = [lag_s([slow], "a", "b", 0.0, 100, seed) for _ in range(1000)]
    assert min(lags) >= 0.05
    assert max(lags) <= 0.15


def test_rules_expire_and_can_be_cleared(tmp_path: Path) -> None:
    (tmp_path / "run").mkdir()
    network_rules, read = NetworkRules(tmp_path), NetworkRules(tmp_path)
    assert not network_rules.exists
    network_rules.begin()
    rule = Rule(senders=("a",), receivers=("b",), until=_LONG, cut=True)
    other = Rule(senders=("c",), receivers=(), until=_LONG, delay_s=1.0)
    network_rules.add(rule, other, replace(rule, until=time.monotonic()))
    assert read.rules == [rule, other]
    network_rules.clear(["b"])
    assert read.rules == [other]
    network_rules.end()
    assert not read.exists


@pytest.fixture
async def echo(tmp_path: Path) -> AsyncIterator[tuple[int, NetworkRules]]:
    """The port of a server that sends back what it gets, behind the proxy as `sn-1`."""

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        while data := await reader.read(1 << 16):
            writer.write(data)
        writer.close()

    (tmp_path / "run").mkdir()
    network_rules = NetworkRules(tmp_path)
    network_rules.begin()
    async with await asyncio.start_server(answer, HOST, 0) as server:
        port = server.sockets[0].getsockname()[1]
        proxy = asyncio.create_task(serve(_CALLERS, {port: "sn-1"}, network_rules))
        yield port, network_rules
        network_rules.end()
        await asyncio.wait_for(proxy, TIMEOUT_S)


async def _connect(caller: str, port: int) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    async with asyncio.timeout(TIMEOUT_S):
        while True:
            try:
                return await asyncio.open_connection(_CALLERS[caller], port)
            except ConnectionRefusedError:
                await asyncio.sleep(0.01)


async def test_bytes_and_eof_are_forwarded_both_ways(echo: tuple[int, NetworkRules]) -> None:
    reader, writer = await _connect("db-1", echo[0])
    sent = random.Random(1).randbytes(5_000_000)
    writer.write(sent)
    writer.write_eof()
    assert await asyncio.wait_for(reader.read(-1), TIMEOUT_S) == sent
    writer.close()


@pytest.mark.parametrize("kind", [FaultKind.CUT_OFF, FaultKind.MUTE, FaultKind.DEAF])
async def test_nothing_passes_a_cut_before_it_ends(
    echo: tuple[int, NetworkRules], kind: FaultKind
) -> None:
    """And a process that has nothing to do with it notices nothing."""
    port, network_rules = echo
    reader, writer = await _connect("db-1", port)
    writer.write(b"before")
    assert await asyncio.wait_for(reader.readexactly(6), TIMEOUT_S) == b"before"
    made = rules(Action(kind=kind, targets=("db-1",), for_s=1.0), ("db-1",), ())
    network_rules.add(*(replace(rule, until=_LONG) for rule in made))
    await until_async(lambda: network_rules._rules, "the proxy to read the rules")
    other_reader, other_writer = await _connect("db-2", port)
    writer.write(b"x")
    other_writer.write(b"y")
    assert await asyncio.wait_for(other_reader.readexactly(1), TIMEOUT_S) == b"y"
    network_rules.clear(["db-1"])
    network_rules.add(*made)  # the same cut, now with its end
    assert await asyncio.wait_for(reader.readexactly(1), TIMEOUT_S) == b"x"
    assert time.monotonic() >= made[0].until
    for each in (writer, other_writer):
        each.close()


async def test_a_closed_port_breaks_the_connection(tmp_path: Path) -> None:
    (tmp_path / "run").mkdir()
    network_rules = NetworkRules(tmp_path)
    network_rules.begin()
    async with await asyncio.start_server(lambda *_: None, HOST, 0) as server:
        port = server.sockets[0].getsockname()[1]
    proxy = asyncio.create_task(serve(_CALLERS, {port: "sn-1"}, network_rules))
    reader, writer = await _connect("db-1", port)
    with pytest.raises((ConnectionError, asyncio.IncompleteReadError)):
        await asyncio.wait_for(reader.readexactly(1), TIMEOUT_S)
    writer.close()
    network_rules.end()
    await asyncio.wait_for(proxy, TIMEOUT_S)


def test_the_replicator_is_routed_and_starts_before_the_control_plane(tmp_path: Path) -> None:
    config = allocation.create(tmp_path, postgres_port=5)
    assert "replicator" not in {*hosts(config), *ports(config).values()}
    config = allocation.with_replicator(config)
    assert list(hosts(config))[:2] == ["replicator", "control"]
    assert ports(config)[config.fleet.replicator_port] == "replicator"
