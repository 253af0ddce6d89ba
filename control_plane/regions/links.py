"""Stores the region's name and links, and calls the control planes of linked regions."""

from __future__ import annotations

import asyncio
import ssl
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from copy import deepcopy
from dataclasses import dataclass
from typing import Final, NoReturn

from google.protobuf import json_format
from google.protobuf.message import DecodeError
from grpc import aio

from boreal.concurrency.load_aware_timeout import LoadAwareTimeout, stretched_s
from boreal.errors import BadUsage, BorealError, MalformedRequest, UnknownOutcome, Unreachable
from boreal.model.regions import DEFAULT_REGION, SAME_REGION, check_region
from boreal.names import FIRST, REPLICATOR
from boreal.observability import logs
from boreal.rpc.edge import calling, error_from_wire, open_channel
from boreal.rpc.generated import replicator_pb2_grpc
from boreal.rpc.generated.region_messages_pb2 import RegionRecord, RegionReply, RegionRequest
from boreal.rpc.generated.region_port_pb2 import Envelope
from boreal.rpc.generated.regions_pb2 import GlobalCluster, Link, LinkState, ListLinksRequest
from control_plane.catalog.store import Catalog
from control_plane.change_signal import ChangeSignal
from control_plane.regions import records
from control_plane.replication.replicators import NONE_REPORTS, Replicators

MAX_LINKS: Final = 32
MAX_EMPTY_CLUSTERS: Final = 16
"""The most global clusters without members that a region stores. They must fit into one etcd value
together with the links.
"""
CALL_S: Final = 5.0
"""The deadline of a call that the other region answers at once."""
PING: Final = RegionRequest(ping=ListLinksRequest())
_RECONNECT_S: Final = 5.0
"""How long to wait for a link that is down; about as long as a replicator's restart takes."""
_MAX_RECONNECT_S: Final = 25.0
"""The longest wait for a link, even on a busy machine. The AWS API treats a change as accepted if
it is not refused within 30 s.
"""
_RETRY_S: Final = 0.2
_MAX_ROUND_TRIP_MS: Final = 2000
_MAX_LINK_BYTES: Final = 16 * 1024
_MAX_PORT: Final = 65_535
_PING_S: Final = 5.0
"""How long a link may carry no call before it is pinged, so that its state is current."""
_PING_FAILED_S: Final = 1.0

CarryOut = Callable[[str, RegionRequest], Awaitable[RegionReply]]
"""A function that handles a request from another region, given the sender's region."""

_log = logs.Log()


@dataclass(frozen=True, slots=True, kw_only=True)
class _Outcome:
    at: float
    error: str


