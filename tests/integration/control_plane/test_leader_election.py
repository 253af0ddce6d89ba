"""Leader election: one control plane leads, and its successor knows all it decided.

Method: real control planes on a real etcd. Leaders are killed, frozen and woken, and etcd is
killed. The test simulates the cluster's members.
"""

from __future__ import annotations

import asyncio
import os
import signal
import socket
import sqlite3
import sys
from collections.abc import AsyncIterator, Iterator
from contextlib import (
    AsyncExitStack,
    ExitStack,
    asynccontextmanager,
    closing,
    contextmanager,
    suppress,
)
from dataclasses import dataclass, replace
from pathlib import Path

import grpc
import pytest

from boreal.concurrency.waiting import wait_until
from boreal.errors import BadUsage, Refused, Unreachable
from boreal.local.ports import is_free
from boreal.rpc.edge import open_channel
from boreal.rpc.generated import compute_pb2, control_pb2, etcd_pb2, etcd_pb2_grpc
from boreal.rpc.generated.catalog_pb2 import ClusterSpec
from control_plane.ha import etcd as etcd_client
from control_plane.ha.etcd import EtcdAddress
from control_plane.ha.etcd_backend import MAX_BYTES, STORE, EtcdBackend
from control_plane.ha.leader_election import Leadership, attempt
from control_plane.ha.state_export import export_state
from tests.integration.control_plane.test_control_process import answers, control_process
from tests.support.control_plane.members import Members, catalog_copies, ordered
from tests.support.ports import free_ports
from tests.support.services import needs
from tests.support.waiting import TIMEOUT_S, until, until_async

Process = asyncio.subprocess.Process

needs_etcd = needs("etcd")


@dataclass
class Etcd:
    directory: Path
    client: int
    peer: int
    process: Process | None = None

    async def start(self, *options: str) -> None:
        client, peer = (f"http://127.0.0.1:{port}" for port in (self.client, self.peer))
        self.process = await asyncio.create_subprocess_exec(
            *("etcd", f"--data-dir={self.directory}", "--log-level=error"),
            *(f"--listen-client-urls={client}", f"--advertise-client-urls={client}"),
            *(f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}"),
            f"--initial-cluster=default={peer}",
            *options,
        )

    async def kill(self) -> None:
        if self.process is not None and self.process.returncode is None:
            self.process.kill()
            await self.process.wait()


@asynccontextmanager
async def control_plane(
    directory: Path, port: int, etcd: Etcd, *options: str
) -> AsyncIterator[Process]:
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "control_plane", "--insecure", f"--port={port}"),
        *(f"--data-dir={directory}", f"--state=etcd://127.0.0.1:{etcd.client}/test", *options),
    )
    try:
        yield process
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()


@asynccontextmanager
async def members_at(ports: list[int]) -> AsyncIterator[Members]:
    address = ",".join(f"127.0.0.1:{port}" for port in ports)
    async with open_channel(address) as channel, catalog_copies(channel):
        members = Members(channel)
        async with asyncio.timeout(TIMEOUT_S):
            while not await answers(members):
                await asyncio.sleep(0.05)
        yield members


async def closed(port):
    await asyncio.to_thread(until, lambda: is_free(port), "the former leader to close its port")


@pytest.fixture
async def etcd(tmp_path: Path) -> AsyncIterator[Etcd]:
    client, peer = free_ports(2)
    found = Etcd(tmp_path / "etcd", client, peer)
    await found.start()
    yield found
    await found.kill()


@needs_etcd
async def test_the_next_leader_knows_what_the_last_one_decided(tmp_path: Path, etcd: Etcd) -> None:
    ports = free_ports(2)
    async with AsyncExitStack() as stack:
        first = await stack.enter_async_context(control_plane(tmp_path / "1", ports[0], etcd))
        async with members_at(ports) as members:
            await stack.enter_async_context(control_plane(tmp_path / "2", ports[1], etcd))
            await members.serving()
            await members.catalog.create(ClusterSpec(name="dev"))
            before = await members.status()
            first.kill()
        async with members_at(ports) as members:
            after = await members.status()
            assert (after.writer, after.volume) == ("db-1", before.volume)
            assert after.pid != before.pid
            listed = await members.stub.ListClusters(control_pb2.ListClustersRequest())
            assert [each.name for each in listed.clusters] == ["main", "dev"]


