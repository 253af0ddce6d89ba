"""Goal: no process answers a peer without the cluster's certificate; clients can verify TLS.

Method: a default cluster, with unauthorized peers at every kind of port, and a storage node that
tries to join. Client TLS itself is tested with the shim and the endpoints.
"""

from __future__ import annotations

import asyncio
import shutil
import socket
import ssl
import subprocess
import sys
import tempfile
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import suppress
from enum import Enum
from pathlib import Path
from typing import Any

import grpc
import psycopg
import pytest
from grpc import aio

from boreal import __version__
from boreal.names import HOST
from boreal.rpc.edge import volume_ref
from boreal.rpc.frames import FrameReader, frame
from boreal.rpc.generated import (
    compute_pb2,
    compute_pb2_grpc,
    control_pb2,
    control_pb2_grpc,
    storage_pb2,
    storage_pb2_grpc,
)
from boreal.rpc.identity import PEER_NAME, Identity
from boreal.security.certificates import issue
from boreal.types import VolumeId
from lab.workloads.ledger_run import LedgerRun
from tests.e2e.local import LocalCluster
from tests.e2e.shared_cluster import SharedCluster
from tests.support.ports import free_ports
from tests.support.waiting import TIMEOUT_S, until

READERS = 2
"""The most in this suite, so that this module, which ends the shared fleet, runs last."""


@pytest.fixture(name="cluster", scope="module")
def _cluster(cluster: LocalCluster, shared_cluster: SharedCluster) -> Iterator[LocalCluster]:
    yield cluster
    shared_cluster.discard()  # it may be without TLS


@pytest.fixture(scope="module")
def foreign() -> Iterator[Path]:
    """An identity of another cluster."""
    directory = Path(tempfile.mkdtemp(prefix="boreal-foreign-"))
    issue(directory, ["sn-9"])
    yield directory / "sn-9"
    shutil.rmtree(directory)


class Intruder(Enum):
    """The kinds of peer without a valid certificate."""

    PLAIN = "unencrypted"
    NAMELESS = "TLS without a certificate"
    FOREIGN = "a certificate of another authority"
    POSTGRESQL = "what PostgreSQL's account can read"


# --- gRPC ----------------------------------------------------------------------------------------

_THIS_RELEASE = ("grpc.primary_user_agent", f"boreal/{__version__}")
Call = Callable[[aio.Channel], Awaitable[Any]]
_EVERY_SERVICE: Mapping[str, Call] = {
    "Control": lambda channel: control_pb2_grpc.ControlStub(channel).GetStatus(
        control_pb2.GetClusterStatusRequest(), timeout=TIMEOUT_S
    ),
    "Compute": lambda channel: compute_pb2_grpc.ComputeStub(channel).GetStatus(
        compute_pb2.GetComputeStatusRequest(), timeout=TIMEOUT_S
    ),
    "StorageLog": lambda channel: storage_pb2_grpc.StorageLogStub(channel).GetPosition(
        storage_pb2.GetPositionRequest(), timeout=TIMEOUT_S
    ),
    "Bundles": lambda channel: storage_pb2_grpc.BundlesStub(channel).GetManifest(
        storage_pb2.GetManifestRequest(), timeout=TIMEOUT_S
    ),
    "StoragePages": lambda channel: storage_pb2_grpc.StoragePagesStub(channel).GetIndexState(
        storage_pb2.GetIndexStateRequest(), timeout=TIMEOUT_S
    ),
}


def port_of(cluster: LocalCluster, service: str) -> int:
    config = cluster.config
    node = config.fleet.storage[0]
    return {
        "Control": config.fleet.control_port,
        "Compute": config.compute[0].agent_port,
        "StorageLog": node.log_port,
        "Bundles": node.log_port,
        "StoragePages": node.pages_port,
    }[service]


def credentials(cluster: LocalCluster, foreign: Path, who: Intruder) -> grpc.ChannelCredentials:
    authority = (cluster.directory / "tls" / "ca.crt").read_bytes()
    if who is Intruder.NAMELESS:
        return grpc.ssl_channel_credentials(authority)
    certificate, key = (path.read_bytes() for path in shown_by(cluster, foreign, who))
    return grpc.ssl_channel_credentials(authority, key, certificate)


