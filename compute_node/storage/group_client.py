"""The connections to the members of a protection group, and quorum calls to them."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Coroutine, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any

from boreal.engines.interface import Engine
from boreal.errors import BorealError, QuorumUnavailable, StaleEpoch, StaleMembership
from boreal.observability import logs
from boreal.quorum import SIX_WAY, Members, departed, epoch_of
from boreal.rpc.generated import control_pb2
from boreal.types import NodeName
from compute_node.storage.client import Addresses, Deadlines, StorageClient

_log = logs.Log()

type Call[T] = Callable[[StorageClient], Coroutine[Any, Any, T]]
Nodes = Sequence[control_pb2.StorageNode]


def members_of(nodes: Iterable[control_pb2.StorageNode]) -> Members:
    """Each node's name, with the membership epoch at which it joined."""
    return {NodeName(node.name): node.since_epoch for node in nodes}


@dataclass(slots=True)
class Tally[T]:
    """The outcomes of one call to all members."""

    answers: dict[NodeName, T] = field(default_factory=dict)
    errors: dict[NodeName, BorealError] = field(default_factory=dict)
    running: dict[asyncio.Task[T], NodeName] = field(default_factory=dict)

    def record(self) -> None:
        """Sort the finished calls into `answers` and `errors`. Raises StaleEpoch."""
        for task in [task for task in self.running if task.done()]:
            name = self.running.pop(task)
            try:
                self.answers[name] = task.result()
            except StaleEpoch:
                raise
            except BorealError as error:
                self.errors[name] = error

    def cancel(self) -> None:
        """Cancel the calls that are still running."""
        for task in self.running:
            task.cancel()


