"""The linked regions, and calls to their replication ports (proto/region_port.proto)."""

from __future__ import annotations

import asyncio
import re
import ssl
from collections.abc import Callable, Iterator, Mapping
from contextlib import AsyncExitStack, contextmanager, suppress
from enum import Enum, auto
from typing import Final

import grpc
from grpc import aio

from boreal.errors import BadUsage, UnknownOutcome, Unreachable
from boreal.model.regions import member_region
from boreal.observability import logs
from boreal.rpc.delay import delayed
from boreal.rpc.edge import Keepalive, calling, own_identity
from boreal.rpc.foreign import is_authority, open_foreign_channel
from boreal.rpc.generated import (
    control_pb2,
    region_port_pb2,
    region_port_pb2_grpc,
    regions_pb2,
    replicator_pb2,
)
from boreal.rpc.identity import PEER_NAME, Identity

_ADDRESS: Final = re.compile(r"(?:\[([0-9a-fA-F:.]+)\]|([A-Za-z0-9_.-]{1,253})):([0-9]{1,5})")
_SEND_S: Final = 60.0
_NEW_LINK_S: Final = 2.0
"""How long a message waits for an unknown link, which may not have come by heartbeat yet."""
_RECONNECT_S: Final = 0.7
"""How long to wait for a reconnect. It exceeds gRPC's longest pause between two attempts."""
_DIAGNOSIS_S: Final = 1.0
_MIB: Final = 1024 * 1024

_log = logs.Log()


class Lane(Enum):
    """A kind of traffic. Each has its own TCP connection, so that none queues behind another."""

    CONTROL = auto()
    WAL = auto()
    BULK = auto()
    """The lane for base images and bundles."""
    TUNNEL = auto()


_SILENCE_MS: Final = {Lane.CONTROL: 3000, Lane.WAL: 4000, Lane.BULK: 15_000, Lane.TUNNEL: 8000}
"""The timeout of a keepalive ping, by lane. On a slow link its answer waits behind the lane's
data.
"""
_WINDOW_BYTES: Final = {
    Lane.CONTROL: _MIB,
    Lane.WAL: 4 * _MIB,
    Lane.BULK: 8 * _MIB,
    Lane.TUNNEL: _MIB,
}


def split_address(address: str) -> tuple[str, int]:
    """Split HOST:PORT into its host and port. Raises BadUsage if it has another form."""
    match = _ADDRESS.fullmatch(address)
    if match is None or not 0 < int(match[3]) < 2**16:
        raise BadUsage(f"{address[:80]!r} is no address of a replication port; write HOST:PORT")
    return match[1] or match[2], int(match[3])