class Links:
    """Manages the region's name, links and empty global clusters, and calls linked regions.

    It owns the fleet's RegionRecord. Each change is durable when it returns.
    """

    def __init__(
        self, catalog: Catalog, replicators: Replicators, changed: ChangeSignal, region: str | None
    ) -> None:
        """Load the region's record, or create it with the name `region` in a new fleet.

        `changed` is the fleet's change signal.
        """
        self._catalog = catalog
        self._replicators = replicators
        self._changed = changed
        self._outcomes: dict[str, _Outcome] = {}
        self._channel: tuple[str, aio.Channel] | None = None
        self._record = RegionRecord()
        self.carry_out: CarryOut | None = None
        """The handler of calls between a source and its read replica in SAME_REGION."""
        state = catalog.first.state
        if stored := state.region():
            json_format.Parse(stored, self._record)
        else:
            is_new = not state.current.known_volumes
            self._save(RegionRecord(region=region if region and is_new else DEFAULT_REGION))
        if region not in {None, self.region}:
            _log.warning("--region is ignored: the fleet exists", region=self.region)

    @property
    def region(self) -> str:
        """The name of this fleet's region."""
        return self._record.region

    @property
    def fleet(self) -> str:
        """The fleet's id, which is the uid of its first cluster."""
        return self._catalog.get(FIRST).spec.uid

    @property
    def links(self) -> Sequence[Link]:
        """The links to other regions, sorted by region."""
        return self._record.links

    @property
    def linked(self) -> list[str]:
        """The names of the linked regions."""
        return [each.region for each in self.links]

    def states(self) -> list[LinkState]:
        """Each link, and how its last call went."""
        untried = _Outcome(at=0.0, error="it has not been called yet")
        errors = (self._outcomes.get(each.region, untried).error for each in self.links)
        pairs = zip(self.links, errors, strict=True)
        return [LinkState(link=link, reachable=not error, error=error) for link, error in pairs]

    def is_down(self, region: str) -> bool:
        """Whether the last call to the region failed."""
        return region in self._outcomes and bool(self._outcomes[region].error)

    def add(self, link: Link) -> None:
        """Add a link, or replace the link to the same fleet. Raises BadUsage if it is invalid."""
        _check_link(link)
        if link.fleet == self.fleet:
            raise BadUsage("that is this region's own invitation; link it with another region")
        records.check_distinct(self.region, link.region)
        for other in self.links:
            same_fleet = link.fleet == other.fleet or link.authority == other.authority
            if other.region == link.region and other.fleet != link.fleet:
                raise BadUsage(
                    f"{link.region} is linked to another fleet of that name; detach its members, "
                    f"and `boreal global unlink {link.region}` first"
                )
            if other.region != link.region and same_fleet:
                raise BadUsage(f"that fleet, or its certificate authority, is {other.region}")
        others = [each for each in self.links if each.region != link.region]
        if len(others) >= MAX_LINKS:
            raise BadUsage(f"a region has at most {MAX_LINKS} links")
        self._replace(link.region, sorted([*others, link], key=lambda each: each.region))

    def remove(self, region: str) -> None:
        """Remove a link, if there is one."""
        self._replace(region, [each for each in self.links if each.region != region])

    def _replace(self, region: str, links: Sequence[Link]) -> None:
        self._save(RegionRecord(region=self.region, links=links, empty_clusters=self.empty))
        self._outcomes.pop(region, None)

    # --- global clusters without members ---------------------------------------------------------

    @property
    def empty(self) -> Sequence[GlobalCluster]:
        """The global clusters without members that this region stores."""
        return self._record.empty_clusters

    def keep_empty(self, record: GlobalCluster) -> None:
        """Store a global cluster without members, replacing one of the same uid."""
        others = [each for each in self.empty if each.uid != record.uid]
        kept = [*others, record]
        self._save(RegionRecord(region=self.region, links=self.links, empty_clusters=kept))

    def forget_empty(self, uid: str) -> None:
        """Delete the stored record of a global cluster without members, if there is one."""
        others = [each for each in self.empty if each.uid != uid]
        self._save(RegionRecord(region=self.region, links=self.links, empty_clusters=others))

    def _save(self, record: RegionRecord) -> None:
        if record != self._record:
            text = json_format.MessageToJson(record, indent=None, preserving_proto_field_name=True)
            self._catalog.first.state.save_region(text)
            self._record = deepcopy(record)
            self._changed.notify()

    # --- calls -----------------------------------------------------------------------------------

    async def call(
        self, region: str, request: RegionRequest, within_s: float = CALL_S
    ) -> RegionReply:
        """Call a linked region. Raises its refusal, or Unreachable or UnknownOutcome."""
        if self.carry_out and region in {self.region, SAME_REGION}:
            return await self.carry_out(
                self.region if region == SAME_REGION else SAME_REGION, request
            )
        if region not in self.linked:
            raise Unreachable(
                f"{self.region} is not linked with {region[:40]}; see `boreal global link`"
            )
        envelope = Envelope(region=region, body=request.SerializeToString())
        try:
            answer = await self._send(envelope, within_s)
        except BorealError as error:
            self._note(region, error.message)
            raise
        self._note(region, "")
        try:
            reply = RegionReply.FromString(answer.body)
        except DecodeError:
            raise MalformedRequest(f"the answer of {region} cannot be decoded") from None
        if reply.HasField("error"):
            raise error_from_wire(reply.error)
        return reply

    async def await_reachable(self, region: str) -> None:
        """Wait briefly for a region to answer, before a call that a user has asked for.

        So a link that is reconnecting does not fail that call, and a silent region does not hold it
        until its deadline. Raises Unreachable.
        """
        try:
            async with asyncio.timeout(_MAX_RECONNECT_S):
                await self._ping_until_answered(region)
        except TimeoutError:
            raise Unreachable(f"the control plane of {region} cannot be reached") from None

    async def _ping_until_answered(self, region: str) -> None:
        timeout = LoadAwareTimeout(_RECONNECT_S)
        while True:
            try:
                await self.call(region, PING)
            except (Unreachable, UnknownOutcome) as error:
                if region not in self.linked or timeout.is_over():
                    raise Unreachable(error.message) from None
                await asyncio.sleep(_RETRY_S)
            else:
                return

    async def _send(self, envelope: Envelope, within_s: float) -> Envelope:
        stub = await self._replicator(min(within_s, CALL_S))
        try:
            with calling(f"{envelope.region}, or the {REPLICATOR} here,", "a call"):
                return await stub.CallRegion(envelope, timeout=stretched_s(within_s))
        except asyncio.CancelledError:
            # gRPC raises this too when another call has closed the channel of a former replicator.
            if (task := asyncio.current_task()) is None or task.cancelling():
                raise
            raise UnknownOutcome(f"the {REPLICATOR} was replaced during a call") from None

    async def await_replicator(self, within_s: float) -> str | None:
        """Wait for a replicator to report, and return its address; None on timeout."""
        with suppress(TimeoutError):
            async with asyncio.timeout(stretched_s(within_s)):
                while self._replicators.primary_address() is None:
                    await self._replicators.reported.wait()
        return self._replicators.primary_address()

    async def _replicator(self, within_s: float) -> replicator_pb2_grpc.ReplicatorAsyncStub:
        address = self._replicators.primary_address() or await self.await_replicator(within_s)
        if address is None:
            raise Unreachable(f"{self.region} reaches no other region: {NONE_REPORTS}")
        # A new incarnation gets a new channel, which is not waiting to reconnect.
        key, former = f"{address} {self._replicators.alive()[0]}", self._channel
        current = former if former and former[0] == key else (key, open_channel(address))
        self._channel = current
        if former is not None and former is not current:
            await former[1].close(None)
        return replicator_pb2_grpc.ReplicatorStub(current[1])

    def _note(self, region: str, error: str) -> None:
        before = self._outcomes.get(region)
        if before is None or bool(before.error) != bool(error):
            _log.info("linked region", region=region, reachable=not error, why=error)
        self._outcomes[region] = _Outcome(at=time.monotonic(), error=error)

    async def run(self) -> NoReturn:
        """Ping idle links to keep their state current, until cancelled."""
        try:
            while True:
                while not self.links:
                    await self._changed.wait()
                await asyncio.gather(*(self._ping(region) for region in self.linked))
                await asyncio.sleep(_PING_FAILED_S)
        finally:
            if self._channel is not None:
                await self._channel[1].close(None)

    async def _ping(self, region: str) -> None:
        last = self._outcomes.get(region)
        if last is None or time.monotonic() - last.at > (_PING_FAILED_S if last.error else _PING_S):
            with suppress(BorealError):  # `call` has noted it
                await self.call(region, PING)


def _check_link(link: Link) -> None:
    check_region(link.region)
    host, _, port = link.address.rpartition(":")
    if not (host and port.isascii() and port.isdigit() and 0 < int(port[:6]) <= _MAX_PORT):
        raise BadUsage(f"{link.address[:80]!r} is no address of a replication port: HOST:PORT")
    if link.round_trip_ms > _MAX_ROUND_TRIP_MS:
        raise BadUsage(f"a simulated round trip takes at most {_MAX_ROUND_TRIP_MS} ms")
    if not link.fleet or link.ByteSize() > _MAX_LINK_BYTES or not _is_certificate(link.authority):
        raise BadUsage("that is no region's invitation: it needs a fleet and its certificate")


def _is_certificate(pem: bytes) -> bool:
    try:
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(cadata=pem.decode("ascii"))
    except ssl.SSLError, ValueError:
        return False
    return True
