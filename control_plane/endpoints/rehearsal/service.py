"""Serves one cluster's endpoints from the DNS records that Aurora would have."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, replace
from functools import partial
from typing import Final, NoReturn

from prometheus_client import Metric

from boreal.concurrency.tasks import TaskGroup
from boreal.model.host_names import HostNames
from boreal.model.loopback import Hosts
from boreal.names import FORMER_BLUE
from boreal.observability import logs
from boreal.observability.metrics import counter, counters, gauge
from boreal.rpc.generated.catalog_pb2 import ClusterSpec
from boreal.types import InstanceName
from control_plane.endpoints.clone_endpoints import ClusterEndpoints
from control_plane.endpoints.load_balancing import Route, Routing, Selection
from control_plane.endpoints.metrics import endpoint_metrics
from control_plane.endpoints.rehearsal.dns_records import ReaderRecord, WriterRecord, member_at
from control_plane.endpoints.rehearsal.gate import Gate
from control_plane.endpoints.rehearsal.silence import Silencer
from control_plane.endpoints.rehearsal.zone import Zone
from control_plane.endpoints.router import Limits

_TICK_S: Final = 0.1

_log = logs.Log()

Members = Callable[[], Selection]


@dataclass(frozen=True, slots=True, kw_only=True)
class Behaviour:
    """The options that say how closely the rehearsal endpoints imitate Aurora's."""

    stale_dns_s: float
    silent: bool
    handover: bool
    """Whether connections may be handed over to instances. If not, all are relayed."""