class _Peer:
    """The channels to one linked region. Each connects at its first use."""

    def __init__(self, link: regions_pb2.Link, identity: Identity) -> None:
        self.link = link
        self.closed = False
        self._identity = identity
        self._host, self._port = split_address(link.address)
        self._target = f"dns:///{link.address}"
        self._channels: dict[Lane, aio.Channel] = {}
        self._stack = AsyncExitStack()

    async def open(self) -> None:
        """Start the relay that simulates the link's round-trip time, if the link has one."""
        if self.link.round_trip_ms:
            relay = delayed(self._host, self._port, self.link.round_trip_ms / 1000)
            self._target = f"unix-abstract:{await self._stack.enter_async_context(relay)}"

    async def close(self) -> None:
        """End the calls and the connections to this region."""
        self.closed = True
        await self._stack.aclose()

    def channel(self, lane: Lane) -> aio.Channel:
        """Return the gRPC channel for `lane`, and create it at its first use."""
        if lane not in self._channels:
            silence_ms = _SILENCE_MS[lane] + 2 * self.link.round_trip_ms
            self._channels[lane] = channel = open_foreign_channel(
                self._target,
                self._identity,
                self.link.authority,
                Keepalive(ask_after_ms=1000, give_up_after_ms=silence_ms),
                _WINDOW_BYTES[lane],
            )
            self._stack.push_async_callback(channel.close, None)
        return self._channels[lane]

    def is_connected(self, lane: Lane) -> bool:
        """Whether the channel of `lane` has a connection."""
        return not self.closed and self.channel(lane).get_state() is grpc.ChannelConnectivity.READY

    async def await_reconnect(self, lane: Lane) -> None:
        """Give a failed channel one more attempt: its failure may be out of date."""
        channel, failed = self.channel(lane), grpc.ChannelConnectivity.TRANSIENT_FAILURE
        with suppress(TimeoutError):
            async with asyncio.timeout(_RECONNECT_S + 3 * self.link.round_trip_ms / 1000):
                # Polled, because gRPC keeps a cancelled watch until the state changes.
                while not self.closed and channel.get_state() is failed:
                    await asyncio.sleep(0.02)

    async def diagnose(self) -> str:
        """Probe the region's replication port, and return why it cannot be used, with a remedy.

        gRPC reports most causes alike.
        """
        one_sided = f"a link must be made in both regions, so link {self.link.region} to this one"
        try:
            async with asyncio.timeout(_DIAGNOSIS_S):
                accepted = await self._handshake()
        except ConnectionRefusedError:
            why = (
                "nothing listens there: start that region if it is down, and check the address; "
                f"if this link is new, note that {one_sided}"
            )
        except ssl.SSLCertVerificationError as error:
            why = (
                f"the certificate there is not of that region ({error.verify_message}); check the "
                "address, or link the regions again"
            )
        except ssl.SSLError, ConnectionResetError:
            why = "what listens there is no replication port; check the address"
        except TimeoutError:
            why = "it does not answer; check the address, the network and any firewall"
        except (OSError, UnicodeError) as error:
            why = f"{error}; check the address and the network"
        else:
            refused = f"it refuses this region's certificate; {one_sided}"
            why = "the connection was lost a moment ago" if accepted else refused
        return why

    async def _handshake(self) -> bool:
        """Connect with TLS, and return whether the server takes this region's certificate."""
        context = self._identity.foreign_client_context(self.link.authority)
        context.set_alpn_protocols(["h2"])
        reader, writer = await asyncio.open_connection(
            self._host, self._port, ssl=context, server_hostname=PEER_NAME
        )
        try:
            # In TLS 1.3 a refusal comes after the client's handshake; else HTTP/2's settings do.
            return bool(await reader.read(1))
        except OSError:
            return False
        finally:
            writer.transport.abort()


