"""The shipper: sends the writer's WAL to the six storage nodes and computes the VDL.

The path of a commit is short:
1. `Shipper.push` adds the server's new WAL to a buffer (`outbox`).
2. One `StorageLink` for each node sends it on, and none waits for another. `group_commit` decides
   when the next group of WAL may start: across zones, long before the last one is durable.
3. Each acknowledgement goes to the `DurabilityTracker`. When the fourth one has raised the VDL
   (volume durable LSN), the shipper calls `on_vdl`, and its owner releases the commits.

The rest of the class handles what is rare: a newer writer, a new member, a full disk, and a node
that lags. The other nodes keep the WAL that such a node lacks, up to a limit. Past the limit the
node is evicted, and has to rebuild its copy. To give a slow node a chance, the WAL is throttled
from half the limit on, while that node is catching up.

In the steady state a C thread runs steps 1 to 3 (`commit_thread`), and owns their state. That is
why most methods begin with `thread.poll()`, which copies its progress, or with `thread.detach()`,
which takes the state back. You can ignore both on a first reading.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Iterable
from dataclasses import replace
from time import monotonic
from typing import NoReturn, Self

from boreal.concurrency.tasks import TaskGroup
from boreal.concurrency.waiting import until_beat_s
from boreal.errors import Internal, StaleEpoch
from boreal.model.disk_space import refuses_writes
from boreal.model.eviction import EVICTION_SETTING, throttled_bytes_per_s
from boreal.observability import logs
from boreal.observability.histogram import Durations, Sizes
from boreal.quorum import SIX_WAY, DurabilityTracker, Lineage, RecoveryPlan, epoch_of, lease
from boreal.rpc.generated import control_pb2
from boreal.types import Lsn, NodeName, VolumeId
from compute_node.shipping.commit_thread import CommitThread
from compute_node.shipping.disk_fault import DiskFault, InjectedDiskFault
from compute_node.shipping.eviction_limit import EvictionLimit
from compute_node.shipping.group_commit import GroupCommit, GroupCounts, group_interval_s
from compute_node.shipping.link import (
    LinkReport,
    LinkState,
    LinkTiming,
    StorageAddress,
    StorageLink,
)
from compute_node.shipping.outbox import Outbox
from compute_node.shipping.wal_buffer import WalBuffer
from compute_node.storage.volume_client import VolumeClient

BUFFER_BYTES = 64 * 1024 * 1024

_DEFAULT_TIMING = LinkTiming()

_log = logs.Log()


def storage_addresses(nodes: Iterable[control_pb2.StorageNode]) -> tuple[StorageAddress, ...]:
    """The addresses of the storage nodes that the control plane reported."""
    return tuple(
        StorageAddress(
            name=NodeName(node.name),
            log=node.addresses.log,
            frames=node.addresses.frames,
            since_epoch=node.since_epoch,
            has_pages=bool(node.addresses.pages),
        )
        for node in nodes
    )


class Shipper:
    """Ships the WAL of one writer, whose epoch is `lineage.last.epoch`.

    Invariant: memory is bounded by `buffer_bytes`. `on_vdl` gets increasing LSNs, each durable on a
    write quorum of nodes that adopted `lineage`.
    """

    def __init__(
        self,
        *,
        volume: VolumeId,
        lineage: Lineage,
        start: Lsn,
        tracker: DurabilityTracker,
        members: Iterable[StorageAddress],
        on_vdl: Callable[[Lsn], None],
        buffer_bytes: int = BUFFER_BYTES,
        timing: LinkTiming = _DEFAULT_TIMING,
        is_copy: bool = False,
        limit: EvictionLimit | None = None,
    ) -> None:
        """Prepare to ship the WAL from `start` on. Nothing is sent until `run` is called.

        Set `is_copy` for WAL that is already durable elsewhere, as in a restore. A node may then
        have more of it than was pushed. Without a `limit`, no node is ever evicted.
        """
        self._limit = limit
        self._tracker = tracker
        self._on_vdl = on_vdl
        self.buffer_bytes = buffer_bytes
        self._outbox = Outbox(
            volume=volume,
            lineage=lineage,
            start=start,
            tracker=tracker,
            buffer_bytes=buffer_bytes,
            on_vdl=self._vdl_advanced,
            group_commit=GroupCommit(start, self._kick),
            is_copy=is_copy,
        )
        self._timing = timing
        self._links: dict[NodeName, StorageLink] = {}
        self.thread = CommitThread(self._outbox, self._links)
        """The commit thread. A writer hands it the server's connection once commits may return."""
        self._outbox.detach_thread = self.thread.detach
        self._group: TaskGroup | None = None
        self._tasks: dict[NodeName, asyncio.Task[None]] = {}
        self._departed_bytes = 0
        """WAL bytes sent to former members."""
        self._fenced = asyncio.Event()
        self._room = asyncio.Event()
        self._room.set()
        self._vdl_timer: asyncio.TimerHandle | None = None
        self.on_group_interval: Callable[[float], None] = lambda _: None
        """A function that gets each new `GroupCommit.interval_s`, for the engine's own groups."""
        self.set_members(members)

    @classmethod
    def of_writer(
        cls, storage: VolumeClient, plan: RecoveryPlan, on_vdl: Callable[[Lsn], None]
    ) -> Self:
        """A shipper for the WAL that follows a recovery. It tracks the members of `storage`."""
        shipper = cls(
            volume=storage.volume,
            lineage=plan.lineage,
            start=plan.end,
            tracker=DurabilityTracker(SIX_WAY, plan.end),
            members=storage_addresses(storage.nodes),
            on_vdl=on_vdl,
            limit=EvictionLimit(storage),
        )
        storage.subscribe(lambda nodes: shipper.set_members(storage_addresses(nodes)))
        return shipper

    async def run(self) -> NoReturn:
        """Run the links until cancelled. Raises StaleEpoch when a newer writer owns the volume."""
        try:
            async with TaskGroup() as group:
                self._group = group
                for link in self._links.values():
                    self._start(link)
                evicting = group.create_task(self._run_eviction(), name="eviction")
                pacing = group.create_task(self._run_pacing(), name="pacing")
                try:
                    await self._fenced.wait()
                finally:
                    self._group = None  # a group that is ending takes no new member's link
                    self.thread.serve(None)
                for task in (evicting, pacing, *self._tasks.values()):
                    task.cancel()
        finally:
            self._outbox.group_commit.stop()
            if self._vdl_timer is not None:
                self._vdl_timer.cancel()
        raise self._outbox.fenced or Internal("the storage links ended unexpectedly")

    def push(self, start: Lsn, data: bytes) -> None:
        """Add WAL that begins at or before `end`. Bytes that were pushed before are skipped.

        Once `full` is true, the caller must await `room()`; pushing more than 1 MiB further raises
        Internal. Raises StaleEpoch once fenced, and CorruptWal if the repeated bytes differ.
        """
        self.thread.detach()
        self._outbox.push(start, data)
        if self._outbox.full:
            self._room.clear()

    def inject(self, fault: DiskFault) -> None:
        """Apply a disk fault to one node's appends, replacing its previous one."""
        self.thread.detach()
        for index, name in enumerate(sorted(self._links)):
            if index == fault.index:
                self._links[name].injected_fault = InjectedDiskFault(fault)

    @property
    def buffer(self) -> WalBuffer:
        """The buffer of recent WAL. Read only."""
        return self._outbox.buffer

    def trim_buffer(self, kept_bytes: int) -> None:
        """Free the buffered WAL that every node has, except the last durable `kept_bytes`."""
        self.thread.release_memory()
        if (held := self.held_everywhere) is not None:
            self._outbox.buffer.trim(Lsn(min(held, self.vdl - kept_bytes)))

    @property
    def end(self) -> Lsn:
        """The LSN of the next byte to push."""
        self.thread.poll()
        return self._outbox.buffer.end

    @property
    def vdl(self) -> Lsn:
        """The LSN up to which the WAL is durable on a write quorum."""
        self.thread.poll()
        return self._outbox.vdl

    @property
    def held_everywhere(self) -> Lsn | None:
        """The LSN up to which all nodes that are not evicted have the WAL.

        It is None until all have reported.
        """
        self.thread.poll()
        return self._tracker.held_everywhere

    @property
    def full(self) -> bool:
        """Whether `push` must wait: true from when the buffer fills until half of it is durable."""
        return not self._room.is_set()

    async def room(self) -> None:
        """Return once `full` is false. Raises StaleEpoch once fenced."""
        await self._room.wait()
        if self._outbox.fenced is not None:
            raise self._outbox.fenced

    @property
    def fenced(self) -> StaleEpoch | None:
        """The error that fenced this writer, if any. `run()` raises it too."""
        return self._outbox.fenced

    def set_members(self, members: Iterable[StorageAddress]) -> None:
        """Ship to these members from now on, unless the list is of an older membership epoch.

        A departed member's link, SCL and lease contact are dropped before any request carries the
        new epoch. The other links stay up; a changed address takes effect at the next reconnect.
        """
        wanted = {member.name: member for member in members}
        epochs = {name: member.since_epoch for name, member in wanted.items()}
        before = self._outbox.ref.membership_epoch
        if epoch_of(epochs) < before:
            return
        self.thread.detach()
        for name in self._outbox.set_members(epochs):
            self._drop(name)
        for name, member in wanted.items():
            if (link := self._links.get(name)) is None:
                link = self._links[name] = StorageLink(member, self._outbox, self._timing)
                self._start(link)
            link.address = member
        if epoch_of(epochs) > before:
            _log.info("storage members", membership_epoch=epoch_of(epochs), members=sorted(wanted))
            for link in self._links.values():
                link.retry_now()

    def set_eviction_limit(self, size_mib: int) -> None:
        """Set how much WAL a node may lack before it is evicted; 0 selects the default."""
        if self._limit is not None:
            self._limit.setting_mib = size_mib

    def set_pgmrpl(self, lsn: Lsn) -> None:
        """Announce with the next appends that no page will be read as of an LSN below `lsn`.

        Aurora calls this the PGMRPL (protection group minimum read point LSN). The nodes collect
        garbage below it.
        """
        self._outbox.pgmrpl = lsn

    def set_reclaim_lsn(self, lsn: Lsn) -> None:
        """Ask the nodes to free the space of the history before `lsn`; 0 withdraws the request."""
        self._outbox.set_reclaim_lsn(lsn)

    def watch_disks(self, on_change: Callable[[], None]) -> None:
        """Have `on_change` called whenever `lacks_space` may have changed."""
        self._outbox.on_disks = on_change

    @property
    def lacks_space(self) -> bool:
        """Whether full disks leave too few storage nodes for a write quorum."""
        others = [link.state for link in self._links.values() if not link.disk_full]
        return refuses_writes(
            full=len(self._links) - len(others), others=others.count(LinkState.STREAMING)
        )

    @property
    def links(self) -> tuple[LinkReport, ...]:
        """A report on the link to each node, sorted by the node's name."""
        self.thread.detach()
        evicted = self._tracker.evicted
        return tuple(
            link.report(evicted=name in evicted) for name, link in sorted(self._links.items())
        )

    @property
    def throttled(self) -> bool:
        """Whether the WAL is throttled for a node that catches up."""
        return self._outbox.group_commit.max_bytes_per_s is not None

    @property
    def contacts(self) -> tuple[float, ...]:
        """The monotonic send time of each node's last acknowledged append, for the lease."""
        self.thread.poll_contacts()
        heard = (link.contact_at for link in self._links.values())
        return tuple(at for at in heard if at is not None)

    @property
    def cut_off(self) -> bool:
        """Whether too few nodes answer for any commit to be acknowledged."""
        self.thread.detach()
        heard = (link.heard_at for link in self._links.values())
        return lease.cut_off(SIX_WAY, (at for at in heard if at is not None), monotonic())

    @property
    def shipped_bytes(self) -> int:
        """WAL bytes sent, summed over all nodes."""
        self.thread.detach()
        return self._departed_bytes + sum(link.shipped_bytes for link in self._links.values())

    @property
    def durability(self) -> Durations:
        """The commit latency histogram. Read only."""
        self.thread.detach()
        return self._outbox.commit_latency.took

    @property
    def groups(self) -> GroupCounts:
        """The cumulative statistics of group commit. Read only."""
        self.thread.detach()
        return self._outbox.group_commit.counts

    @property
    def batch_bytes(self) -> Sizes:
        """A histogram of the WAL bytes per append. Read only."""
        self.thread.detach()
        return self._outbox.batch_bytes

    def _start(self, link: StorageLink) -> None:
        if self._group is not None and self._outbox.fenced is None:
            name = link.address.name
            self._tasks[name] = self._group.create_task(self._run_link(link), name=f"link {name}")

    def _drop(self, name: NodeName) -> None:
        link = self._links.pop(name)
        link.depart()
        self._departed_bytes += link.shipped_bytes
        if (task := self._tasks.pop(name, None)) is not None:
            task.cancel()

    async def _run_link(self, link: StorageLink) -> None:
        try:
            await link.run()
        except StaleEpoch as error:
            self._fence(link.address.name, error)

    async def _run_pacing(self) -> None:
        """Keep the interval between groups in step with their latency."""
        groups, quorum = self._outbox.group_commit, self._outbox.write_quorum
        while True:
            before = replace(self.groups)
            await asyncio.sleep(until_beat_s(self._timing.contact_interval_s))
            if count := self.groups.durable - before.durable:
                round_trips_s = sorted(link.round_trip_s for link in self._links.values())
                if (round_trip_s := round_trips_s[quorum - 1]) < math.inf:
                    latency_s = (groups.counts.took_s - before.took_s) / count
                    groups.interval_s = group_interval_s(latency_s, round_trip_s)
                    self.on_group_interval(groups.interval_s)

    async def _run_eviction(self) -> None:
        if (limit := self._limit) is None:
            return
        await asyncio.sleep(self._timing.eviction_grace_s)
        measured_vdl = None
        while True:
            held = self.held_everywhere
            lags = held is None or self.vdl - held > limit.size_bytes // 2
            if lags and self.vdl != measured_vdl:
                measured_vdl = self.vdl
                await limit.refresh()
            self._evict(limit.size_bytes)
            # On the links' ticks, so that an idle process does not wake more often.
            await asyncio.sleep(until_beat_s(self._timing.contact_interval_s))

    def _evict(self, limit_bytes: int) -> None:
        """Decide which nodes are evicted, and whether the WAL is throttled."""
        self.thread.detach()
        with_pages = [name for name, link in self._links.items() if link.address.has_pages]
        before = self._tracker.evicted
        evicted = self._tracker.evict(limit_bytes, with_pages)
        for name in evicted - before:
            _log.warning(
                f"storage node evicted: it lacks more WAL than {EVICTION_SETTING}",
                node=name,
                limit_bytes=limit_bytes,
            )
        for name in before - evicted:
            _log.info("WAL is kept again for an evicted storage node", node=name)
        lags = (
            each.catch_up_lag_bytes for name, each in self._links.items() if name not in evicted
        )
        rate = throttled_bytes_per_s(max(lags, default=0), limit_bytes)
        self._outbox.group_commit.max_bytes_per_s = rate

    def _fence(self, node: NodeName, error: StaleEpoch) -> None:
        """Stop shipping permanently, because `node` has promised a newer epoch."""
        self.thread.detach()
        if self._outbox.fenced is None:
            _log.error("fenced", node=node, why=error.message, **error.details)
            self._outbox.fenced = error
            self._room.set()
            self._fenced.set()

    def _vdl_advanced(self, vdl: Lsn) -> None:
        self._on_vdl(vdl)
        self.thread.vdl_advanced()
        if self._outbox.roomy:
            self._room.set()
        if self._vdl_timer is None:
            self._send_vdl_later()

    def _kick(self) -> None:
        for link in self._links.values():
            link.kick()

    def _send_vdl_later(self) -> None:
        self._vdl_timer = asyncio.get_running_loop().call_later(
            self._timing.vdl_delay_s, self._send_vdl, self._outbox.buffer.end
        )

    def _send_vdl(self, end: Lsn) -> None:
        """Send the VDL in an empty append, unless new WAL has arrived that will carry it."""
        if end == self.end:
            self.thread.detach()
            sent = [link.send_vdl() for link in self._links.values()]
            if all(sent):
                self._vdl_timer = None
                return
        self._send_vdl_later()
