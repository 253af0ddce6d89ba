"""`python -m storage_node`: a node's log process, which starts its page process."""

from __future__ import annotations

import asyncio
import math
import signal
import sys
from collections.abc import Callable
from pathlib import Path

import click
import uvloop

from boreal.concurrency.tasks import TaskGroup, first_of
from boreal.errors import BadUsage, BorealError
from boreal.names import ENVIRONMENT_PREFIX
from boreal.observability import logs
from boreal.observability.metrics import served
from boreal.rpc.edge import listen, make_server, stop_server
from boreal.rpc.generated import storage_pb2_grpc
from boreal.rpc.health import add_health
from boreal.rpc.options import identity_options, take_identity
from boreal.security.key_options import key_options, keys_of
from boreal.system import libraries
from boreal.system.files import allow_open_files
from boreal.system.takeover import allow_takeover
from boreal.types import NodeName
from storage_node.backpressure import Backpressure
from storage_node.config import (
    BACKTRACK_LIMIT_BYTES,
    BACKUP_RETENTION_BYTES,
    HISTORY_BYTES,
    RETAIN_LOG_BYTES,
    SCRUB_INTERVAL_S,
    StorageConfig,
)
from storage_node.disk import only_process_of
from storage_node.index.image_format import lz4_library
from storage_node.index.native_store import lmdb_functions
from storage_node.log.append import AppendHandler
from storage_node.log.append_stream import append_server
from storage_node.log.branching import Branching
from storage_node.log.catch_up import CatchUp
from storage_node.log.compression import WalCompressor
from storage_node.log.detach_parent import ParentDetacher
from storage_node.log.disk_monitor import DiskMonitor, release_for_start
from storage_node.log.epoch_enforcer import EpochEnforcer
from storage_node.log.garbage_collection import LogTrimmer
from storage_node.log.heartbeat import Heartbeat
from storage_node.log.log_only_gc import LogOnlyGc
from storage_node.log.membership import Membership
from storage_node.log.metrics import log_metrics
from storage_node.log.missed_branches import MissedBranches
from storage_node.log.page_supervisor import PageProcess, PageSupervisor
from storage_node.log.rebuild import Rebuild
from storage_node.log.service import BundlesService, StorageLogService
from storage_node.log.volumes import Volumes
from storage_node.native_cipher import libcrypto
from storage_node.node_id import node_id
from storage_node.pages import process
from storage_node.rewrap import rewrap_all
from storage_node.scrub.metrics import scrub_metrics
from storage_node.scrub.scrubber import Scrubber

_GRACE_SECONDS = 0.5

_log = logs.Log()


