"""Carries out `boreal restore`, from the storage nodes if possible, and else from an archive."""

from __future__ import annotations

import asyncio
import shlex
import time
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from boreal.client.backups import restore_spec
from boreal.client.capacity import range_of, set_range
from boreal.client.control import ControlClient, Place, connect, of_control_plane
from boreal.client.history import history_of
from boreal.client.recovery_target import RecoveryTarget
from boreal.engines import POSTGRES
from boreal.errors import BadUsage, BorealError, Failed
from boreal.local import cluster, ports
from boreal.local.cluster import ClusterConfig, where_option
from boreal.local.command_lines import control_plane_runs
from boreal.local.master_key import keys_of
from boreal.local.replicator import has_local_archive, url_of
from boreal.model.capacity import CapacityRange
from boreal.names import FIRST, check_name
from boreal.operations import clusters
from boreal.operations.interrupt import interrupt_on_termination, on_interrupt
from boreal.operations.lifecycle import bring_up
from boreal.operations.printable import printable
from boreal.operations.reporter import Reporter, Silent
from boreal.operations.restore_windows import time_text
from boreal.operations.retention import default_retention
from boreal.operations.server_options import ServerOptions
from boreal.operations.up_options import UpOptions
from boreal.rpc.generated.catalog_pb2 import CatalogEntry, ClusterSpec
from boreal.rpc.generated.replicator_pb2 import ArchiveAccess, Backup, BackupListing
from boreal.types import format_lsn
from boreal_cli.backups import choice
from boreal_cli.backups.archives import Direct, ThroughFleet, access_to, fingerprint
from boreal_cli.backups.progress import restore_progress

_GRANT_EVERY_S: Final = 2.0
_PROBLEMS_SHOWN: Final = 10


@dataclass(frozen=True, slots=True, kw_only=True)
class RestoreOptions:
    """The options of `boreal restore`."""

    name: str
    data_dir: Path
    url: str = ""
    """The URL of the archive to restore from; if empty, the storage nodes are tried first and then
    the fleet's archive.
    """
    source: str = ""
    """The source to restore: a cluster's name, or a backup's id."""
    snapshot: str = ""
    target: RecoveryTarget | None = None
    key_file: Path | None = None
    retention_days: int | None = None
    port: int | None = None
    capacity: CapacityRange | None = None
    """The new cluster's serverless capacity range; None to take the source's."""
    pause_after_s: int | None = 0
    """The idle time after which the new cluster pauses; None for the runtime's default."""


def restore(place: Place | None, options: RestoreOptions, reporter: Reporter) -> str:
    """Restore a cluster, wait until it serves SQL, and return its connection string.

    `place` is None if there is no fleet yet.
    """
    check_name(options.name)
    if options.name == FIRST:
        raise BadUsage(f"{FIRST} is the fleet's first cluster; give the restored one another name")
    if options.url or place is None:
        return _from_archive(place, options, reporter)
    clusters.check_running(place)
    fleet, source, reaches = asyncio.run(_source_on_nodes(place, options))
    if source is None:
        backup = _in_own_archive(place, fleet, options, None, reporter)
    elif namesake := _earlier_namesake(place, fleet, source, options):
        backup = namesake
    else:
        spec = clusters.new_spec(options.name, source.name, options.target or RecoveryTarget())
        spec.backup_retention_days = options.retention_days or 0
        set_range(spec, options.capacity)
        try:
            return clusters.create(place, spec, options.port, options.pause_after_s, reporter)
        except BadUsage as refusal:
            if reaches:
                raise
            by_id = replace(options, source=source.uid, snapshot=options.snapshot and source.uid)
            backup = _in_own_archive(place, fleet, by_id, refusal, reporter)
    reporter.notice("the storage nodes do not have that state; restoring from the archive")
    access = access_to("", options.key_file)
    _check_key(place, backup, options.key_file)
    return _restore(place, backup, access, options, reporter)


async def _source_on_nodes(
    place: Place, options: RestoreOptions
) -> tuple[str, ClusterSpec | None, bool]:
    """Look up the cluster or snapshot to restore in the fleet's catalog.

    Return the fleet's id, the source's spec if it exists, and whether the storage nodes' history
    surely reaches back to the requested time or LSN.
    """
    name, target = options.snapshot or options.source or FIRST, options.target
    async with connect(place) as control:
        entries = (await of_control_plane(control.catalog.listing(), place)).entries
        fleet = next((each.spec.uid for each in entries if each.spec.name == FIRST), "")
        spec = next(
            (each.spec for each in entries if name in {each.spec.name, each.spec.uid}), None
        )
        if spec is None or target is None:
            if spec and not options.snapshot:
                raise BadUsage(f"give --to WHEN; `boreal clone` copies {spec.name} as it is now")
            return fleet, spec, True
        history = history_of(await control.of(spec.name).cluster_status())
    if target.at is None:
        return fleet, spec, (target.lsn or 0) >= history.oldest
    # A node's oldest state is known to the second.
    oldest = history.oldest_at
    return fleet, spec, oldest is not None and (target.at - oldest).total_seconds() > 1