@needs_etcd
async def test_a_shared_state_comes_back_to_a_file(tmp_path: Path, etcd: Etcd) -> None:
    """At any step where it may have been interrupted, too."""
    port, alone = free_ports(2)
    async with control_plane(tmp_path / "1", port, etcd), members_at([port]) as members:
        await members.serving()
        await members.catalog.create(ClusterSpec(name="dev"))
        before = await members.status()
        address = EtcdAddress.parse(f"etcd://127.0.0.1:{etcd.client}/test")
        with pytest.raises(BadUsage, match="leads; stop all"):
            await asyncio.to_thread(export_state, address, None, tmp_path)
    home = tmp_path / "2"

    def fail_half_way(backend: EtcdBackend) -> None:
        backend.remove(Path("clusters"))
        raise InterruptedError

    with pytest.MonkeyPatch.context() as patched:
        patched.setattr(EtcdBackend, "clear", fail_half_way)
        with pytest.raises(InterruptedError):
            await asyncio.to_thread(_once_nobody_leads, address, home)
    await asyncio.to_thread(export_state, address, None, home)
    async with control_process(home, alone, signal.SIGTERM) as after:
        assert (await after.status()).volume == before.volume
        listed = await after.stub.ListClusters(control_pb2.ListClustersRequest())
        assert [each.name for each in listed.clusters] == ["main", "dev"]
    with pytest.raises(BadUsage, match="no control plane has kept"):
        await asyncio.to_thread(export_state, address, None, tmp_path / "3")


def _once_nobody_leads(address: EtcdAddress, home: Path) -> None:
    """The lease of a leader that was killed ends by itself."""

    def tried() -> bool:
        try:
            export_state(address, None, home)
        except BadUsage:
            return False
        return True

    wait_until(tried, timeout_s=TIMEOUT_S, otherwise=lambda: AssertionError("somebody leads"))


@needs_etcd
async def test_a_leader_that_slept_decides_nothing_and_stands_by(
    tmp_path: Path, etcd: Etcd
) -> None:
    ports = free_ports(2)
    async with AsyncExitStack() as stack:
        first = await stack.enter_async_context(control_plane(tmp_path / "1", ports[0], etcd))
        async with members_at(ports[:1]) as members:
            await members.serving()
        first.send_signal(signal.SIGSTOP)
        second = await stack.enter_async_context(control_plane(tmp_path / "2", ports[1], etcd))
        async with members_at(ports[1:]) as members:
            await members.all_storage()
            members.one.incarnation = "db-1 last"
            await members.one.report(compute_pb2.WAITING)
            await until_async(lambda: ordered(members.one, control_pb2.Order.WRITE))
            order = await members.one.report()
            assert order.volume.epoch == 3
            first.send_signal(signal.SIGCONT)
            await closed(ports[0])
            assert (await members.one.report()) == order
        second.kill()
        async with members_at(ports[:1]) as members:
            status = await members.status()
            assert status.pid == first.pid
            assert status.volume.epoch >= order.volume.epoch


@needs_etcd
async def test_without_etcd_there_is_no_leader_and_no_state_is_lost(
    tmp_path: Path, etcd: Etcd
) -> None:
    ports = free_ports(1)
    async with control_plane(tmp_path / "1", ports[0], etcd) as process:
        async with members_at(ports) as members:
            await members.serving()
            before = await members.status()
        await etcd.kill()
        await closed(ports[0])
        await etcd.start()
        async with members_at(ports) as members:
            after = await members.status()
            assert (after.writer, after.volume) == (before.writer, before.volume)
        process.send_signal(signal.SIGTERM)
        assert await process.wait() == 0


