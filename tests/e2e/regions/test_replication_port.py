"""Goal: the replication port serves exactly the linked regions, knows who calls, and tells why a
link does not work; the global endpoint's tunnel follows the primary.

Method: real replicators and endpoints of three regions on scripted control planes, with an echo
server as the writer (tests/support/region_processes.py). test_global_endpoint.py has databases.
"""

import asyncio
import os
import socket
import struct
from contextlib import AsyncExitStack, asynccontextmanager, closing, suppress

import grpc
import pytest
import pytest_asyncio
from grpc import aio

from boreal import __version__
from boreal.errors import BadUsage, BorealError, NotNow, NotWriter, UnknownOutcome, Unreachable
from boreal.names import HOST
from boreal.rpc.edge import calling
from boreal.rpc.generated.region_port_pb2 import Envelope, TunnelFrame
from boreal.rpc.generated.region_port_pb2_grpc import RegionPortStub
from boreal.rpc.identity import PEER_NAME
from tests.support.ports import free_ports
from tests.support.region_processes import GLOBAL_UID, STARTUP, Region
from tests.support.waiting import TIMEOUT_S, until_async

pytestmark = pytest.mark.asyncio(loop_scope="module")

MIB = 2**20


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def running(tmp_path_factory):
    directory = tmp_path_factory.mktemp("regions")
    regions = [Region(directory, name) for name in ("us-west-2", "us-east-2", "eu-west-1")]
    async with AsyncExitStack() as stack:
        for region in regions:
            await stack.enter_async_context(region)
        await asyncio.gather(*(region.start() for region in regions))
        await asyncio.gather(*(region.start_endpoints() for region in regions))
        yield regions


@pytest_asyncio.fixture(loop_scope="module")
async def regions(running):
    """All linked with each other, and members of a global cluster whose primary is the first."""
    for region in running:
        await region.link(*(other.invitation() for other in running if other is not region))
        await region.join(running[0], *running)
        region.route(writer=region is running[0])
        region.received.clear()
    return running


async def failure(region, other, text):
    """Wait until a message fails with `text`. One that is under way may fail differently."""

    async def fails():
        try:
            await region.send(other, b"hello")
        except BorealError as error:
            return error if text in error.message else None

    return await until_async(fails, text, timeout_s=60)


async def answers(region, other):
    async def attempt():
        with suppress(Unreachable, UnknownOutcome):
            return await region.send(other, b"hello")

    return await until_async(attempt)


def channel_to(region, shown, files=("tls.key", "tls.crt")):
    """A channel to the replication port with a certificate of the region `shown`."""
    key, certificate = ((shown.identity.directory / name).read_bytes() for name in files)
    credentials = grpc.ssl_channel_credentials(region.identity.authority, key, certificate)
    options = [("grpc.ssl_target_name_override", PEER_NAME), ("grpc.use_local_subchannel_pool", 1)]
    options.append(("grpc.primary_user_agent", f"boreal/{__version__}"))
    return aio.secure_channel(f"{HOST}:{region.region_port}", credentials, options=options)


def is_open(port):
    with socket.socket() as probe:
        return probe.connect_ex((HOST, port)) == 0


@asynccontextmanager
async def session(region, port=None, first=STARTUP):
    reader, writer = await asyncio.open_connection(HOST, port or region.global_port)
    with closing(writer):
        writer.write(first)
        yield reader, writer
        writer.transport.abort()


async def echoes(reader, writer):
    writer.write(b"ping\n")
    return await reader.readline() == b"ping\n"


async def hang_up(reader, writer):
    with closing(writer), suppress(OSError):
        await reader.read(16)


async def has_ended(reader):
    with suppress(ConnectionError):
        return await reader.read() == b""
    return True


# --- the port ------------------------------------------------------------------------------------