def _earlier_namesake(
    place: Place, fleet: str, source: ClusterSpec, options: RestoreOptions
) -> Backup | None:
    """The backup of an earlier cluster that had the source's name at the target time, if any.

    The present cluster of that name may be a later clone, which would give its parent's state.
    """
    unix_us = options.target.unix_us if options.target else 0
    if 0 < unix_us < source.created_unix_ms * 1000:
        with suppress(BadUsage):  # there is none
            found = _in_own_archive(place, fleet, options, None, Silent())
            return found if found.fleet == fleet else None
    return None


def _in_own_archive(
    place: Place, fleet: str, options: RestoreOptions, refusal: BadUsage | None, reporter: Reporter
) -> Backup:
    """Find the backup to restore in the fleet's archive, when the storage nodes lack the data.

    `refusal` is the storage nodes' error, which is raised if the archive lacks the data too.
    """
    name = options.snapshot or options.source
    refusal = refusal or BadUsage(
        f"there is no cluster {name[:80]!r}; `boreal clusters` lists them"
    )
    if isinstance(place, ClusterConfig) and not (
        place.fleet.archive_url or has_local_archive(place)
    ):
        raise refusal
    try:
        listing = asyncio.run(_listing(place, ArchiveAccess()))
        listing = choice.preferring(listing, fleet, name or FIRST, snapshot=bool(options.snapshot))
        return _chosen(listing, options, reporter, default=FIRST)
    except BorealError as error:
        raise BadUsage(f"{refusal.message}.\n{error.message}") from error


def _from_archive(place: Place | None, options: RestoreOptions, reporter: Reporter) -> str:
    """Restore from an archive: check what can be checked without a fleet, start one if necessary,
    and return the new cluster's connection string.
    """
    is_down = place is None or (isinstance(place, ClusterConfig) and not control_plane_runs(place))
    is_own = isinstance(place, ClusterConfig) and options.url == url_of(place)
    access = access_to("" if is_own else options.url, options.key_file)
    if place is None or is_down:
        listing = asyncio.run(Direct(options.url).listing())
    else:
        with ports.reserved(options.port):  # this may start the replicator
            listing = asyncio.run(_listing(place, access))
    backup = _chosen(listing, options, reporter)
    _check_key(place, backup, options.key_file)
    if place is None or is_down:
        place = _start_fleet(place is None, backup, options, reporter)
    return _restore(place, backup, access, options, reporter)


async def _listing(place: Place, access: ArchiveAccess) -> BackupListing:
    async with connect(place) as control:
        return await ThroughFleet(place, control, access).listing()


def _chosen(
    listing: BackupListing, options: RestoreOptions, reporter: Reporter, default: str = ""
) -> Backup:
    """Choose the backup that the options ask for.

    The archive's problems are reported too: missing objects explain a window that is too short.
    """
    for problem in listing.problems[:_PROBLEMS_SHOWN]:
        reporter.notice(f"the archive has a problem: {printable(problem)}")
    if options.snapshot:
        return choice.snapshot(listing, options.snapshot)
    unix_us = options.target.unix_us if options.target else 0
    return choice.cluster(listing, options.source or default, unix_us)


def _check_key(place: Place | None, backup: Backup, key_file: Path | None) -> None:
    """Raise BadUsage for a wrong master key, before anything is created.

    A remote fleet's own key is not known here, and so is not checked.
    """
    if key_file is None and isinstance(place, ClusterConfig):
        key_file = place.fleet.master_key_file
        if backup.master_key and key_file.exists() and keys_of(place.fleet).find(backup.master_key):
            return
    if not backup.master_key or (key_file is None and place is not None):
        return
    at_hand = fingerprint(key_file) if key_file else ""
    if at_hand not in (keys := (backup.master_key, *backup.later_master_keys)):
        other = f", and {key_file} has {at_hand}" if at_hand else ""
        raise BadUsage(
            f"the backup is encrypted: its master key has the fingerprint "
            f"{printable(' or '.join(keys))}{other}. Give that key with --master-key FILE"
        )


