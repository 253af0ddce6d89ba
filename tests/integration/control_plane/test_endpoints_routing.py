"""Connection routing while roles change, instances die, and the control plane is down.

Method: the real endpoints process in front of stock PostgreSQL with the shim. A gRPC server in the
test sends the routing. Instances are really killed and frozen.
"""

from __future__ import annotations

import asyncio
import os
import signal
import socket
import struct
import sys
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import psycopg
import pytest

from boreal.concurrency import locks
from boreal.local import init_progress
from boreal.model.loopback import Hosts
from boreal.names import HOST
from boreal.rpc.generated import control_pb2
from boreal.types import InstanceName
from tests.support.endpoints_process import (
    EndpointsProcess,
    Routings,
    control_plane,
    endpoints,
)
from tests.support.handed_over import HandedOver, handed_over
from tests.support.ports import free_ports
from tests.support.waiting import TIMEOUT_S

Instances = tuple[HandedOver, HandedOver, HandedOver]

_PARAMETERS = b"user\0postgres\0database\0postgres\0\0"
_STARTUP = struct.pack("!II", 8 + len(_PARAMETERS), 3 << 16) + _PARAMETERS


@pytest.fixture(scope="module")
def instances() -> Iterator[Instances]:
    with handed_over("db-1") as one, handed_over("db-2") as two, handed_over("db-3") as three:
        yield one, two, three


