"""Hedged reads: which storage node to ask first, and when to ask another.

Every node that is complete to the LSN gives the same answer, and the others refuse, so the choice
only affects latency. A read goes to the node with the lowest smoothed latency, and occasionally to
another to measure it (Aurora, SIGMOD 2018, section 3.1). If the node takes longer than nearly all
recent reads, a hedged read goes to a second node and the first answer wins (Dean and Barroso, "The
tail at scale", CACM 2013).
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import NamedTuple

from boreal.errors import (
    BelowLogStart,
    BeyondLog,
    BorealError,
    CorruptData,
    IngestStopped,
    Internal,
    LineageNotAdopted,
    NoBundle,
    NotIndexedYet,
    NotNow,
    QuorumUnavailable,
    UnknownOutcome,
    UnknownVolume,
    Unreachable,
)
from boreal.observability import logs
from boreal.observability.histogram import Durations
from boreal.types import NodeName
from compute_node.storage.client import StorageClient
from compute_node.storage.retry_state import RetryState

AVOID_S = 5.0
"""How long a node that has failed is asked last."""
PROBE_EVERY = 64
"""The interval, in reads, at which a read first tries a slower node to measure its latency."""
NODE_LOCAL_ERRORS = (
    Unreachable,
    UnknownOutcome,
    UnknownVolume,
    LineageNotAdopted,
    NotIndexedYet,
    IngestStopped,
    CorruptData,
    BelowLogStart,
    BeyondLog,
    NoBundle,
    NotNow,
    Internal,
)
"""Errors that are local to one node: the read is retried on the next."""

_SMOOTHING = 0.2
_RECENT = 128
"""The number of recent reads that the hedge delay is computed from, every `_DELAY_EVERY` reads."""
_DELAY_EVERY = 16
_MAX_CONCURRENT = 3
"""The most concurrent attempts of one read. Two nodes share a zone and may hang together."""
_MAX_ATTEMPT_S = 60.0
"""The longest timeout of one attempt. A node that does not answer in it will not answer later."""
_NEVER = float("-inf")
_FIRST_PAUSE_S = 0.02
_MAX_PAUSE_S = 1.0

_log = logs.Log()
type Ask[T] = Callable[[StorageClient, float], Awaitable[T]]
"""A function that calls one node with a timeout in seconds. Cancelling its result cancels the
call.
"""


class NodeHealth(NamedTuple):
    """Latency and failure state of one node. Times are monotonic seconds."""

    latency_s: float = 0.0
    """The node's exponentially smoothed latency. It is 0 at first, so that a new node is tried at
    once.
    """
    failed_at: float = _NEVER
    in_flight: int = 0
    """The number of calls in flight to the node."""

    @property
    def expected_s(self) -> float:
        """The expected latency of another call, queued behind those in flight."""
        return self.latency_s * (1 + self.in_flight)

    def asked(self) -> NodeHealth:
        """Return the node's health record with one more call in flight."""
        return NodeHealth(self.latency_s, self.failed_at, self.in_flight + 1)

    def ended(self) -> NodeHealth:
        """Return the node's health record after a call has ended, with any outcome."""
        return NodeHealth(self.latency_s, self.failed_at, self.in_flight - 1)

    def answered(self, latency_s: float) -> NodeHealth:
        """Return the node's health record after an answer that took `latency_s`."""
        known = self.latency_s
        smoothed = latency_s if known == 0.0 else known + _SMOOTHING * (latency_s - known)
        return NodeHealth(latency_s=smoothed, in_flight=self.in_flight)

    def waited_for(self, so_far_s: float) -> NodeHealth:
        """Return the node's health record after `so_far_s` without an answer.

        That time is a lower bound on the latency.
        """
        return self._replace(latency_s=max(self.latency_s, so_far_s))

    def failed(self, now: float) -> NodeHealth:
        """Return the node's health record after a call has failed at `now`."""
        return self._replace(failed_at=now)


_UNKNOWN = NodeHealth()