async def serve(config: StorageConfig, start_pages: Callable[[], PageProcess] | None) -> None:
    """Run the node until SIGTERM or SIGINT."""
    finished = asyncio.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(number, finished.set)
    own_id = node_id(config.data_dir)
    volumes = Volumes(config)
    membership = Membership()
    pages = PageSupervisor(config.name, start_pages)
    catch_up = CatchUp(volumes, membership, pages.notify)
    appends = AppendHandler(volumes, pages.notify, config.pressure)

    def changed() -> None:
        pages.notify()
        catch_up.wake()

    news = asyncio.Event()
    branching = Branching(config, volumes, membership, changed, news.set)
    missed = MissedBranches(config, volumes, membership, changed)
    rebuild = Rebuild(config, volumes, membership, missed, changed)
    scrubber = Scrubber(config, volumes, membership, pages, rebuild.discard)
    server = make_server()
    log_service = StorageLogService(config.name, volumes, membership, appends, changed)
    storage_pb2_grpc.add_StorageLogServicer_to_server(log_service, server)
    storage_pb2_grpc.add_BundlesServicer_to_server(BundlesService(volumes), server)

    def ready() -> bool:
        # A rolling restart stops the next node once this one is ready. An empty disk has no
        # unhealthy copy, so ask the control plane which volumes should be here.
        complete = membership.known and set(membership.volumes) <= dict(volumes).keys()
        return pages.running and complete and volumes.healthy(membership.abandoned)

    add_health(server, ready)
    stream = append_server(appends)
    try:
        listen(server, f"{config.host}:{config.log_port}")
        await server.start()
        await stream.start(config.host, config.frames_port)
        metrics = served(
            config.host,
            config.metrics_port,
            lambda: (*log_metrics(config, volumes, pages), *scrub_metrics(scrubber)),
            about={"component": "storage", "name": config.name, "zone": config.zone},
            ready=ready,
        )
        async with metrics, TaskGroup() as tasks:
            heartbeat = Heartbeat(
                config,
                own_id,
                volumes,
                membership,
                lambda: pages.running,
                lambda: branching.branch_points,
                scrubber.report,
                news,
            )
            upkeep = (
                LogTrimmer(volumes),
                WalCompressor(volumes),
                ParentDetacher(config, volumes, membership),
                EpochEnforcer(volumes, membership),
                DiskMonitor(config.data_dir, volumes, news.set),
            )
            work = (heartbeat, catch_up, pages, rebuild, branching, missed, scrubber)
            jobs = [tasks.create_task(job.run()) for job in (*work, *upkeep)]
            if not config.keeps_pages:
                jobs.append(tasks.create_task(LogOnlyGc(volumes, membership).run()))
            _log.info("storage node started", id=own_id, volumes=[volume for volume, _ in volumes])
            await finished.wait()
            for job in jobs:
                job.cancel()
    except ExceptionGroup as errors:
        if isinstance(refusal := first_of(errors), BadUsage):  # by the control plane, or a port
            raise refusal from None
        raise
    finally:
        await stream.stop()
        await stop_server(server, _GRACE_SECONDS)
        volumes.close()
    _log.info("storage node stopped")


def run(
    config: StorageConfig, start_pages: Callable[[], PageProcess] | None, *, insecure: bool
) -> None:
    """Run the log process; exit with a message if it cannot start, or is refused."""
    logs.start(config.name)
    try:
        take_identity(config.tls_dir, insecure=insecure)
        config.keys.check()
        libraries.path("boreal_native")  # report a broken installation here, not in the child
        libcrypto()
        if config.keeps_pages:
            lz4_library()
            lmdb_functions()
        with only_process_of(config.data_dir):
            release_for_start(config.data_dir)
            if count := rewrap_all(config.data_dir, config.keys):
                _log.info("data keys rewrapped", volumes=count, master_key=config.keys.name)
            uvloop.run(serve(config, start_pages))
    except BorealError as error:
        _log.error("storage node cannot run", code=error.code, why=error.message)
        sys.exit(1)


