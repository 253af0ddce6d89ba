"""The start of an incarnation: rebuilding PGDATA from storage."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from dataclasses import asdict

from boreal.concurrency.threads import in_thread
from boreal.engines.postgres.binaries import PostgresBinaries
from boreal.errors import QuorumUnavailable, StaleEpoch
from boreal.observability import logs
from boreal.types import Epoch, format_lsn
from compute_node.config import ComputeConfig
from compute_node.engines.live_wal.log_source import LogSource
from compute_node.engines.postgres.bundles import bundle
from compute_node.engines.postgres.bundles.unlogged_appendix import without_appendix
from compute_node.engines.postgres.cache_reuse.files import ReusableFiles
from compute_node.engines.postgres.cache_reuse.record import create_write_counters
from compute_node.engines.postgres.server import prewarm, saved_statistics
from compute_node.engines.postgres.server.configuration import (
    needed,
    prepare_directories,
    write_configuration,
)
from compute_node.storage.bundle_choice import BundleChoice
from compute_node.storage.client import BundleManifest
from compute_node.storage.log_view import view_log
from compute_node.storage.volume_client import VolumeClient

_RETRY_S = 0.2

_log = logs.Log()


async def restore(
    config: ComputeConfig, binaries: PostgresBinaries, storage: VolumeClient, choice: BundleChoice
) -> tuple[BundleManifest, LogSource]:
    """Rebuild PGDATA as a standby; return the bundle used and the source of the WAL after it.

    Waits indefinitely for a read quorum, and may raise the epoch of `storage`. Raises NoBundle if
    the volume has none.
    """
    former = needed(config.pgdata)
    prewarm.put_aside(config)
    saved_statistics.put_aside(config)
    kept = await in_thread(ReusableFiles, config, storage.volume)
    while True:
        await asyncio.to_thread(prepare_directories, config, binaries)
        try:
            return await _restore(config, binaries, storage, choice, former, kept)
        except StaleEpoch as error:
            # Another writer has taken over; continue under its epoch.
            storage.raise_epoch(Epoch(error.details["promised_epoch"]))
        except QuorumUnavailable as error:
            _log.warning("waiting for storage nodes", reason=error.message)
            await asyncio.sleep(_RETRY_S)


async def _restore(
    config: ComputeConfig,
    binaries: PostgresBinaries,
    storage: VolumeClient,
    choice: BundleChoice,
    former: Mapping[str, int],
    kept: ReusableFiles,
) -> tuple[BundleManifest, LogSource]:
    manifest = without_appendix(await choice.manifest(storage))
    # After choosing the bundle, so that the view covers the bundle's WAL.
    view = view_log(await storage.positions())
    storage.follow_lineage(view.lineage.last.epoch)
    restored = await bundle.restore(manifest, storage, config.pgdata, binaries)
    source = LogSource(storage, view, durable=manifest.end)
    kept_bytes = await kept.restore(source, manifest.redo)
    await in_thread(kept.discard)
    create_write_counters(config, binaries.account)
    saved_statistics.put_back(config, storage.volume)
    write_configuration(config, binaries, former)
    _log.info(
        "restored",
        redo=format_lsn(manifest.redo),
        end=format_lsn(manifest.end),
        files=len(manifest.files),
        kept_bytes=kept_bytes,
        **asdict(restored),
    )
    return manifest, source