@needs_etcd
@pytest.mark.long
async def test_silent_members_do_not_cost_the_lease(etcd: Etcd) -> None:
    def lead(prefix):
        with suppress(Unreachable):  # etcd is starting
            found = attempt(replace(address, prefix=prefix), client, "me", "")
            return isinstance(found, Leadership) and found

    with ExitStack() as stack:
        silent = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(3)]
        ports = [etcd.client, *(each.getsockname()[1] for each in silent)]
        address = EtcdAddress.parse("etcd://" + ",".join(f"127.0.0.1:{port}" for port in ports))
        client, lost = stack.enter_context(closing(etcd_client.Etcd(address, None))), []
        until(lambda: not is_free(etcd.client) and lead("started/"), "etcd")
        kept = lead("kept/")
        assert lead("expiring/")
        client.prefer(address.members[1])
        kept.keep(lost.append)
        stack.callback(kept.resign)

        until(lambda: lead("expiring/"), "a younger lease to expire")

        assert not lead("kept/")
        assert lost == []


@needs_etcd
async def test_it_goes_on_with_what_it_had_alone(tmp_path: Path, etcd: Etcd) -> None:
    (port,) = free_ports(1)
    async with control_process(tmp_path / "1", port, signal.SIGKILL) as members:
        await members.serving()
        await members.catalog.create(ClusterSpec(name="dev"))
        before = await members.status()
    stranger = control_plane(tmp_path / "2", port, etcd, "--founder=another-host")
    async with stranger, open_channel(f"127.0.0.1:{port}") as channel:
        await asyncio.sleep(1)  # as long as it would take to lead
        assert not await answers(Members(channel))
    for directory in ("1", "3"):
        async with control_plane(tmp_path / directory, port, etcd), members_at([port]) as members:
            after = await members.status()
            assert (after.writer, after.volume) == (before.writer, before.volume)
            listed = await members.stub.ListClusters(control_pb2.ListClustersRequest())
            assert [each.name for each in listed.clusters] == ["main", "dev"]


class _Forgetful(etcd_client.Etcd):
    """Every answer is lost once: all is asked twice."""

    def transact(self, request: etcd_pb2.TxnRequest) -> etcd_pb2.TxnResponse:
        super().transact(request)
        return super().transact(request)


@needs_etcd
async def test_a_change_that_is_asked_for_twice_is_made_once(tmp_path: Path, etcd: Etcd) -> None:
    address = EtcdAddress.parse(f"etcd://127.0.0.1:{etcd.client}")

    def connect() -> etcd_client.Etcd:
        return _Forgetful(address, None)

    lost: list[str] = []
    leader = await asyncio.to_thread(attempt, address, connect(), "me", "")
    assert isinstance(leader, Leadership)
    backend = EtcdBackend(connect(), address.prefix, leader.guard, lost.append)
    backend.fill(tmp_path / "one", tmp_path / "nothing")
    for content in (b"1", b"2"):
        backend.put(Path("a/b"), content)
    backend.put(Path("a/c"), b"3")
    backend.move(Path("a"), Path("d"))
    backend.put(Path("e/f"), b"4")
    backend.remove(Path("e"))
    again = EtcdBackend(connect(), address.prefix, leader.guard, lost.append)
    again.fill(tmp_path / "two", tmp_path / "nothing")
    found = {path.name: path.read_bytes() for path in (tmp_path / "two").glob("*/*")}
    assert found == {"b": b"2", "c": b"3"}
    assert not lost
    again.put(Path("d/b"), b"6")
    with pytest.raises(Refused, match="another control plane leads"):
        backend.put(Path("d/b"), b"5")
    assert lost
    leader.resign()


def client_of(etcd: Etcd) -> etcd_client.Etcd:
    client = etcd_client.Etcd(EtcdAddress.parse(f"etcd://127.0.0.1:{etcd.client}"), None)

    def is_up() -> bool:
        try:
            client.transact(etcd_pb2.TxnRequest())
        except Unreachable:
            return False
        return True

    wait_until(is_up, timeout_s=TIMEOUT_S, otherwise=lambda: AssertionError("etcd is not up"))
    return client


@contextmanager
def leading(etcd: Etcd, directory: Path, former: Path | None = None) -> Iterator[EtcdBackend]:
    address, client = EtcdAddress.parse(f"etcd://127.0.0.1:{etcd.client}"), client_of(etcd)
    leader = attempt(address, client, "me", "")
    assert isinstance(leader, Leadership)
    lost: list[str] = []
    leader.keep(lost.append)
    try:
        backend = EtcdBackend(client, address.prefix, leader.guard, lost.append)
        backend.fill(directory, former or directory / "nothing")
        yield backend
    finally:
        leader.resign()
    assert not lost