@contextmanager
def frozen(instance: HandedOver) -> Iterator[None]:
    os.kill(instance.server.pid, signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(instance.server.pid, signal.SIGCONT)


def nobody(name: str, *, writer: bool = False) -> control_pb2.Route:
    """A route to an instance that is gone."""
    return control_pb2.Route(
        instance=name, writer=writer, host=HOST, postgres_port=1, handover=f"/nowhere/{name}"
    )


def connect_raw(process: EndpointsProcess, *, reader: bool = False) -> socket.socket:
    """A client that has asked for a session."""
    port = process.reader_port if reader else process.writer_port
    client = socket.create_connection((HOST, port), timeout=TIMEOUT_S)
    client.sendall(_STARTUP)
    return client


async def said(client: socket.socket) -> bytes:
    """All the endpoint or PostgreSQL says until it hangs up."""

    def read() -> bytes:
        received = b""
        while data := client.recv(4096):
            received += data
        return received

    return await asyncio.to_thread(read)


async def test_connections_wait_for_a_writer(instances: Instances, tmp_path: Path) -> None:
    one, two, _three = instances
    async with endpoints(tmp_path, two.route()) as (process, routings):
        waiting = [asyncio.create_task(process.instance()) for _ in range(40)]
        await process.logged("connections wait")
        assert await process.instance(reader=True) == "db-2"
        assert not any(task.done() for task in waiting)
        routings.become(one.route(), two.route(writer=True))
        assert set(await asyncio.gather(*waiting)) == {"db-2"}
        await process.logged("no connections wait")
        assert await process.instance() == "db-2"
        assert await process.instance(reader=True) == "db-1"


async def test_only_init_scripts_are_served_until_they_end(
    instances: Instances, tmp_path: Path
) -> None:
    """This process stands for `boreal up`, so its children are the scripts."""
    init_progress.write(tmp_path, init_progress.InitProgress(["1.sh"], has_begun=True))
    route, arguments = instances[0].route(writer=True), (f"--await-init={tmp_path}",)
    async with endpoints(tmp_path, route, arguments=arguments) as (process, _):
        with pytest.raises(psycopg.OperationalError, match="an init script has failed"):
            await process.instance()
        with locks.held(tmp_path / init_progress.LOCK, within_s=0, otherwise=RuntimeError):
            waiting = [asyncio.create_task(process.instance(reader=x)) for x in (False, True)]
            connecting = f"import psycopg; psycopg.connect(**{process.connection()}).close()"
            script = await asyncio.create_subprocess_exec(sys.executable, "-c", connecting)
            assert await script.wait() == 0
            assert not any(task.done() for task in waiting)
            init_progress.write(tmp_path, init_progress.InitProgress([]))
        assert await asyncio.gather(*waiting) == ["db-1", "db-1"]


async def test_the_first_routing_may_be_late(instances: Instances, tmp_path: Path) -> None:
    async with endpoints(tmp_path) as (process, routings):
        waiting = [asyncio.create_task(process.instance(reader=reader)) for reader in (0, 1)]
        await process.logged("connections wait", 2)
        routings.become(instances[0].route(writer=True))
        assert await asyncio.gather(*waiting) == ["db-1", "db-1"]


async def test_the_readers_endpoint_spreads_and_falls_back(
    instances: Instances, tmp_path: Path
) -> None:
    one, two, three = instances
    writer = one.route(writer=True)
    async with endpoints(tmp_path, writer, two.route(), three.route()) as (process, routings):
        met = Counter([await process.instance(reader=True) for _ in range(20)])
        assert met == {"db-2": 10, "db-3": 10}
        at_once = await asyncio.gather(*(process.instance(reader=True) for _ in range(20)))
        assert set(at_once) == {"db-2", "db-3"}
        routings.become(writer, three.route())
        await process.logged("routing changed", 2)
        assert {await process.instance(reader=True) for _ in range(4)} == {"db-3"}
        routings.become(writer)
        await process.logged("routing changed", 3)
        assert {await process.instance(reader=True) for _ in range(4)} == {"db-1"}


async def test_each_instance_has_an_address_of_its_own(
    instances: Instances, tmp_path: Path
) -> None:
    """At both ports; and nobody waits there for an instance that is away."""
    one, two, _three = instances
    async with endpoints(tmp_path, one.route(writer=True), two.route()) as (process, _routings):
        for name in ("db-1", "db-2"):
            for reader in (False, True):
                host = Hosts().instances[InstanceName(name)]
                assert await process.instance(reader=reader, host=host) == name
        with pytest.raises(psycopg.OperationalError, match="takes no connections now"):
            await process.connect(host=Hosts().instances[InstanceName("db-3")])
        assert not [one for one in process.events() if one["event"] == "connections wait"]


async def test_the_endpoints_serve_without_those_addresses(
    instances: Instances, tmp_path: Path
) -> None:
    (port,) = free_ports(1)
    argument = f"--writer-port={port}"
    with socket.create_server((Hosts().instances[InstanceName("db-1")], port)):
        route = instances[0].route(writer=True)
        async with endpoints(tmp_path, route, arguments=(argument,)) as (process, _routings):
            await process.logged("some loopback addresses are not served")
            assert await process.instance(port=port) == "db-1"


async def test_a_dead_instance_is_passed_over(instances: Instances, tmp_path: Path) -> None:
    one, two, _three = instances
    routes = (one.route(writer=True), two.route(), nobody("db-7"))
    async with endpoints(tmp_path, *routes) as (process, routings):
        assert {await process.instance(reader=True) for _ in range(30)} == {"db-2"}
        await process.logged("an instance took no connection")
        routings.become(one.route(writer=True), nobody("db-7"), nobody("db-8"))
        await process.logged("routing changed", 2)
        assert {await process.instance(reader=True) for _ in range(30)} == {"db-1"}


async def test_an_instance_that_dies_gives_its_connections_back(
    instances: Instances, tmp_path: Path
) -> None:
    """It dies with connections in its backlog; they go to the next writer."""
    _one, two, _three = instances
    with handed_over("db-9") as dying:
        async with endpoints(tmp_path, dying.route(writer=True)) as (process, routings):
            assert await process.instance() == "db-9"
            with frozen(dying):
                waiting = [asyncio.create_task(process.instance()) for _ in range(20)]
                await process.logged("connections wait")
                os.kill(dying.server.pid, signal.SIGKILL)
            routings.become(two.route(writer=True))
            assert set(await asyncio.gather(*waiting)) == {"db-2"}


async def test_a_frozen_instance_gets_no_connection_that_went_elsewhere(
    instances: Instances, tmp_path: Path
) -> None:
    one, two, _three = instances
    async with endpoints(tmp_path, one.route(writer=True)) as (process, routings):
        with frozen(one):
            waiting = [asyncio.create_task(process.connect()) for _ in range(20)]
            await process.logged("an instance took no connection")
            routings.become(two.route(writer=True))
            sessions = await asyncio.gather(*waiting)
            for session in sessions:
                assert await name_of(session) == "db-2"
        # What it finds when it goes on is nothing: it serves, and nobody is served twice.
        clients = "SELECT count(*) FROM pg_stat_activity WHERE client_addr IS NOT NULL"
        assert await asyncio.to_thread(one.server.run, clients) == [(0,)]
        for session in sessions:
            assert await name_of(session) == "db-2"
            await session.close()
        routings.become(one.route(writer=True))
        await process.logged("routing changed", 3)
        assert await process.instance() == "db-1"


async def test_a_frozen_reader_costs_others_nothing(instances: Instances, tmp_path: Path) -> None:
    one, two, three = instances
    routes = (one.route(writer=True), two.route(), three.route())
    async with endpoints(tmp_path, *routes) as (process, _routings):
        with frozen(two):
            stuck = [asyncio.create_task(process.instance(reader=True)) for _ in range(2)]
            assert {await process.instance(reader=True) for _ in range(10)} == {"db-3"}
            assert set(await asyncio.gather(*stuck)) == {"db-3"}


async def ended(session: psycopg.AsyncConnection[Any]) -> None:
    """The session gets no answer any more, but its end."""
    with pytest.raises(psycopg.OperationalError):
        await session.execute("SELECT 1")
    await session.close()


async def test_sessions_of_a_deposed_writer_end_though_it_is_frozen(
    instances: Instances, tmp_path: Path
) -> None:
    one, two, three = instances
    first = (one.route(writer=True), two.route(), three.route())
    async with endpoints(tmp_path, *first) as (process, routings):
        of_writer = [await process.connect() for _ in range(3)]
        of_readers = [await process.connect(reader=True) for _ in range(2)]
        with frozen(one), ExitStack() as stack:
            for session in of_writer:  # the postmaster does not answer, nor do they
                os.kill(session.info.backend_pid, signal.SIGSTOP)
                stack.callback(os.kill, session.info.backend_pid, signal.SIGCONT)
            asked = [asyncio.create_task(ended(session)) for session in of_writer]
            routings.become(two.route(), three.route())
            await process.logged("routing changed", 2)
            assert await asyncio.wait(asked, timeout=0.3) == (set(), set(asked))
            routings.become(two.route(writer=True), three.route())
            await asyncio.gather(*asked)
        assert sorted([await name_of(session) for session in of_readers]) == ["db-2", "db-3"]

        # One that was a reader's became the writer's.
        routings.become(three.route(writer=True), one.route())
        await process.logged("sessions were ended", 2)
        names = []
        for session in of_readers:
            try:
                names.append(await name_of(session))
            except psycopg.OperationalError:
                names.append("ended")
            await session.close()
        assert sorted(names) == ["db-3", "ended"]


async def test_sessions_of_a_writer_that_comes_back_as_such_go_on(
    instances: Instances, tmp_path: Path
) -> None:
    one, two, _three = instances
    async with endpoints(tmp_path, one.route(writer=True), two.route()) as (process, routings):
        session = await process.connect()
        routings.become(two.route())
        await process.logged("routing changed", 2)
        routings.become(one.route(writer=True), two.route())
        await process.logged("routing changed", 3)
        assert await name_of(session) == "db-1"
        await session.close()


async def test_sessions_that_a_former_writer_takes_as_a_reader_go_on(
    instances: Instances, tmp_path: Path
) -> None:
    one, two, _three = instances
    async with endpoints(tmp_path, one.route(writer=True)) as (process, routings):
        before = await process.connect()
        routings.become(one.route())  # it is a reader already, and has no successor yet
        await process.logged("routing changed", 2)
        after = await process.connect(reader=True)
        routings.become(one.route(), two.route(writer=True))
        await process.logged("sessions were ended")
        await ended(before)
        assert await name_of(after) == "db-1"
        await after.close()


async def name_of(session: psycopg.AsyncConnection[Any]) -> str:
    row = await (await session.execute("SHOW cluster_name")).fetchone()
    assert row is not None
    return str(row[0])


async def test_a_wait_times_out_with_a_postgresql_error(tmp_path: Path) -> None:
    async with endpoints(tmp_path, arguments=("--patience", "0.2")) as (process, _routings):
        with connect_raw(process) as client:
            answer = await said(client)
        assert b"FATAL" in answer
        assert b"C57P03\0" in answer
        with pytest.raises(psycopg.OperationalError, match="no writer"):
            await process.connect()
        with pytest.raises(psycopg.OperationalError, match="no instance"):
            await process.connect(reader=True)


async def test_waiting_connections_are_limited(instances: Instances, tmp_path: Path) -> None:
    async with endpoints(tmp_path, arguments=("--max-waiting", "3")) as (process, routings):
        waiting = [asyncio.create_task(process.instance()) for _ in range(3)]
        with ExitStack() as stack:
            await process.logged("connections wait")
            refused: list[bytes] = []
            while not refused:  # until all three are there
                client = stack.enter_context(connect_raw(process))
                client.settimeout(0.2)
                try:
                    refused.append(await said(client))
                except TimeoutError:
                    client.close()
            assert b"C53300\0" in refused[0]
        routings.become(instances[0].route(writer=True))
        assert set(await asyncio.gather(*waiting)) == {"db-1"}
        assert await process.instance() == "db-1"


async def test_a_client_that_hangs_up_frees_its_slot(instances: Instances, tmp_path: Path) -> None:
    async with endpoints(tmp_path, arguments=("--max-waiting", "1")) as (process, routings):
        for count in range(1, 6):
            with connect_raw(process):
                await process.logged("connections wait", count)
            await process.logged("no connections wait", count)
        waiting = asyncio.create_task(process.instance())
        await process.logged("connections wait", 6)
        routings.become(instances[0].route(writer=True))
        assert await waiting == "db-1"


async def test_the_last_routing_stands_without_a_control_plane(
    instances: Instances, tmp_path: Path
) -> None:
    one, two, _three = instances
    routings = Routings()  # type: ignore[abstract]
    routings.become(one.route(writer=True))
    async with control_plane(routings) as (address, server):
        process = EndpointsProcess(tmp_path / "log", address)
        try:
            await process.logged("routing changed")
            assert await process.instance() == "db-1"
            await server.stop(None)
            await process.logged("the control plane is down; keeping its last routing")
            assert await process.instance() == "db-1"
            routings.become(two.route(writer=True))
            async with control_plane(routings, int(address.rpartition(":")[2])):
                await process.logged("routing changed", 2)
                assert await process.instance() == "db-2"
        finally:
            await process.end(signal.SIGKILL)


async def test_an_invalid_routing_is_ignored(instances: Instances, tmp_path: Path) -> None:
    one, two, _three = instances
    async with endpoints(tmp_path, one.route(writer=True)) as (process, routings):
        routings.become(nobody("db-7", writer=True), nobody("db-8", writer=True))
        await process.logged("the control plane is down; keeping its last routing")
        assert await process.instance() == "db-1"
        routings.become(two.route(writer=True))
        await process.logged("routing changed", 2)
        assert await process.instance() == "db-2"


async def test_a_shutdown_refuses_waiting_connections(instances: Instances, tmp_path: Path) -> None:
    async with endpoints(tmp_path, instances[1].route()) as (process, _routings):
        session = await process.connect(reader=True)
        with (
            # First, so that it is accepted once the other waits: the backlog gets a reset.
            socket.create_connection((HOST, process.writer_port), timeout=TIMEOUT_S) as silent,
            connect_raw(process) as waiting,
        ):
            await process.logged("connections wait")
            assert await process.end(signal.SIGTERM) == 0
            assert b"C57P03\0" in await said(waiting)
            assert await said(silent) == b""
        assert await name_of(session) == "db-2"
        await session.close()
        with pytest.raises(ConnectionRefusedError):
            connect_raw(process)


async def test_a_taken_port_is_reported(tmp_path: Path) -> None:
    async with endpoints(tmp_path) as (process, _routings):
        second = EndpointsProcess(
            tmp_path / "second", "127.0.0.1:1", "--writer-port", str(process.writer_port)
        )
        assert await asyncio.to_thread(second.wait) == 1
        assert "cannot listen" in second.events()[-1]["why"]