class RehearsalEndpoints:
    """A cluster's endpoints that route each connection as Aurora's DNS records would."""

    def __init__(self, cluster: ClusterEndpoints, region: str, behaviour: Behaviour) -> None:
        """Create the endpoints. `cluster` must have its catalog entry already."""
        self._cluster, self._router = cluster, cluster.router
        self._names = HostNames(region)
        self._behaviour = behaviour
        self._clock = asyncio.get_running_loop().time
        self._record, self._reader_record = WriterRecord(), ReaderRecord()
        self._routing = Routing()
        self._former_blue: Route | None = None
        """The route to which the names lead during a blue/green switchover."""
        self._reader_lookups = 0
        self._gates: list[Gate] = []
        self._silencer: Silencer | None = None
        self._hosts = Hosts(cluster.entry.state.placement.loopback_network)
        self.routed = asyncio.Event()
        """An event that is set once the first routing has been applied to the listening sockets."""

    @property
    def zone(self) -> Zone:
        """The cluster's DNS zone as of now."""
        return Zone(
            names=self._names,
            hosts=self._hosts,
            spec=self._cluster.entry.spec,
            instance_at=self._instance_at,
        )

    def by_address(self, port: int) -> dict[tuple[str, int], Members]:
        """Map each endpoint's loopback address and `port` to a function that returns the instances
        it routes to.
        """
        return {(host, port): members for host, members in self._by_host().items()}

    def by_port(self, host: str, port: int, reader_port: int) -> dict[tuple[str, int], Members]:
        """Map the writer's and the reader's port at `host` to functions that return the instances
        they route to.
        """
        return {(host, port): self._writer, (host, reader_port): self._reader}

    @contextmanager
    def bound(self, endpoints: Mapping[tuple[str, int], Members]) -> Iterator[None]:
        """Bind the endpoints' addresses inside the context. Raises BadUsage if one is taken."""
        with ExitStack() as opened:
            self._gates = [
                opened.enter_context(closing(Gate(host, port, members)))
                for (host, port), members in endpoints.items()
            ]
            yield

    async def run(self) -> None:
        """Serve connections until the router is stopped. Call it inside `bound`."""
        sessions = self._router.tracked
        sessions.ends_at_promotion = True
        async with TaskGroup() as tasks:
            if self._behaviour.silent:
                sessions.silencer = self._silencer = Silencer(tasks, Limits().sessions)
            ticking = tasks.create_task(self._tick())
            await self._cluster.run([gate.listener for gate in self._gates], self._set_routing)
            ticking.cancel()
            if self._silencer is not None:
                self._silencer.close()

    async def switch_over(self, former_blue: Route) -> None:
        """End all sessions, and let the writer's and the reader's name lead to another cluster's
        writer for as long as DNS is stale. The sessions that are opened there stay.
        """
        self._former_blue = replace(former_blue, instance=InstanceName(FORMER_BLUE), writer=False)
        try:
            self._set_routing(self._routing)
            self._router.tracked.end_all("a blue/green switchover")
            await asyncio.sleep(self._behaviour.stale_dns_s)
        finally:
            self._former_blue = None
            self._set_routing(self._routing)

    def metrics(self) -> Iterator[Metric]:
        """Yield the endpoints' usual metrics, and the counts of stale and silent sessions that show
        how a program copes with a failover.
        """
        yield from endpoint_metrics(self._router)
        yield gauge(
            "boreal_endpoint_stale_sessions",
            "Open sessions that were opened at a reader while the writer endpoint led to it.",
            self._router.tracked.stale,
        )
        yield gauge(
            "boreal_endpoint_silent_sessions",
            "Sessions of a lost writer that get no further packet.",
            len(self._silencer or ()),
        )
        yield gauge(
            "boreal_endpoint_held_silent_sessions",
            "Silent sessions that a client on this machine has not closed.",
            self._silencer.held() if self._silencer else 0,
        )
        yield gauge(
            "boreal_endpoint_writer_sessions",
            "Open sessions on the writer.",
            self._router.tracked.at_writer,
        )
        accepted = sum(gate.accepted for gate in self._gates if gate.members == self._reader)
        yield counter(
            "boreal_endpoint_reader_uses_total",
            "Look-ups of the reader endpoint's name, and connections to its own address.",
            self._reader_lookups + accepted,
        )
        yield counters(
            "boreal_endpoint_instance_sessions_total",
            "Sessions that were opened on each instance.",
            ("instance_name",),
            (((name,), count) for name, count in self._router.tracked.opened.items()),
        )

    def _set_routing(self, routing: Routing) -> None:
        self._routing = routing
        if self._former_blue:
            routing = replace(routing, routes=(*routing.routes, self._former_blue))
        if not self._behaviour.handover:
            relayed = tuple(replace(route, handover="") for route in routing.routes)
            routing = replace(routing, routes=relayed)
        self._router.set_routing(routing)
        self._advance()
        self.routed.set()

    async def _tick(self) -> NoReturn:
        while True:
            await asyncio.sleep(_TICK_S)
            self._advance()

    def _advance(self) -> None:
        """Update the DNS records, and which sockets listen, from the current routes and time."""
        router, before = self._router, self._record.instance
        if self._cluster.entry.spec.power != ClusterSpec.RUNNING:
            # A start is no failover, whichever instance writes then.
            self._record, self._reader_record = WriterRecord(), ReaderRecord()
        now, stale_s = self._clock(), self._behaviour.stale_dns_s
        self._record = self._record.advanced(router.routes, self._instances(), now, stale_s)
        self._reader_record = self._reader_record.advanced(router.routes, now, stale_s)
        router.tracked.writer_endpoint = FORMER_BLUE if self._former_blue else self._record.instance
        if self._record.instance != before:
            _log.info("the writer endpoint has moved", to=self._record.instance)
        for gate in self._gates:
            members = gate.members()
            resumes = router.will_resume and bool(members.instances)
            gate.set_listening(listening=resumes or any(map(members.has, router.routes)))

    def _by_host(self) -> dict[str, Members]:
        hosts = self._hosts
        return {
            hosts.writer: self._writer,
            hosts.reader: self._reader,
            **{
                host: partial(self._cluster.instance_endpoint, index)
                for index, host in enumerate(hosts.instances.values())
            },
            **{host: partial(self._custom, index) for index, host in enumerate(hosts.custom)},
        }

    def _instance_at(self, host: str) -> str | None:
        """Resolve an endpoint for a DNS answer. The client then connects to that instance."""
        self._reader_lookups += host == self._hosts.reader
        members = self._by_host().get(host, Selection)()
        return members.instances[0] if len(members.instances) == 1 else None

    def _instances(self) -> tuple[str, ...]:
        """Return the names of the instances in the spec or in the routing. A new instance may
        appear in the routing first.
        """
        listed = (instance.name for instance in self._cluster.entry.spec.instances)
        return tuple({*listed, *(route.instance for route in self._router.routes)})

    def _writer(self) -> Selection:
        if self._former_blue:
            return Selection(instances=(FORMER_BLUE,))
        if self._record.instance is None:
            return Selection(instances=self._instances(), as_reader=False)
        return Selection(instances=(self._record.instance,))

    def _reader(self) -> Selection:
        if self._former_blue:
            return self._writer()
        members = self._reader_record.members(self._available_routes(), self._clock())
        return self._one_of(members) or self._writer()

    def _custom(self, index: int) -> Selection:
        members = self._cluster.custom_endpoint(index)
        return self._one_of(list(filter(members.has, self._available_routes()))) or members

    def _available_routes(self) -> list[Route]:
        draining = {each.name for each in self._cluster.entry.spec.instances if each.draining}
        return [
            each for each in self._router.routes if each.writer or each.instance not in draining
        ]

    def _one_of(self, routes: Sequence[Route]) -> Selection | None:
        chosen = member_at(routes, self._clock())
        return Selection(instances=(chosen,)) if chosen else None