def shown_by(cluster: LocalCluster, foreign: Path, who: Intruder) -> tuple[Path, Path]:
    """Certificate and key."""
    if who is Intruder.POSTGRESQL:
        (key,) = (cluster.directory / "db-1" / "run").glob("*.key")
        return key.with_suffix(".crt"), key
    return foreign / "tls.crt", foreign / "tls.key"


def channel_of(
    cluster: LocalCluster, foreign: Path, port: int, who: Intruder | None
) -> aio.Channel:
    """A channel as the intruder opens it, or as the cluster's own do."""
    address = f"{HOST}:{port}"
    if who is Intruder.PLAIN:
        return aio.insecure_channel(address)
    own = Identity.load(cluster.config.fleet.command_tls_dir).channel_credentials()
    options = [("grpc.ssl_target_name_override", PEER_NAME), _THIS_RELEASE]
    shown = credentials(cluster, foreign, who) if who else own
    return aio.secure_channel(address, shown, options=options)


@pytest.mark.parametrize("service", _EVERY_SERVICE)
async def test_no_service_answers_an_intruder(
    cluster: LocalCluster, foreign: Path, service: str
) -> None:
    port = port_of(cluster, service)
    for who in Intruder:
        async with channel_of(cluster, foreign, port, who) as channel:
            with pytest.raises(aio.AioRpcError) as refused:
                await _EVERY_SERVICE[service](channel)
        assert refused.value.code() is grpc.StatusCode.UNAVAILABLE, who
        assert refused.value.trailing_metadata() in (None, ()), "a handler was asked"
    async with channel_of(cluster, foreign, port, None) as channel:
        try:
            await _EVERY_SERVICE[service](channel)
        except aio.AioRpcError as error:  # the handler's: there is no such volume
            trailing: Any = error.trailing_metadata()
            assert "boreal-error-bin" in dict(trailing)


async def test_ours_do_not_answer_to_an_impostor(cluster: LocalCluster, foreign: Path) -> None:
    """A server of another authority is not told anything either."""
    server = aio.server()
    port = server.add_secure_port(f"{HOST}:0", Identity.load(foreign).server_credentials())
    await server.start()
    async with channel_of(cluster, foreign, port, None) as channel:
        with pytest.raises(aio.AioRpcError) as refused:
            await _EVERY_SERVICE["Control"](channel)
    assert refused.value.code() is grpc.StatusCode.UNAVAILABLE
    await server.stop(None)


# --- framed streams -------------------------------------------------------------------------------


def context_of(cluster: LocalCluster, foreign: Path, who: Intruder | None) -> ssl.SSLContext:
    if who is None:
        return Identity.load(cluster.config.fleet.command_tls_dir).client_context()
    context = ssl.create_default_context(cafile=str(cluster.directory / "tls" / "ca.crt"))
    if who is not Intruder.NAMELESS:
        context.load_cert_chain(*shown_by(cluster, foreign, who))
    return context


def answer(port: int, request: bytes, context: ssl.SSLContext | None) -> bytes:
    """A framed stream's reply to a request: one message, or whatever came before it closed."""
    frames, received = FrameReader("test"), b""
    with (
        suppress(ConnectionError, ssl.SSLError),
        socket.create_connection((HOST, port), timeout=TIMEOUT_S) as plain,
    ):
        lane = context.wrap_socket(plain, server_hostname=PEER_NAME) if context else plain
        with lane:
            lane.sendall(request)
            while data := lane.recv(4096):
                received += data
                if next(iter(frames.feed(data)), None) is not None:
                    break
    return received


def test_no_framed_stream_answers_an_intruder(cluster: LocalCluster, foreign: Path) -> None:
    node = cluster.config.fleet.storage[0]
    volume = volume_ref(VolumeId("vol-nobodys"), 1)
    append = storage_pb2.AppendRequest(volume=volume, data=b"log")
    get = storage_pb2.GetPagesRequest(volume=volume, count=1)
    pages = storage_pb2.PageCall(call=1, get=get, within_ms=1000)
    for port, message in ((node.frames_port, append), (node.page_frames_port, pages)):
        request = frame(message.SerializeToString())
        assert b"UnknownVolume" in answer(port, request, context_of(cluster, foreign, None))
        for who in (Intruder.NAMELESS, Intruder.FOREIGN, Intruder.POSTGRESQL):
            assert answer(port, request, context_of(cluster, foreign, who)) == b"", who
        assert b"UnknownVolume" not in answer(port, request, None)


# --- a process that would join -------------------------------------------------------------------


