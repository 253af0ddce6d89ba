"""The connection router of one cluster: from accepting a connection to handing it over."""

from __future__ import annotations

import asyncio
import errno
import socket
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from enum import Enum
from functools import partial

from boreal.concurrency.tasks import TaskGroup
from boreal.observability import logs
from boreal.observability.histogram import Durations
from boreal.rpc.generated.catalog_pb2 import Membership
from control_plane.endpoints.global_writer import GlobalWriter
from control_plane.endpoints.handover import Offer, Outcome
from control_plane.endpoints.hangups import Hangups
from control_plane.endpoints.init_gate import InitGate
from control_plane.endpoints.listeners import Listener
from control_plane.endpoints.load_balancing import Endpoint, Route, Routing
from control_plane.endpoints.pending_connection import PendingConnection
from control_plane.endpoints.protocols import Refusal, Request, WireProtocol
from control_plane.endpoints.relay import Relay
from control_plane.endpoints.route_table import RouteTable
from control_plane.endpoints.sessions import Sessions

_ACCEPT_RETRY_S = 0.1
"""The delay after a failed accept(), which most likely ran out of descriptors."""
_BACKOFF_S = {Outcome.REFUSED: 0.5, Outcome.WITHDRAWN: 0.5, Outcome.BUSY: 0.02}
_TOO_MANY = Refusal("too many connections wait for an instance of this cluster", overloaded=True)
_TOO_MANY_RELAYED = Refusal("too many connections are relayed by this endpoint", overloaded=True)
_NO_INSTANCE = {
    Endpoint.WRITER: Refusal("the cluster has had no writer for too long"),
    Endpoint.READER: Refusal("the cluster has had no instance for too long"),
    Endpoint.INSTANCE: Refusal("this instance takes no connections now"),
    Endpoint.CUSTOM: Refusal("no instance of this endpoint takes connections now"),
    Endpoint.GLOBAL: Refusal("the global cluster has had no writer for too long"),
}
_NO_MEMBER = Refusal("this cluster is no member of a global cluster; use its writer endpoint")
_TUNNEL_RETRY_S = 0.1
_SECONDARY_WAIT_S = 2.0
"""How long a connection waits at a secondary's writer endpoint before it is refused. The catalog
may lag behind a promotion, and another region's tunnel must end before it gets a refusal that its
client would see.
"""
_RESUME_WAIT_FACTOR = 4
"""The factor by which connections wait longer during a resume, since pods must first be
scheduled.
"""
_CANCEL_S = 5.0
_SHUTTING_DOWN = Refusal("this endpoint is shutting down")

_log = logs.Log()


@dataclass(frozen=True, slots=True, kw_only=True)
class Limits:
    """Bounds on pending connections and tracked sessions."""

    connections: int = 1024
    """The most connections that may be pending at once. Further ones are refused."""
    startup_s: float = 30.0
    """How long a client may take to send its startup packet."""
    wait_s: float = 30.0
    """How long a connection waits for an instance before it is refused."""
    offer_s: float = 1.0
    """How long an instance may take to accept a connection that is offered to it."""
    sessions: int = 8192
    """The most sessions that are tracked so that a failover can end them. It also limits relays."""


class Disposition(Enum):
    """How a connection left the router. Its value is the `fate` label of the metrics."""

    SERVED = "served"
    """An instance has taken the connection."""
    CANCEL = "cancel"
    """The connection was a cancel request, which was forwarded."""
    REFUSED = "refused"
    """The client was sent an error message."""
    GONE = "gone"
    """The client hung up or timed out, or its connection broke."""


@dataclass(slots=True)
class EndpointCounts:
    """One endpoint's counters since the process started."""

    dispositions: Counter[Disposition] = field(default_factory=Counter)
    served_after: Durations = field(default_factory=Durations)
    """The durations from a connection's arrival until an instance had it, negotiation included."""