def put(key: bytes, value: bytes) -> etcd_pb2.TxnRequest:
    operation = etcd_pb2.RequestOp(request_put=etcd_pb2.PutRequest(key=key, value=value))
    return etcd_pb2.TxnRequest(success=[operation])


@needs_etcd
async def test_a_state_beyond_one_reply_and_one_transaction(tmp_path: Path, etcd: Etcd) -> None:
    files = {f"big-{number}": os.urandom(MAX_BYTES - 1000) for number in range(4)}
    files |= {f"small-{number}": b"%d" % number for number in range(70)}
    with leading(etcd, tmp_path / "one") as backend:
        for name, content in files.items():
            backend.put(Path("a", name), content)
        backend.move(Path("a"), Path("b"))
    with leading(etcd, tmp_path / "two"):
        assert {name: (tmp_path / "two/b" / name).read_bytes() for name in files} == files
        assert not (tmp_path / "two/a").exists()


@needs_etcd
@pytest.mark.long
async def test_old_versions_are_compacted(tmp_path: Path, etcd: Etcd) -> None:
    with leading(etcd, tmp_path / "one") as backend:
        for _ in range(8):
            backend.put(Path(STORE), os.urandom(1 << 20))
    early = etcd_pb2.RequestOp(request_range=etcd_pb2.RangeRequest(key=b"any", revision=4))
    with pytest.raises(BadUsage, match="has been compacted"):
        client_of(etcd).transact(etcd_pb2.TxnRequest(success=[early]))


@needs_etcd
async def test_a_full_etcd_is_freed_or_the_remedy_is_named(tmp_path: Path) -> None:
    etcd = Etcd(tmp_path / "etcd", *free_ports(2))
    await etcd.start(f"--quota-backend-bytes={4 << 20}", "--backend-batch-limit=1")
    try:
        with leading(etcd, tmp_path / "one") as backend:
            backend.put(Path(STORE), b"kept")
        with grpc.insecure_channel(f"127.0.0.1:{etcd.client}") as channel:
            never_compacts = etcd_pb2_grpc.KVStub(channel)
            with pytest.raises(grpc.RpcError, match="space exceeded"):
                [never_compacts.Txn(put(b"other", bytes(1 << 18))) for _ in range(100)]
        with leading(etcd, tmp_path / "two") as backend:
            assert (tmp_path / "two" / STORE).read_bytes() == b"kept"
            for _ in range(12):
                backend.put(Path(STORE), os.urandom(1 << 19))
        client = client_of(etcd)
        with pytest.raises(BadUsage, match=r"is full.*--quota-backend-bytes.*alarm disarm"):
            [client.transact(put(b"%d" % number, bytes(1 << 20))) for number in range(100)]
    finally:
        await etcd.kill()


@needs_etcd
async def test_an_interrupted_move_into_etcd_is_completed(tmp_path: Path, etcd: Etcd) -> None:
    former = tmp_path / "former"
    former.mkdir()
    with closing(sqlite3.connect(former / STORE)) as store:
        store.execute("CREATE TABLE kept (one)")
    with leading(etcd, tmp_path / "one") as backend:
        backend.put(Path("clusters/dev/snapshot"), b"")
    with leading(etcd, tmp_path / "two", former):
        assert (tmp_path / "two" / STORE).exists()


@pytest.mark.parametrize(
    ("url", "members", "prefix"),
    [
        ("etcd://a:1", ("a:1",), "boreal/"),
        ("etcds://a:1,b:2/one/two/", ("a:1", "b:2"), "one/two/"),
    ],
)
def test_where_the_state_is(url: str, members: tuple[str, ...], prefix: str) -> None:
    found = EtcdAddress.parse(url)
    assert (found.members, found.prefix) == (members, prefix)
    assert found.encrypted == url.startswith("etcds")


@pytest.mark.parametrize("url", ["", "a:1", "http://a:1", "etcd://", "etcd://a", "etcd://a:1,:2"])
def test_what_is_no_such_place(url: str) -> None:
    with pytest.raises(BadUsage, match="the state is at etcd://"):
        EtcdAddress.parse(url)