class Links:
    """The links to other regions and the local members of global clusters, from the control
    plane.
    """

    def __init__(self) -> None:
        self.region = ""
        """The name of the local region; empty until the control plane has answered."""
        self.authorities: Mapping[str, bytes] = {}
        """The certificate authorities of the linked regions, by region."""
        self.members: Mapping[tuple[str, str], replicator_pb2.MemberTask] = {}
        """The tasks of this fleet's global cluster members, by the global cluster's uid and their
        region.
        """
        self.loopback: aio.Channel | None = None
        """The channel to this replicator's own server, from which a read replica in SAME_REGION
        copies.
        """
        self._peers: dict[str, _Peer] = {}
        self._unusable: dict[str, str] = {}
        """The reason why each unusable link cannot be opened, by region."""
        self._changed = asyncio.Event()

    async def update(self, response: control_pb2.ReplicatorHeartbeatResponse) -> None:
        """Update the links and members from a heartbeat response. Calls on an unchanged link go
        on.
        """
        links = {link.region: link for link in response.links}
        peers, self._unusable = {}, {}
        for region, link in links.items():
            known = self._peers.get(region)
            try:
                peers[region] = known if known and known.link == link else await _open(link)
            except BadUsage as error:
                self._unusable[region] = error.message
        ended = [peer for region, peer in self._peers.items() if peers.get(region) is not peer]
        self._peers, self.region = peers, response.region
        self.authorities = {region: peer.link.authority for region, peer in peers.items()}
        self.members = {(x.record.uid, self.region_of(x)): x for x in response.global_members}
        self._changed.set()
        self._changed = asyncio.Event()
        for peer in ended:
            await peer.close()

    def region_of(self, task: replicator_pb2.MemberTask) -> str:
        """Return the region under which the global cluster lists the task's member: ours, or
        SAME_REGION.
        """
        return member_region(task.record, task.spec.uid, self.region)

    def is_primary(self, task: replicator_pb2.MemberTask) -> bool:
        """Whether the task's member is the primary of its global cluster."""
        return task.record.primary == self.region_of(task)

    async def close(self) -> None:
        """Close all links, which ends the calls on them."""
        await self.update(control_pb2.ReplicatorHeartbeatResponse(region=self.region))

    async def until(self, condition: Callable[[], object], within_s: float | None = None) -> None:
        """Wait for an `update` after which `condition` holds, but no longer than `within_s`."""
        with suppress(TimeoutError):
            async with asyncio.timeout(within_s):
                while not condition():
                    await self._changed.wait()

    @contextmanager
    def call(self, region: str, lane: Lane, what: str) -> Iterator[aio.Channel]:
        """Yield a channel to `region`, and convert the errors of calls within the block as
        `calling` does.

        Raises Unreachable if the region is not linked, and UnknownOutcome if the link changes
        meanwhile.
        """
        if self.loopback and region == self.region:
            with calling("this replicator", what):
                yield self.loopback
            return
        peer, task = self._peer(region), asyncio.current_task()
        cancelling = 0 if task is None else task.cancelling()
        try:
            with calling(f"region {region}", what):
                yield peer.channel(lane)
        except (asyncio.CancelledError, aio.UsageError) as error:
            # This is how gRPC ends the calls of a closed channel.
            if not peer.closed or (task is not None and task.cancelling() > cancelling):
                raise
            raise UnknownOutcome(f"the link to {region} changed during {what}") from error

    async def send(
        self, envelope: region_port_pb2.Envelope, timeout_s: float | None
    ) -> region_port_pb2.Envelope:
        """Send the envelope's body to `envelope.region` by RegionPort.Call, and return the
        answer.
        """
        region = envelope.region
        await self.until(lambda: region in self._peers or region in self._unusable, _NEW_LINK_S)
        await self._peer(region).await_reconnect(Lane.CONTROL)
        peer = self._peer(region)
        request = region_port_pb2.Envelope(body=envelope.body)
        try:
            with self.call(region, Lane.CONTROL, "a message") as channel:
                stub = region_port_pb2_grpc.RegionPortStub(channel)
                answer = await stub.Call(request, timeout=timeout_s or _SEND_S)
        except Unreachable as error:
            if peer.is_connected(Lane.CONTROL):  # the region has sent this error itself
                raise
            where, why = peer.link.address, await peer.diagnose()
            raise Unreachable(f"region {region} cannot be reached at {where}: {why}") from error
        return region_port_pb2.Envelope(region=region, body=answer.body)

    def _peer(self, region: str) -> _Peer:
        if region in self._unusable:
            raise BadUsage(f"the link to {region} cannot be used: {self._unusable[region]}")
        if region not in self._peers:
            raise Unreachable(f"this region has no link to {region}; see `boreal global link`")
        return self._peers[region]


async def _open(link: regions_pb2.Link) -> _Peer:
    identity = own_identity()
    if identity is None:
        raise BadUsage(
            "regions know each other by their certificates, and this replicator runs with "
            "--insecure; run the fleet with TLS"
        )
    if not is_authority(link.authority):
        raise BadUsage("its authority is no certificate; link the regions again")
    peer = _Peer(link, identity)
    await peer.open()
    _log.info("link", region=link.region, address=link.address, round_trip_ms=link.round_trip_ms)
    return peer