def order_nodes(health: Mapping[NodeName, NodeHealth], *, now: float, turn: int) -> list[NodeName]:
    """All nodes, in the order in which to try them.

    Nodes are sorted by expected latency, so concurrent reads, such as those of a sequential scan,
    spread over nodes of similar speed. Nodes that failed within AVOID_S come last, oldest failure
    first. `turn` counts reads: every PROBE_EVERY-th starts with another healthy node.
    """
    good, bad = [], []
    for name, known in health.items():
        if now - known.failed_at >= AVOID_S:
            good.append((known.expected_s, known.in_flight, name))
        else:
            bad.append((known.failed_at, 0, name))
    good.sort()
    bad.sort()
    if turn % PROBE_EVERY == 0 and len(good) > 1:
        good.insert(0, good.pop(1 + turn // PROBE_EVERY % (len(good) - 1)))
    return [name for _, _, name in good + bad]


@dataclass(frozen=True, slots=True, kw_only=True)
class Hedging:
    """The delay and the rate limit of hedged reads."""

    first_s: float = 0.05
    """The hedge delay that is used until there are enough latency samples."""
    min_s: float = 0.005
    max_s: float = 0.5
    quantile: float = 0.95
    """The quantile of recent latencies that is the hedge delay, kept between `min_s` and
    `max_s`.
    """
    share: float = 0.1
    """The largest share of reads that are hedged. More would add load when all nodes are slow."""
    burst: int = 64
    """The most hedged reads in a burst, which lets all pending reads leave a node that hangs."""


class HedgeBudget:
    """The current hedge delay, and a token bucket for hedged reads."""

    def __init__(self, hedging: Hedging) -> None:
        self._hedging = hedging
        self._latencies: deque[float] = deque(maxlen=_RECENT)
        self._answers = 0
        self._left: float = hedging.burst
        self.delay_s = hedging.first_s
        self.spent = 0

    def answered(self, latency_s: float) -> None:
        """Record the latency of a successful read."""
        rule = self._hedging
        self._left = min(self._left + rule.share, rule.burst)
        self._latencies.append(latency_s)
        self._answers += 1
        if self._answers % _DELAY_EVERY == 0:
            ordered = sorted(self._latencies)
            usual_s = ordered[int(rule.quantile * (len(ordered) - 1))]
            self.delay_s = min(max(usual_s, rule.min_s), rule.max_s)

    def spend(self) -> bool:
        """Take a token for one hedged read, if there is one."""
        if self._left < 1:
            return False
        self._left -= 1
        self.spent += 1
        return True


@dataclass(frozen=True, slots=True, kw_only=True)
class ReadTimeouts:
    """Timeouts of one kind of read."""

    attempt_s: float
    """The time a node gets before the next is asked. With `hedging` its call keeps running, so the
    work of a node that is merely slow is not wasted.
    """
    total_s: float
    """The time without a sign of progress after which a read fails (`retry_state`)."""
    hedging: Hedging | None = None
    """The parameters of hedged reads, or None to try the nodes one at a time."""


class ReadPath:
    """Serves one kind of read from the fastest node, with hedging and retries.

    It tries all nodes in rounds and doubles the attempt timeout each round, so a hung node costs
    little and a slow one gets enough time in the end. After `total_s` without progress it raises
    QuorumUnavailable with each node's last error. StaleEpoch, NotMaterializable and
    MalformedRequest are raised at once, as no other node would do better. While nodes are merely
    slow, a read only ends when it is cancelled.
    """

    def __init__(self, timeouts: ReadTimeouts, clock: Callable[[], float]) -> None:
        self._timeouts = timeouts
        self._clock = clock
        self._health: dict[NodeName, NodeHealth] = {}
        self._turn = 0
        self.hedges = HedgeBudget(timeouts.hedging) if timeouts.hedging else None
        self.answers = Durations()
        """Latencies of successful attempts."""
        self.failures = 0
        """The number of failed attempts."""

    async def read[T](
        self,
        clients: Mapping[NodeName, StorageClient],
        what: object,
        ask: Ask[T],
        *,
        vital: bool = False,
    ) -> T:
        """Read from the nodes in `clients` by calling `ask`, and return the first good answer.

        `clients` may change meanwhile, and errors name the read as `what`. A `vital` read, whose
        failure would end the server, waits for unreachable nodes and is hedged to all nodes without
        a rate limit.
        """
        retries = RetryState(vital=vital, now=self._clock())
        attempt_s = self._timeouts.attempt_s
        pause_s = _FIRST_PAUSE_S
        reasons: dict[NodeName, BorealError] = {}
        while True:
            one = _Round(self, self.order(clients), clients, ask, attempt_s, vital=vital)
            try:
                return await one.run()
            except _AllFailed:
                reasons |= one.errors
            now = self._clock()
            for name, error in one.errors.items():
                retries.failed(name, error, now)
            if retries.stalled_for_s(now + pause_s) >= self._timeouts.total_s:
                raise QuorumUnavailable(
                    f"no storage node served {what}, nor will within moments. "
                    + "; ".join(f"{name}: {e.code}: {e.message}" for name, e in reasons.items()),
                    answered=sum(not isinstance(e, Unreachable) for e in reasons.values()),
                    needed=1,
                )
            await asyncio.sleep(pause_s)
            attempt_s = min(2 * attempt_s, _MAX_ATTEMPT_S)
            pause_s = min(2 * pause_s, _MAX_PAUSE_S)

    def health(self, name: NodeName) -> NodeHealth:
        """Return the latency and failure state of one node."""
        return self._health.get(name, _UNKNOWN)

    def order(self, clients: Mapping[NodeName, object]) -> list[NodeName]:
        """The order in which to try the nodes. Counts as one read."""
        if self._health.keys() != clients.keys():
            self._health = {name: self._health.get(name, _UNKNOWN) for name in clients}
        self._turn += 1
        return order_nodes(self._health, now=self._clock(), turn=self._turn)

    def rank(self, names: Iterable[NodeName]) -> list[NodeName]:
        """Sort `names` by their current expected latency."""
        health = {name: self._health[name] for name in names if name in self._health}
        return order_nodes(health, now=self._clock(), turn=1)

    # --- outcomes of attempts ---

    def asked(self, name: NodeName) -> float:
        """Record the start of a read attempt on the node `name`, and return the start time."""
        self._note(name, NodeHealth.asked)
        return self._clock()

    def answered(self, name: NodeName, asked_at: float) -> None:
        """Record a successful attempt."""
        latency_s = self._clock() - asked_at
        self._note(name, lambda known: known.ended().answered(latency_s))
        self.answers.observe(latency_s)
        if self.hedges:
            self.hedges.answered(latency_s)

    def failed(self, name: NodeName, error: BorealError) -> None:
        """Record a failure that is local to the node."""
        self._note(name, lambda known: known.ended().failed(self._clock()))
        self.failures += 1
        _log.warning("a node did not serve a read", node=name, why=f"{error.code}: {error}")

    def set_avoided(self, name: NodeName, *, avoided: bool) -> None:
        """Have a node asked last for a while, as after a failure, or stop avoiding it."""
        self._health[name] = self.health(name).failed(self._clock() if avoided else _NEVER)

    def ended(self, name: NodeName) -> None:
        """Record that an attempt has ended in a way that says nothing about the node's health."""
        self._note(name, NodeHealth.ended)

    def waited_for(self, name: NodeName, so_far_s: float) -> None:
        """Record that an attempt has been running for `so_far_s`."""
        self._note(name, lambda known: known.waited_for(so_far_s))

    def _note(self, name: NodeName, change: Callable[[NodeHealth], NodeHealth]) -> None:
        if name in self._health:  # else it is no longer a member
            self._health[name] = change(self._health[name])


class _AllFailed(Exception):
    pass


class _Round[T]:
    """One round of a read: each node is tried once, the next after a failure or a hedge delay.

    It runs on callbacks and one timer. A page arrives in 0.1 ms, and a task would double that.
    """

    def __init__(
        self,
        path: ReadPath,
        order: list[NodeName],
        clients: Mapping[NodeName, StorageClient],
        ask: Ask[T],
        attempt_s: float,
        *,
        vital: bool,
    ) -> None:
        self._path = path
        self._to_ask = deque(order)
        self._clients = clients
        self._ask = ask
        self._attempt_s = attempt_s
        # This lets a new attempt start every `attempt_s` without exceeding _MAX_CONCURRENT.
        self._within_s = attempt_s * (_MAX_CONCURRENT if path.hedges else 1)
        self._vital = vital
        self._max_concurrent = len(order) if vital else _MAX_CONCURRENT
        self._loop = asyncio.get_running_loop()
        self._outcome: asyncio.Future[T] = self._loop.create_future()
        self._asked_last = self._loop.time()
        self._running: dict[asyncio.Future[T], tuple[NodeName, float]] = {}
        """The node and start time of each attempt."""
        self._hedge: asyncio.TimerHandle | None = None
        self.errors: dict[NodeName, BorealError] = {}

    async def run(self) -> T:
        """Return the first good answer, or raise _AllFailed. No attempt is left running."""
        try:
            self._advance()
            return await self._outcome
        finally:
            await self._end()

    def _advance(self) -> None:
        """Start a read attempt on the next node unless one is running, and arm the hedge timer."""
        if not self._running and not self._start_next():
            self._outcome.set_exception(_AllFailed())
            return
        hedges = self._path.hedges
        if hedges and self._to_ask and len(self._running) < self._max_concurrent:
            delay_s = hedges.delay_s
            self._hedge = self._loop.call_later(delay_s, self._on_hedge_timer, hedges, delay_s)

    def _start_next(self) -> bool:
        """Start an attempt on the next node. Return False if none is left."""
        while self._to_ask:
            name = self._to_ask.popleft()
            client = self._clients.get(name)
            if client is not None:
                asked_at = self._path.asked(name)
                self._asked_last = self._loop.time()
                call = asyncio.ensure_future(self._ask(client, self._within_s))
                self._running[call] = (name, asked_at)
                call.add_done_callback(self._on_done)
                return True
        return False

    def _on_hedge_timer(self, hedges: HedgeBudget, delay_s: float) -> None:
        """Start a hedged attempt on the next node, if the budget allows it or the last one timed
        out.
        """
        for name, _ in self._running.values():
            self._path.waited_for(name, delay_s)
        timed_out = self._loop.time() - self._asked_last >= self._attempt_s
        if timed_out or self._vital or hedges.spend():  # else retry after the next delay
            self._to_ask = deque(self._path.rank(self._to_ask))
            self._start_next()
        self._advance()

    def _on_done(self, call: asyncio.Future[T]) -> None:
        """Record a finished attempt, and complete the round or try the next node."""
        error = None if call.cancelled() else call.exception()  # retrieved, or asyncio logs it
        if call not in self._running:
            return  # another attempt won
        name, asked_at = self._running.pop(call)
        if isinstance(error, NODE_LOCAL_ERRORS):
            self._path.failed(name, error)
            self.errors[name] = error
        elif error is None and not call.cancelled():
            self._path.answered(name, asked_at)
        else:
            self._path.ended(name)
        if self._outcome.done():
            return
        if isinstance(error, NODE_LOCAL_ERRORS):
            self._stop_hedge()
            self._advance()
        elif error is not None:
            self._outcome.set_exception(error)
        elif call.cancelled():
            self._outcome.cancel()
        else:
            self._outcome.set_result(call.result())

    def _stop_hedge(self) -> None:
        if self._hedge is not None:
            self._hedge.cancel()
            self._hedge = None

    async def _end(self) -> None:
        self._stop_hedge()
        if self._outcome.done() and not self._outcome.cancelled():
            self._outcome.exception()  # retrieved, as the caller may have been cancelled
        if not self._running:
            return
        calls, self._running = self._running, {}
        for call, (name, _) in calls.items():
            self._path.ended(name)
            call.cancel()
        # A page stream's future is done at once; a task needs a turn of the loop.
        if ending := [call for call in calls if not call.done()]:
            await asyncio.wait(ending)