@pytest.mark.parametrize("security", [pytest.param("insecure", marks=pytest.mark.long), "foreign"])
def test_a_process_without_a_certificate_is_not_taken_in(
    cluster: LocalCluster, foreign: Path, tmp_path: Path, security: str
) -> None:
    ports = zip(
        ("--log-port", "--frames-port", "--pages-port", "--page-frames-port"),
        free_ports(4),
        strict=True,
    )
    said = tmp_path / "log"
    with said.open("wb") as log:
        process = subprocess.Popen(
            [
                *(sys.executable, "-m", "storage_node", "--name=sn-9", "--zone=a"),
                *(f"--data-dir={tmp_path}", f"--control={cluster.config.control_address}"),
                *(f"{option}={port}" for option, port in ports),
                "--insecure" if security == "insecure" else f"--tls-dir={foreign}",
            ],
            stderr=log,
        )
    try:
        until(
            lambda: '"heard": false' in said.read_text(),
            "it to notice that nobody listens",
        )
        assert [node["name"] for node in cluster.status()["storage"]] == [
            f"sn-{number}" for number in range(1, 7)
        ]
    finally:
        process.terminate()
        assert process.wait(30) == 0


def test_commits_go_on_beside_them(cluster: LocalCluster, foreign: Path) -> None:
    """Rejected peers do not delay commits."""
    frames = [node.frames_port for node in cluster.config.fleet.storage]
    with LedgerRun(cluster.dsn) as client:
        for port in frames * 5:
            answer(port, b"", context_of(cluster, foreign, Intruder.FOREIGN))
        client.progress(20)
    assert client.errors == []
    assert client.violations() == []


# --- clients -------------------------------------------------------------------------------------


def test_clients_check_the_name_at_every_address(cluster: LocalCluster, foreign: Path) -> None:
    authority = str(cluster.directory / "tls" / "ca.crt")
    for dsn in (cluster.dsn, cluster.reader_dsn, cluster.dsn_of("db-2")):
        for host in ("127.0.0.1", "localhost"):
            with cluster.connect(
                dsn, host=host, sslmode="verify-full", sslrootcert=authority
            ) as session:
                assert session.pgconn.ssl_in_use
                assert session.execute("select 1").fetchone() == (1,)
        with cluster.connect(dsn) as session:
            assert session.pgconn.ssl_in_use  # as libpq prefers
        with pytest.raises(psycopg.OperationalError, match="no encryption"):
            cluster.connect(dsn, sslmode="disable")
        with pytest.raises(psycopg.OperationalError, match="certificate verify failed"):
            cluster.connect(dsn, sslmode="verify-full", sslrootcert=str(foreign / "ca.crt"))


def test_the_authority_is_for_all_to_read_and_no_key_is(cluster: LocalCluster) -> None:
    tls = cluster.directory / "tls"
    assert (tls / "ca.crt").stat().st_mode & 0o777 == 0o644
    handed_on = list(cluster.directory.glob("db-*/run/*.key"))
    assert [path.name for path in handed_on] == ["server.key"] * len(cluster.instances)
    keys = [*tls.rglob("*.key"), *handed_on]
    assert {key.parent.name for key in keys} >= {*cluster.config.names, "boreal"}
    assert {key.stat().st_mode & 0o777 for key in keys} == {0o600}
    account = cluster.engine.account
    for instance in cluster.instances:
        assert (cluster.directory / instance / "run" / "server.key").stat().st_uid == account.uid
    assert list(cluster.directory.rglob("bundles/**/*.key")) == []


@pytest.mark.long
def test_it_is_turned_off_on_purpose_only(cluster: LocalCluster) -> None:
    """The last of this module: it leaves a cluster without TLS."""
    cluster.query("create table written_with_tls as select 1 as n")
    running = cluster.boreal("up", "--insecure", check=False)
    assert "boreal down" in running
    cluster.boreal("down")
    cluster.up("--insecure")
    with cluster.connect() as session:
        assert not session.pgconn.ssl_in_use
        assert session.execute("select n from written_with_tls").fetchone() == (1,)
    cluster.up()
    assert cluster.config.fleet.insecure

    async def asked() -> str:
        async with aio.insecure_channel(cluster.config.control_address, [_THIS_RELEASE]) as channel:
            return str((await _EVERY_SERVICE["Control"](channel)).writer)

    assert asyncio.run(asked()) in cluster.instances