def _start_fleet(
    is_new: bool, backup: Backup, options: RestoreOptions, reporter: Reporter
) -> ClusterConfig:
    data_dir = options.data_dir
    if not is_new:
        reporter.notice(f"the fleet in {data_dir} is down; starting it")
        return bring_up(UpOptions(data_dir=data_dir), reporter)
    reporter.notice(f"starting a new fleet in {data_dir}, with an empty first cluster")
    port, reader_port = cluster.POSTGRES_PORT, None
    asked = (options.port, options.port + 1) if options.port else ()
    if options.port or not ports.is_free(port):
        port, reader_port = ports.free_ports(2, avoid=asked)
    engine = backup.spec.engine or POSTGRES  # the other engine need not be downloaded
    up = UpOptions(
        data_dir=data_dir,
        server=ServerOptions(engine=engine),
        postgres_port=port,
        reader_port=reader_port,
    )
    return bring_up(replace(up, reserved_ports=asked), reporter)


def _restore(
    place: Place, backup: Backup, access: ArchiveAccess, options: RestoreOptions, reporter: Reporter
) -> str:
    """Create a cluster from a backup, wait for it, and return its connection string.

    The cluster is dropped again if its volume cannot be completed, or after an interrupt.
    """
    spec = restore_spec(backup, options.name, url=access.url, target=options.target)
    spec.backup_retention_days = default_retention(place, options.retention_days)
    set_range(spec, options.capacity or range_of(backup.spec))
    spec.origin.archive.needs_grant = bool(access.credentials or access.master_key)
    with ports.reserved(options.port):  # this may start the replicator
        asyncio.run(_admit(place, spec.name, access))
    reporter.notice(f"restoring {_what(backup, options.target)}")

    def undo() -> str:
        with on_interrupt(lambda: f"interrupted again; `boreal drop {spec.name}` deletes the rest"):
            return asyncio.run(_remove(place, spec, reporter))

    interrupt_on_termination()
    with on_interrupt(lambda: f"interrupted. {undo()}"):
        entry = clusters.add(place, spec, options.port, options.pause_after_s, reporter)
        try:
            entry = asyncio.run(_await_volume(place, entry.spec, access, reporter))
        except BorealError as error:
            why = printable(error.message.removesuffix(". The control plane keeps trying"))
            raise Failed(f"{why}\n{undo()}") from error
        dsn = clusters.await_sql(place, entry, reporter)
    if not spec.backup_retention_days and options.retention_days is None:
        reporter.notice(_not_backed_up(place, spec.name, options.url))
    return dsn


def _what(backup: Backup, target: RecoveryTarget | None) -> str:
    when = target or time_text(backup.windows[-1].to_unix_us)
    return printable(f"{backup.spec.name} (id {backup.spec.uid}) as of {when}")


def _not_backed_up(place: Place, name: str, url: str) -> str:
    where = where_option(place.fleet.directory) if isinstance(place, ClusterConfig) else ""
    steps = f"`boreal backups retention 7{where} --cluster {name}`"
    if isinstance(place, ClusterConfig) and not place.fleet.archive_url:
        steps = f"`boreal up{where} --archive {shlex.quote(url or 'URL')}` and {steps}"
    return f"{name} is not backed up; to change that, run {steps}"


async def _admit(place: Place, name: str, access: ArchiveAccess) -> None:
    """Check that the new cluster's name is free, and give the replicator access to the archive.

    The name must be free, so that undoing the restore cannot delete another cluster.
    """
    async with connect(place) as control:
        if await of_control_plane(control.catalog.find(name), place):
            raise BadUsage(f"there is a cluster {name} already; choose another name")
        await control.backups.grant_access(name, access)


async def _await_volume(
    place: Place, spec: ClusterSpec, access: ArchiveAccess, reporter: Reporter
) -> CatalogEntry:
    began = time.monotonic()
    async with connect(place) as control:
        granting = asyncio.create_task(_keep_granting(control, spec.name, access))
        try:
            with restore_progress(reporter) as show:
                entry = await control.backups.wait_restored(spec, show)
        finally:
            granting.cancel()
            await asyncio.gather(granting, return_exceptions=True)
    lsn = format_lsn(entry.state.origin_lsn)
    reporter.phase(f"the volume is restored up to {lsn}", time.monotonic() - began)
    return entry


async def _keep_granting(control: ControlClient, name: str, access: ArchiveAccess) -> None:
    """Periodically resend the archive's credentials and key, which a restarted replicator loses."""
    while access.credentials or access.master_key:
        await asyncio.sleep(_GRANT_EVERY_S)
        with suppress(BorealError):  # it is down, or died during the call
            await control.backups.grant_access(name, access)


async def _remove(place: Place, spec: ClusterSpec, reporter: Reporter) -> str:
    """Drop the cluster of an unfinished restore, if this command made it; return a message for the
    user.
    """
    try:
        async with connect(place) as control:
            entry = await control.catalog.find(spec.name)
        if entry and entry.spec.origin.archive == spec.origin.archive:
            await clusters.drop(place, spec.name, reporter)
    except BorealError as error:
        return f"{spec.name} could not be dropped ({error.message}); run `boreal drop {spec.name}`"
    return "No cluster was made"
