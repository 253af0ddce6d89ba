"""A restore: fills a replica volume from a backup in an archive.

The cluster gets the volume only with Control.VolumeCreated, after all of it is durable and indexed,
so nothing half-restored is ever served. A damaged or missing object ends the restore for good.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing
from typing import Final

from boreal import engines
from boreal.archive.reader import BackupReader, StoredBundle
from boreal.concurrency.tasks import Stopwatch, task_group
from boreal.errors import BadUsage
from boreal.observability import logs
from boreal.rpc.edge import fork_from_wire
from boreal.rpc.generated import catalog_pb2, control_pb2
from boreal.types import BlockNumber, Lsn, format_lsn
from compute_node.replicator import fill_steps
from compute_node.replicator.replica_job import ReplicaJob
from compute_node.replicator.replica_volume import ReplicaVolume
from compute_node.storage.client import manifest_from_wire
from compute_node.storage.page_import import PageRun

BUNDLE_SPACING_BYTES: Final = 256 * 1024 * 1024
"""The least WAL between two bundles that a restore stores.

Only the last bundle is needed to start. The others let the nodes delete WAL on the way.
"""

_log = logs.Log()


async def fill(job: ReplicaJob) -> None:
    """Restore the backup that the job's cluster names as its origin."""
    spec, context = job.task.spec, job.context
    job.progress("reading the archive")
    backup = await _open(job)
    _check_fit(spec, backup)
    async with context.replica(spec, job.task.volume_id) as volume, task_group() as tasks:
        restore = Restore(job, backup, volume)
        tasks.spawn(fill_steps.watch(job, volume), "watch")
        await restore.run()
        await tasks.end()


async def _open(job: ReplicaJob) -> BackupReader:
    origin = job.task.spec.origin
    archive = job.context.access.for_restore(job.task.spec)
    return await BackupReader.open(
        archive, origin.archive.backup, lsn=origin.lsn, unix_us=origin.unix_us
    )


def _check_fit(spec: catalog_pb2.ClusterSpec, backup: BackupReader) -> None:
    source = backup.record.spec
    theirs, ours = backup.engine, engines.volume_engine(spec)
    if theirs != ours:
        raise BadUsage(f"the backup of {source.name} is of engine {theirs}, not {ours}")
    if backup.record.master_key and not spec.encrypted:
        raise BadUsage(f"the backup of {source.name} is encrypted, so {spec.name} must be too")


def bundles_to_store(ends: Sequence[Lsn]) -> list[Lsn]:
    """Choose from ascending bundle ends the last one, and earlier ones that are spaced out.
    Pure.
    """
    chosen = [ends[-1]]
    for end in reversed(ends):
        if chosen[-1] - end >= BUNDLE_SPACING_BYTES:
            chosen.append(end)
    return chosen[::-1]


class Restore:
    """Restores one backup into a replica volume. Each step is retried, and continues where it can.

    The whole is never retried: the backup may have grown, and the volume cannot go back.
    """

    def __init__(self, job: ReplicaJob, backup: BackupReader, volume: ReplicaVolume) -> None:
        self._job = job
        self._backup = backup
        self._volume = volume
        self._bundles = bundles_to_store(backup.bundle_ends)
        """The end LSNs of the bundles that are still to be stored."""

    async def run(self) -> None:
        """Fill the volume and hand it to the control plane. Raises no retryable error."""
        watch = Stopwatch()
        steps = {
            "base_image": self._copy_base_image,
            "wal": self._copy_wal,
            "index": self._await_index,
            "report": self._report,
        }
        for name, step in steps.items():
            await fill_steps.retry(self._job, step)
            watch.lap(name)
        name, end = self._job.task.spec.name, format_lsn(self._backup.end)
        _log.info("restored", cluster=name, end=end, **watch.took_ms)

    def _progress(self, step: str, done_bytes: int) -> None:
        self._job.progress(step, done_bytes, self._backup.page_bytes + self._backup.wal_bytes)

    async def _copy_base_image(self) -> None:
        backup = self._backup
        self._progress("base image", 0)
        await self._volume.create(
            system_identifier=backup.system_identifier,
            lineage=await backup.first_lineage(),
            start=backup.start,
            encrypted=self._job.task.spec.encrypted,
        )
        async with aclosing(self._pages()) as runs:
            await self._volume.import_pages(backup.image_lsn, runs)

    async def _pages(self) -> AsyncGenerator[PageRun]:
        done_bytes = 0
        async with aclosing(self._backup.pages()) as runs:
            async for run in runs:
                pages = run.pages
                yield PageRun(
                    relation=fork_from_wire(run.fork),
                    first=BlockNumber(run.first_block),
                    pages=pages,
                    left_out=run.left_out,
                )
                done_bytes += len(pages)
                self._progress("base image", done_bytes)

    async def _copy_wal(self) -> None:
        backup, volume = self._backup, self._volume
        await self._copy_bundles()
        async with aclosing(backup.wal(volume.end)) as chunks:
            async for chunk in chunks:
                await volume.append(chunk.start, chunk.data, chunk.lineage)
                self._progress("WAL", backup.page_bytes + volume.end - backup.start)
                await self._copy_bundles()

    async def _copy_bundles(self) -> None:
        """Store the bundles whose WAL has been appended."""
        while self._bundles and self._bundles[0] <= self._volume.end:
            await self._copy_bundle(await self._backup.bundle(self._bundles[0]))
            del self._bundles[0]

    async def _copy_bundle(self, bundle: StoredBundle) -> None:
        # Not `put_bundle`: a retry must stage again, for the nodes that missed some contents.
        content = await self._volume.stage_contents(bundle.contents())
        await self._volume.store_bundle(manifest_from_wire(bundle.manifest), content)
        await self._volume.advance_horizon(None)

    async def _await_index(self) -> None:
        await self._volume.wait_readable(self._backup.end)

    async def _report(self) -> None:
        backup = self._backup
        await fill_steps.report_created(
            self._job,
            self._volume,
            control_pb2.VolumeCreatedRequest(
                system_identifier=backup.system_identifier,
                end_lsn=backup.end,
                settings=backup.settings,
                foreign=backup.record.fleet != self._job.context.fleet,
            ),
        )