async def test_the_signature_says_who_calls_and_only_the_body_travels(regions):
    west, east, europe = regions
    for caller in (east, europe):
        assert await answers(caller, west) == Envelope(region=west.name, body=b"re: hello")
        assert west.control.messages[-1] == Envelope(
            region=caller.name, body=b"hello", master_password="password of us-west-2"
        )
    async with channel_to(west, europe) as channel:
        await RegionPortStub(channel).Call(Envelope(region=east.name))
    assert west.control.messages[-1].region == europe.name
    with pytest.raises(NotNow, match="as asked"):
        await east.send(west, b"refuse")
    assert west.control.heartbeat.authority == west.identity.authority
    assert west.control.heartbeat.region_address == f"{HOST}:{west.region_port}"


async def test_other_certificates_are_refused(regions):
    west, east, europe = regions
    await west.link(east.invitation())
    heard = len(west.control.messages)
    for shown in ((europe,), (west,), (east, ("server.key", "server.crt"))):
        async with channel_to(west, *shown) as channel:
            with pytest.raises(aio.AioRpcError) as refused:
                await RegionPortStub(channel).Call(Envelope())
        assert refused.value.code() is grpc.StatusCode.UNAVAILABLE
    assert len(west.control.messages) == heard


async def test_one_authority_for_two_regions_identifies_neither(regions):
    west, east, europe = regions
    await answers(east, west)
    await west.link(east.invitation(), europe.invitation(authority=east.identity.authority))
    await failure(east, west, "have one certificate authority")


async def test_unlinking_ends_that_regions_streams_and_no_others(regions):
    west, east, europe = regions
    async with session(east) as staying, session(europe) as (reader, _):
        assert await staying[0].readline() == await reader.readline() == b"us-west-2\n"
        hanging = asyncio.create_task(europe.send(west, b"hang"))
        await until_async(lambda: any(each.body == b"hang" for each in west.control.messages))
        await west.link(east.invitation())
        assert await has_ended(reader)
        with pytest.raises(BadUsage, match="no link to this one"):
            await hanging
        with pytest.raises(BadUsage, match="no link to this one"):  # on the old connection
            await europe.send(west, b"hello")
        await west.link(east.invitation(), europe.invitation(round_trip_ms=5))
        assert await echoes(*staying)


async def test_the_port_is_open_only_with_links_and_waits_while_it_is_taken(regions):
    west, east, _ = regions
    await west.link()
    await until_async(lambda: not is_open(west.region_port))
    await failure(east, west, "a link must be made in both regions")
    with socket.create_server((HOST, west.region_port)):
        await west.link(east.invitation())
        log = west.directory / "replicator.log"
        await until_async(lambda: "is the port taken" in log.read_text())
    await answers(east, west)


@pytest.mark.parametrize("round_trip_ms", [0, pytest.param(20, marks=pytest.mark.long)])
async def test_a_link_that_does_not_work_says_why(regions, round_trip_ms):
    west, east, europe = regions
    await west.link(europe.invitation())
    await east.link()  # closes its connections
    other = await asyncio.start_server(hang_up, HOST, other_port := free_ports(1)[0])
    west.callback(other.close)
    for changes, text in (
        ({}, "refuses this region's certificate"),
        ({"address": f"{HOST}:{free_ports(1)[0]}"}, "nothing listens there"),
        ({"address": f"{HOST}:{europe.region_port}"}, "certificate there is not of that region"),
        ({"address": f"{HOST}:{other_port}"}, "is no replication port"),
        ({"address": "nonsense"}, "write HOST:PORT"),
        ({"authority": b"nonsense"}, "is no certificate"),
    ):
        await east.link(west.invitation(round_trip_ms=round_trip_ms, **changes))
        await failure(east, west, text)


async def test_a_fleet_without_tls_cannot_use_links(regions, tmp_path):
    async with Region(tmp_path, "sa-east-1", insecure=True) as plain:
        await plain.start()
        await plain.link(regions[0].invitation())
        await failure(plain, regions[0], "--insecure")
        assert not plain.control.heartbeat.region_address
        assert not is_open(plain.region_port)


@pytest.mark.long
async def test_calls_end_when_the_other_region_freezes_and_work_after_its_restart(regions):
    west, east, _ = regions
    await answers(east, west)
    west.replicator.suspend()
    with pytest.raises(UnknownOutcome, match="broke"):
        await east.send(west, b"hello")
    west.kill_replicator()
    west.start_replicator()
    await answers(east, west)