@dataclass(slots=True)
class _Waiting:
    """The connections of one endpoint that wait for an instance."""

    now: int = 0
    most: int = 0
    since: float = 0.0


class Router:
    """Routes the connections of one cluster's endpoints. `run` serves until `stop` is called."""

    def __init__(
        self, limits: Limits, protocol: WireProtocol, gate: InitGate | None = None
    ) -> None:
        self._gate = gate
        self._protocol = protocol
        self._table = RouteTable(asyncio.get_running_loop().time)
        self._limits = limits
        self._hangups = Hangups()
        self.tracked = Sessions(self._hangups, limits.sessions)
        """The sessions that instances have taken."""
        self._global = GlobalWriter()
        self._waiting = {endpoint: _Waiting() for endpoint in Endpoint}
        self.counts = {endpoint: EndpointCounts() for endpoint in Endpoint}
        """The connection counters of each kind of endpoint. Only the router may change them."""
        self._connections = 0
        self._full = False
        self.on_waiting: Callable[[], None] = lambda: None
        """A callback that runs when a connection begins to wait for an instance. It must not
        block.
        """
        self.resumes = False
        """Whether the cluster starts its instances for a connection that waits."""
        self._holds = 0
        self._pausing = False
        self.routed = False
        """Whether the control plane has sent a routing yet. Read only."""
        self._negotiating: set[PendingConnection] = set()
        self._stopping = asyncio.Event()

    @property
    def waiting(self) -> Mapping[Endpoint, int]:
        """The number of connections that wait for an instance, by kind of endpoint."""
        return {endpoint: waiting.now for endpoint, waiting in self._waiting.items()}

    @property
    def sessions(self) -> int:
        """The number of tracked sessions."""
        return len(self.tracked) + len(self._global)

    @property
    def served(self) -> int:
        """The number of connections that instances have taken so far."""
        return sum(counts.dispositions[Disposition.SERVED] for counts in self.counts.values())

    @property
    def routes(self) -> tuple[Route, ...]:
        """The current routes."""
        return self._table.routes

    def set_routing(self, routing: Routing) -> None:
        """Apply a new routing."""
        self.routed, self._pausing = True, routing.pausing
        self._table.replace_routes(routing.routes)
        for route in routing.routes:
            if route.writer:
                self.tracked.set_writer(route.instance)
        self.tracked.set_lost(routing.lost)

    def set_membership(self, membership: Membership) -> None:
        """Apply the cluster's role in a global cluster; an empty message if it has none."""
        if membership != self._global.membership:
            was_remote = self._global.is_remote
            self._global.update(membership)
            if self._global.is_remote and not was_remote:
                self.tracked.end_writers(f"the primary is in {membership.primary_region} now")
            self._table.notify()

    def set_draining(self, instances: frozenset[str]) -> None:
        """Set the instances that the reader endpoint and the custom endpoints leave out."""
        if instances != self._table.draining:
            self._table.draining = instances
            self._table.notify()

    def routing_stale(self) -> None:
        """Handle the loss of the routing stream: keep the last routes, and end no sessions.

        The timers of lost readers are cancelled, because a reader's return would go unseen.
        """
        self.tracked.set_lost(frozenset())

    @contextmanager
    def holding(self) -> Iterator[None]:
        """Make new connections wait inside the context, instead of routing them."""
        self._holds += 1
        try:
            yield
        finally:
            self._holds -= 1
            self._table.notify()

    def stop(self) -> None:
        """Stop accepting, refuse waiting connections, and close those still negotiating."""
        self._stopping.set()
        self._table.notify()
        for connection in self._negotiating:
            connection.mark_closed()

    async def run(self, listeners: Iterable[Listener]) -> None:
        """Serve until `stop` is called and every pending connection is dealt with."""
        self._hangups.open()
        try:
            async with TaskGroup() as tasks:
                self.tracked.on_cancel = partial(self._spread_cancel, tasks)
                accepting = [
                    tasks.create_task(self._accept(listener, tasks)) for listener in listeners
                ]
                await self._stopping.wait()
                for task in accepting:
                    task.cancel()
        finally:
            self.tracked.close()
            self._hangups.close()
            await self._global.close()

    def _spread_cancel(self, tasks: TaskGroup, carrier: socket.socket, route: Route) -> None:
        """Forward a cancel request that one instance received over TLS to all other instances."""
        others = set(self._table.known) - {(route.host, route.port)}

        async def forward(request: PendingConnection) -> None:
            with request.client:
                await self._protocol.forward_cancel(request, others)

        if not self._stopping.is_set():
            tasks.create_task(forward(PendingConnection(carrier.dup(), Endpoint.INSTANCE)))

    async def _accept(self, listener: Listener, tasks: TaskGroup) -> None:
        while True:
            if listener.listening:
                await listener.listening.wait()
            try:
                client, _ = await asyncio.get_running_loop().sock_accept(listener.sock)
            except OSError as error:
                if listener.listening and error.errno == errno.EINVAL:  # it has stopped listening
                    continue
                _log.error("cannot accept a connection", why=str(error))
                await asyncio.sleep(_ACCEPT_RETRY_S)
                continue
            among = listener.among() if listener.among else None
            connection = PendingConnection(client, listener.endpoint, among)
            tasks.create_task(self._handle(connection))
            await asyncio.sleep(0)  # a flood of connections must not starve the pending ones

    async def _handle(self, connection: PendingConnection) -> None:
        """Handle one connection until it is handed over or closed."""
        arrived, disposition = asyncio.get_running_loop().time(), Disposition.GONE
        self._connections += 1
        self._table.subscribers.add(connection.wakeup)
        self._hangups.watch(connection.client, connection.mark_closed)
        try:
            if self._has_room():
                disposition = await self._serve(connection)
            else:
                self._protocol.refuse_now(connection, _TOO_MANY)
                disposition = Disposition.REFUSED
        except OSError as error:  # the client's side of it broke
            _log.debug("a connection broke", why=str(error))
        finally:
            self._hangups.forget(connection.client)
            connection.client.close()
            self._table.subscribers.discard(connection.wakeup)
            self._connections -= 1
            self._count(connection.endpoint, disposition, arrived)

    def _count(self, endpoint: Endpoint, disposition: Disposition, arrived: float) -> None:
        counts = self.counts[endpoint]
        counts.dispositions[disposition] += 1
        if disposition is Disposition.SERVED:
            counts.served_after.observe(asyncio.get_running_loop().time() - arrived)

    def _has_room(self) -> bool:
        full = self._connections > self._limits.connections
        if full and not self._full:
            _log.warning("connections are refused", waiting=self._limits.connections)
        self._full = full
        return not full

    async def _serve(self, connection: PendingConnection) -> Disposition:
        self._negotiating.add(connection)
        try:
            deadline = asyncio.get_running_loop().time() + self._limits.startup_s
            request = await self._protocol.negotiate(connection, deadline)
        finally:
            self._negotiating.discard(connection)
        if request is None:
            return Disposition.GONE
        if request is Request.CANCEL:
            if connection.endpoint is Endpoint.GLOBAL and self._global.is_remote:
                await self._global.pass_on(connection, _CANCEL_S)
            else:
                await self._protocol.forward_cancel(connection, self._table.known)
            return Disposition.CANCEL
        gate, wait_s = self._gate, self._limits.wait_s
        refusal = await gate.wait(connection, wait_s, self._stopping) if gate else None
        outcome = refusal or await self._hand_over(connection)
        if isinstance(outcome, Disposition):
            return outcome
        await self._protocol.refuse(connection, outcome)
        return Disposition.REFUSED

    async def _hand_over(self, connection: PendingConnection) -> Disposition | Refusal:
        """Give the connection to an instance, waiting for one; return a Refusal on timeout."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + self._wait_s
        with ExitStack() as waits:
            waiting = False
            while not connection.closed:
                if self._stopping.is_set():
                    return _SHUTTING_DOWN
                if connection.endpoint is Endpoint.GLOBAL and not self._global.is_local:
                    if outcome := await self._to_other_region(connection, deadline):
                        return outcome
                    continue
                route = self._table.choose(connection.endpoint, connection.among)
                if route is not None and not self._holds:
                    if not route.handover and self.tracked.full:
                        return _TOO_MANY_RELAYED
                    if await self._offer(connection, route, deadline):
                        return Disposition.SERVED
                    continue
                deadline = min(deadline, loop.time() + self._longest_wait_s(connection))
                if loop.time() >= deadline or self._should_not_wait(connection):
                    return self._why_none(connection.endpoint)
                if not waiting:
                    waits.enter_context(self._count_waiting(connection.endpoint))
                    waiting = True
                await connection.wait(min(deadline, self._table.next_backoff_end() or deadline))
        return Disposition.GONE

    async def _to_other_region(
        self, connection: PendingConnection, deadline: float
    ) -> Disposition | Refusal | None:
        """Try once to tunnel a global endpoint's connection to the primary's region.

        Returns None if the caller should try again.
        """
        clock, membership = asyncio.get_running_loop().time, self._global.membership
        if membership is not None and not membership.global_uid:
            return _NO_MEMBER
        if clock() >= deadline:
            return self._why_none(Endpoint.GLOBAL)
        if len(self._global) >= self._limits.sessions:
            return _TOO_MANY_RELAYED

        def wanted() -> bool:
            return not (connection.closed or self._stopping.is_set()) and clock() < deadline

        if await self._global.offer(connection, wanted):
            return Disposition.SERVED
        if wanted() and membership is self._global.membership:
            await connection.wait(clock() + _TUNNEL_RETRY_S)
        return None

    @property
    def will_resume(self) -> bool:
        """Whether the cluster is paused or pausing, so that a waiting connection will resume it."""
        return self.resumes or self._pausing

    @property
    def _wait_s(self) -> float:
        return self._limits.wait_s * (_RESUME_WAIT_FACTOR if self.will_resume else 1)

    def _longest_wait_s(self, connection: PendingConnection) -> float:
        secondary = connection.endpoint is Endpoint.WRITER and self._global.is_remote
        return _SECONDARY_WAIT_S if secondary else self._wait_s

    def _why_none(self, endpoint: Endpoint) -> Refusal:
        membership, error = self._global.membership, self._global.last_error
        if membership is not None and self._global.is_remote:
            primary = f"the primary of {membership.global_cluster} in {membership.primary_region}"
            if endpoint is Endpoint.WRITER and membership.read_replicas:
                return Refusal(
                    "this cluster is a read-only replica; use its reader endpoint, or write to its "
                    f"source in {membership.primary_region}"
                )
            if endpoint is Endpoint.WRITER:
                return Refusal(
                    "this cluster is a read-only secondary; use its reader endpoint, or its "
                    f"global endpoint, which leads to {primary}"
                )
            if endpoint is Endpoint.GLOBAL and error:
                return Refusal(f"cannot reach {primary}: {error[:300]}")
        return _NO_INSTANCE[endpoint]

    def _should_not_wait(self, connection: PendingConnection) -> bool:
        """Whether to refuse a connection at once, instead of letting it wait for an instance.

        A role gets a new holder, but a named instance may stay down. Drivers that search for the
        new writer poll each instance and must not be kept waiting.
        """
        if connection.among is None:
            return False
        if connection.endpoint is Endpoint.INSTANCE and self.will_resume:
            return False
        if connection.endpoint is Endpoint.CUSTOM:  # its instances may be paused, or change roles
            return not connection.among.instances
        return not any(map(self._table.has_route, connection.among.instances))

    async def _offer(self, connection: PendingConnection, route: Route, deadline: float) -> bool:
        """Offer the connection to one instance, and return whether it was taken."""
        async with self._table.turn(route):
            if connection.closed or not self._table.is_usable(route):
                return False
            if route.handover:
                outcome = await self._pass_descriptor(connection, route)
            else:
                outcome = await self._relay(connection, route, deadline)
        if outcome is Outcome.TAKEN:
            return True
        if not connection.closed and self._table.is_usable(route):
            self._table.back_off(route, _BACKOFF_S[outcome])
            if outcome is not Outcome.BUSY:
                _log.warning(
                    "an instance took no connection",
                    instance=route.instance,
                    outcome=outcome.value,
                )
        return False

    async def _pass_descriptor(self, connection: PendingConnection, route: Route) -> Outcome:
        """Offer the connection's descriptor to an instance, and track the session if it is
        taken.
        """
        with Offer(connection.client, route.handover) as offer:
            outcome = offer.make() or await self._await_answer(connection, route, offer)
            if outcome is Outcome.TAKEN:
                self.tracked.track(connection.client, offer.carrier, route)
            return outcome

    async def _relay(self, connection: PendingConnection, route: Route, deadline: float) -> Outcome:
        """Connect to an instance over TCP, and start relaying the client's connection to it."""
        relay = self.tracked.relayed(route)
        with ExitStack() as undoing:
            undoing.callback(relay.end)
            try:
                async with asyncio.timeout(self._limits.offer_s):
                    await relay.connect(route.host, route.port)
            except TimeoutError:
                return Outcome.WITHDRAWN
            except OSError:
                return Outcome.REFUSED
            if self._protocol.server_speaks_first:
                await self._await_greeting(connection, route, relay, deadline)
                if relay.refused or not relay.greeted:
                    return Outcome.REFUSED if relay.refused else Outcome.WITHDRAWN
            if connection.closed or not self._table.is_usable(route):
                return Outcome.WITHDRAWN
            await relay.begin(connection.client)
            undoing.pop_all()
        return Outcome.TAKEN

    async def _await_greeting(
        self, connection: PendingConnection, route: Route, relay: Relay, deadline: float
    ) -> None:
        """Wait for the server's greeting, until the deadline or until the route becomes unusable.

        Retrying sooner would only add to a busy instance's backlog.
        """
        loop = asyncio.get_running_loop()
        deadline = max(deadline, loop.time() + self._limits.offer_s)
        relay.on_answer = connection.wakeup.set
        while not (relay.greeted or relay.refused or connection.closed or self._stopping.is_set()):
            if loop.time() >= deadline or not self._table.is_usable(route):
                return
            await connection.wait(deadline)

    async def _await_answer(
        self, connection: PendingConnection, route: Route, offer: Offer
    ) -> Outcome:
        """Wait for an instance to accept or refuse an offered connection; withdraw the offer on a
        timeout, a hangup or a route change.
        """
        loop = asyncio.get_running_loop()
        deadline = loop.time() + self._limits.offer_s
        while (outcome := offer.answer()) is None:
            if connection.closed or loop.time() >= deadline or not self._table.is_usable(route):
                return offer.withdraw()
            await connection.wait(deadline, offer.carrier)
        return outcome

    @contextmanager
    def _count_waiting(self, endpoint: Endpoint) -> Iterator[None]:
        """Count a waiting connection. Logs when the queue fills and when it empties."""
        loop = asyncio.get_running_loop()
        self.on_waiting()
        waiting = self._waiting[endpoint]
        if not waiting.now:
            waiting.since, waiting.most = loop.time(), 0
            _log.info("connections wait", endpoint=endpoint.value)
        waiting.now += 1
        waiting.most = max(waiting.most, waiting.now)
        try:
            yield
        finally:
            waiting.now -= 1
            if not waiting.now:
                _log.info(
                    "no connections wait",
                    endpoint=endpoint.value,
                    most=waiting.most,
                    waited_s=round(loop.time() - waiting.since, 3),
                )