class GroupClient:
    """Holds a client for each of a volume's storage nodes, and makes quorum calls, on one event
    loop.

    Invariants: the membership epoch never decreases. The answers that a call returns were all
    requested and received under one membership epoch: when the members change, it starts over. So
    every call passed here must be idempotent.
    """

    def __init__(self, deadlines: Deadlines, engine: Engine) -> None:
        self._deadlines = deadlines
        self._engine = engine
        self.nodes: tuple[control_pb2.StorageNode, ...] = ()
        """The storage nodes, as the control plane last reported them. Read only."""
        self.members: Members = {}
        self.epoch = 0
        self.clients: dict[NodeName, StorageClient] = {}
        self.with_pages: dict[NodeName, StorageClient] = {}
        self._waiting: set[asyncio.Future[None]] = set()
        """The futures of running calls, which are resolved when the membership epoch rises."""
        self._subscribers: list[Callable[[Nodes], None]] = []
        self._background: set[asyncio.Task[Any]] = set()

    def is_newest(self, name: NodeName) -> bool:
        """Whether the storage node is the only one that joined in the latest membership change.

        It is false for the six nodes of a newly placed protection group: they share one membership
        epoch, and none of them is joining.
        """
        return [each for each, since in self.members.items() if since == self.epoch] == [name]

    def subscribe(self, on_members: Callable[[Nodes], None]) -> None:
        """Have `on_members` called with each changed member list, before `set_members` returns."""
        self._subscribers.append(on_members)

    def set_members(self, nodes: Iterable[control_pb2.StorageNode]) -> None:
        """Use this member list, unless its membership epoch is older. Unchanged members stay
        connected.
        """
        nodes = tuple(nodes)
        members = members_of(nodes)
        if nodes == self.nodes or epoch_of(members) < self.epoch:
            return
        self._connect(nodes, departed(self.members, members))
        if epoch_of(members) > self.epoch:
            for waiting in self._waiting:
                waiting.set_result(None)
            self._waiting.clear()
        self.nodes, self.members, self.epoch = nodes, members, epoch_of(members)
        for on_members in self._subscribers:
            on_members(nodes)

    def _connect(self, nodes: Nodes, gone: set[NodeName]) -> None:
        wanted = {
            NodeName(node.name): Addresses(
                log=node.addresses.log,
                frames=node.addresses.frames,
                pages=node.addresses.pages,
                page_frames=node.addresses.page_frames,
            )
            for node in nodes
        }
        for name, client in list(self.clients.items()):
            if name in gone or wanted[name] != client.addresses:
                del self.clients[name]
                self.with_pages.pop(name, None)
                self._spawn(client.close(grace_s=self._deadlines.call_s))
        for name, addresses in wanted.items():
            if name not in self.clients:
                client = StorageClient(name, addresses, self._deadlines, self._engine)
                self.clients[name] = client
                if addresses.pages:
                    self.with_pages[name] = client

    async def close(self) -> None:
        """Cancel calls in flight and close the connections."""
        for task in self._background:
            task.cancel()
        await asyncio.gather(*self._background, return_exceptions=True)
        clients = list(self.clients.values())
        self.clients.clear()
        self.with_pages.clear()
        await asyncio.gather(*(client.close() for client in clients))

    async def quorum[T](
        self, what: str, call: Call[T], needed: int, *, linger_s: float = 0.0
    ) -> dict[NodeName, T]:
        """Call all members, and return their answers once at least `needed` have answered.

        It waits for further answers until `linger_s` after its start. Raises StaleEpoch as soon as
        one node does, and QuorumUnavailable as soon as `needed` is out of reach. The remaining
        calls continue in the background until their deadlines.
        """
        tally = await self._ask(self.clients, call, needed, linger_s, fail_fast=True)
        if len(tally.answers) < needed:
            reasons = "; ".join(f"{name}: {error}" for name, error in tally.errors.items())
            raise QuorumUnavailable(
                f"{what}: {len(tally.answers)} of {SIX_WAY.copies} storage nodes answered; "
                f"{needed} are needed. {reasons}",
                answered=len(tally.answers),
                needed=needed,
            )
        return tally.answers

    async def poll[T](self, call: Call[T], wanted: int, *, linger_s: float) -> dict[NodeName, T]:
        """Call all members, and return the answers once there are `wanted`, or no more can come.

        It waits up to `linger_s` from its start for further ones, and then cancels the late calls.
        """
        tally = await self._ask(self.clients, call, wanted, linger_s, fail_fast=False)
        tally.cancel()
        return tally.answers

    async def poll_page_nodes[T](self, call: Call[T]) -> dict[NodeName, T]:
        """Call every member that has pages, and return the answers that arrive. Raises
        StaleEpoch.
        """
        return (await self._ask(self.with_pages, call, 0, math.inf, fail_fast=False)).answers

    async def _ask[T](
        self,
        clients: dict[NodeName, StorageClient],
        call: Call[T],
        needed: int,
        linger_s: float,
        *,
        fail_fast: bool,
    ) -> Tally[T]:
        while True:
            changed: asyncio.Future[None] = asyncio.get_running_loop().create_future()
            tally = Tally(running={self._spawn(call(each)): name for name, each in clients.items()})
            self._waiting.add(changed)
            try:
                await _collect(tally, changed, needed, linger_s, fail_fast=fail_fast)
                is_stale = any(isinstance(e, StaleMembership) for e in tally.errors.values())
                if is_stale and len(tally.answers) < needed:
                    # The next heartbeat brings the newer list.
                    await asyncio.wait({changed}, timeout=self._deadlines.call_s)
            finally:
                self._waiting.discard(changed)
            if not changed.done():
                return tally
            tally.cancel()

    def _spawn[T](self, call: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Run `call` as a background task, which `close` cancels."""
        task = asyncio.create_task(call)
        self._background.add(task)
        task.add_done_callback(self._ended)
        return task

    def _ended(self, task: asyncio.Task[Any]) -> None:
        self._background.discard(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            _log.debug("a storage call failed", error=str(error))


async def _collect[T](
    tally: Tally[T],
    changed: asyncio.Future[None],
    needed: int,
    linger_s: float,
    *,
    fail_fast: bool,
) -> None:
    """Collect the nodes' answers in `tally` until the quorum call is decided or members change."""
    clock = asyncio.get_running_loop().time
    until = clock() + linger_s
    while tally.running and not changed.done():
        lacking, left_s = needed - len(tally.answers), until - clock()
        if (lacking <= 0 and left_s <= 0) or (fail_fast and lacking > len(tally.running)):
            return
        awaited: set[asyncio.Future[Any]] = {changed, *tally.running}
        timeout_s = None if lacking > 0 or left_s == math.inf else left_s
        await asyncio.wait(awaited, timeout=timeout_s, return_when=asyncio.FIRST_COMPLETED)
        tally.record()