# --- the tunnel ----------------------------------------------------------------------------------


async def test_a_delayed_tunnel_carries_every_byte_and_the_eof(regions):
    west, east, _ = regions
    await east.link(west.invitation(round_trip_ms=80))
    clock, data = asyncio.get_running_loop().time, os.urandom(24 * MIB)
    async with session(east) as (reader, writer):
        assert await reader.readline() == b"us-west-2\n"
        began = clock()
        assert await echoes(reader, writer)
        assert clock() - began >= 0.075
        writer.write(data)
        writer.write_eof()
        assert await reader.read() == data
    await until_async(lambda: west.open_connections == 0)


async def test_a_client_that_does_not_read_is_stopped_and_stops_nobody_else(regions):
    west, east, _ = regions
    async with session(east) as (reader, writer), session(east) as other:
        assert await reader.readline() == await other[0].readline()
        sent = 0
        with suppress(TimeoutError):
            while sent < 512 * MIB:
                writer.write(bytes(MIB))
                sent += MIB
                await asyncio.wait_for(writer.drain(), 1)
        assert sent < 160 * MIB, "the kernel's and gRPC's windows of eight hops"
        assert await echoes(*other)
        await answers(east, west)
        assert await reader.readexactly(sent) == bytes(sent)


async def test_sessions_end_when_the_primary_moves_and_waiting_ones_follow(regions):
    west, east, europe = regions
    async with AsyncExitStack() as stack:
        old = [await stack.enter_async_context(session(each)) for each in regions]
        for reader, _ in old:
            assert await reader.readline() == b"us-west-2\n"
        west.route(writer=False)
        await until_async(lambda: west.endpoints.events()[-1].get("readers") == ["db-1"])
        new = [await stack.enter_async_context(session(each)) for each in regions]
        await until_async(lambda: west.endpoints.events()[-1]["event"] == "connections wait")
        for region in regions:
            await region.join(europe, *regions)
        europe.route(writer=True)
        for reader, _ in old:
            assert await has_ended(reader)
        for reader, writer in new:
            assert await reader.readline() == b"eu-west-1\n"
            assert await echoes(reader, writer)
    assert not east.received


async def test_a_cancel_request_reaches_the_primary_once(regions):
    west, east, _ = regions

    async def knows_the_primary():  # the endpoints end their tunnels when they learn of a move
        async with session(east, east.endpoints.writer_port) as (reader, _):
            return west.name.encode() in await reader.read()

    await until_async(knows_the_primary, "the endpoints to know the primary")
    cancel = struct.pack("!IIII", 16, 80877102, 42, 7)
    async with session(east, first=cancel) as (reader, _):
        assert await reader.read() == b""
    assert (west.received, east.received) == ([cancel], [])


async def test_only_a_member_reaches_the_writer_and_only_at_the_primary(regions):
    west, east, europe = regions
    async with session(europe) as (reader, _):
        await reader.readline()
        await west.join(west, west, east)
        assert await has_ended(reader)
    for region, shown, uid in (
        (west, europe, GLOBAL_UID),
        (west, east, "g-2"),
        (east, west, GLOBAL_UID),
    ):
        async with channel_to(region, shown) as channel:
            call = RegionPortStub(channel).Connect(iter([TunnelFrame(global_uid=uid)]))
            with pytest.raises(NotWriter), calling("it", "Connect"):
                await asyncio.wait_for(call.read(), TIMEOUT_S)


@pytest.mark.long
async def test_endpoints_that_lead_nowhere_say_why(regions, tmp_path):
    west, east, europe = regions
    async with session(east, east.endpoints.writer_port) as (reader, _):
        assert b"read-only secondary" in await reader.read()
    await europe.join(west)
    async with Region(tmp_path, "sa-east-1") as unlinked:
        await unlinked.start()
        await unlinked.start_endpoints("--patience=1")
        await unlinked.join(west, west, unlinked)
        for region, text in ((europe, b"no member"), (unlinked, b"no link to us-west-2")):
            async with session(region) as (reader, _):
                assert text in await reader.read()