@click.command(context_settings={"auto_envvar_prefix": ENVIRONMENT_PREFIX})
@click.option("--name", required=True, help="The node's name: sn-1, sn-2, ...")
@click.option("--zone", required=True, help="The node's availability zone.")
@click.option(
    "--data-dir",
    required=True,
    type=click.Path(file_okay=False, path_type=Path),
    help="The node's data directory.",
)
@click.option("--control", required=True, metavar="HOST:PORT", help="The control plane.")
@click.option(
    "--log-port", required=True, type=click.IntRange(1, 65535), help="gRPC: WAL, bundles."
)
@click.option(
    "--frames-port", required=True, type=click.IntRange(1, 65535), help="Framed stream: appends."
)
@click.option("--pages-port", required=True, type=click.IntRange(1, 65535), help="gRPC: pages.")
@click.option(
    "--page-frames-port",
    required=True,
    type=click.IntRange(1, 65535),
    help="Framed stream: page reads.",
)
@click.option(
    "--log-only",
    is_flag=True,
    help="Keep only the WAL; other nodes materialize pages. Must be set from the first start on.",
)
@click.option("--metrics-port", type=click.IntRange(1, 65535), help="HTTP: Prometheus metrics.")
@click.option(
    "--pages-metrics-port",
    type=click.IntRange(1, 65535),
    help="HTTP: Prometheus metrics of the page process.",
)
@click.option("--host", default="127.0.0.1", show_default=True, help="Where to listen.")
@click.option("--advertise", metavar="HOST", help="How others reach this node.  [default: --host]")
@click.option(
    "--retain-log-mib",
    default=RETAIN_LOG_BYTES >> 20,
    show_default=True,
    type=click.IntRange(1),
    help="WAL that a volume keeps below its GC horizon before garbage collection, in MiB.",
)
@click.option(
    "--history-mib",
    default=HISTORY_BYTES >> 20,
    show_default=True,
    type=click.IntRange(0),
    help="The minimum point-in-time restore window, in MiB of WAL.",
)
@click.option(
    "--history-seconds",
    default=0,
    type=click.IntRange(0),
    help="The maximum age of that window.  [default: unlimited]",
)
@click.option(
    "--backtrack-limit-mib",
    default=BACKTRACK_LIMIT_BYTES >> 20,
    show_default=True,
    type=click.IntRange(0),
    help="The most WAL that a volume keeps for its cluster's BacktrackWindow, in MiB.",
)
@click.option(
    "--backup-retention-mib",
    default=BACKUP_RETENTION_BYTES >> 20,
    show_default=True,
    type=click.IntRange(0),
    help="The most WAL that a volume keeps until continuous backup has archived it, in MiB. "
    "Beyond it the backup has a gap.",
)
@click.option(
    "--index-lag-mib",
    default=Backpressure().soft_bytes >> 20,
    show_default=True,
    type=click.IntRange(1),
    help="Unindexed WAL above which the writer is throttled, in MiB.",
)
@click.option(
    "--scrub-interval",
    default=SCRUB_INTERVAL_S,
    show_default=True,
    type=click.IntRange(0),
    metavar="SECONDS",
    help="How often all stored data is checked in the background. 0: only on request.",
)
@key_options
@click.option(
    "--encrypt-on-request",
    is_flag=True,
    help="Encrypt only the volumes that are created as encrypted. The master key is not read "
    "before the first of them.",
)
@identity_options
def main(
    name: str,
    zone: str,
    data_dir: Path,
    control: str,
    log_port: int,
    frames_port: int,
    pages_port: int,
    page_frames_port: int,
    log_only: bool,
    metrics_port: int | None,
    pages_metrics_port: int | None,
    host: str,
    advertise: str | None,
    retain_log_mib: int,
    history_mib: int,
    history_seconds: int,
    backtrack_limit_mib: int,
    backup_retention_mib: int,
    index_lag_mib: int,
    scrub_interval: int,
    master_key: Path | None,
    master_key_command: str | None,
    key_history: Path | None,
    encrypt_on_request: bool,
    tls_dir: Path | None,
    insecure: bool,
) -> None:
    """Run a Boreal storage node."""
    allow_open_files()
    config = StorageConfig(
        name=NodeName(name),
        zone=zone,
        data_dir=data_dir,
        host=host,
        advertise=advertise,
        control=control,
        log_port=log_port,
        frames_port=frames_port,
        pages_port=pages_port,
        page_frames_port=page_frames_port,
        keeps_pages=not log_only,
        metrics_port=metrics_port,
        pages_metrics_port=pages_metrics_port,
        retain_log_bytes=retain_log_mib << 20,
        history_bytes=history_mib << 20,
        history_s=history_seconds or math.inf,
        backtrack_limit_bytes=backtrack_limit_mib << 20,
        backup_retention_bytes=backup_retention_mib << 20,
        scrub_interval_s=scrub_interval,
        pressure=Backpressure(soft_bytes=index_lag_mib << 20),
        tls_dir=tls_dir.absolute() if tls_dir else None,
        keys=keys_of(master_key, master_key_command, key_history, on_request=encrypt_on_request),
    )
    run(config, None if log_only else process.make_starter(config), insecure=insecure)


if __name__ == "__main__":
    allow_takeover()
    main()
