"""The steps of an import, for every kind of source: begin, status, verify, finish and abort."""

from __future__ import annotations

import asyncio
import secrets
import time
from collections.abc import Mapping
from copy import deepcopy
from functools import partial

from boreal.client.capacity import set_range
from boreal.engines import majors
from boreal.errors import BadUsage, BorealError, Failed
from boreal.local import stored_catalog
from boreal.local.cluster import ClusterConfig
from boreal.model.identifiers import ask_for_aurora_version
from boreal.model.import_record import Record, Stage, record_of
from boreal.model.like_aurora import as_settings
from boreal.names import check_name
from boreal.operations import clusters
from boreal.operations.interrupt import Interrupted, interrupt_on_termination
from boreal.operations.new_cluster import NewCluster
from boreal.operations.pausing import choose_pause_after_s
from boreal.operations.printable import printable
from boreal.operations.reporter import Reporter, Silent
from boreal.operations.retention import default_retention
from boreal.rpc.generated.catalog_pb2 import CatalogEntry, ClusterSpec
from boreal.urls import with_database
from data_import.destination import Destination
from data_import.kinds import open_source
from data_import.source import (
    DATABASE_NOTE,
    ConfiguredSource,
    CopyInterrupted,
    LiveSource,
    LocalizedSource,
    LogicalSource,
    Method,
    Source,
    Status,
)

_TOKEN_BYTES = 6
_ATTEMPTS = 3
_RESUMABLE = "The copy needs its command after a restart of the replicator; repeating it resumes."
_BACKTRACKED = "the cluster was backtracked, and may lack changes; use --abort and import again"


def begin(
    destination: Destination,
    source: Source,
    given: str,
    new: NewCluster,
    *,
    method: Method,
    major: int,
    aurora_version: str,
    reporter: Reporter,
) -> str:
    """Create the cluster and copy a checked source into it; return its connection string.

    A failure or Ctrl-C aborts the import. After the restart of a server it starts over.
    """
    spec = clusters.new_spec(destination.name, "", None)
    spec.engine, spec.major, spec.encrypted = source.engine, major, new.encrypt
    spec.backup_retention_days = default_retention(destination.place, new.retention_days)
    set_range(spec, new.capacity)
    ask_for_aurora_version(spec, aurora_version)
    if method is Method.PHYSICAL:
        spec.origin.physical_import = True
    elif isinstance(source, LocalizedSource):
        spec.locale = source.cluster_locale()
    pause_after_s = choose_pause_after_s(spec, destination.runtime(), new.pause_after_s)
    settings = as_settings(asked=new.server.like_aurora)
    if isinstance(source, ConfiguredSource):
        settings = {**source.initial_settings(), **settings}
    attempt = partial(
        _attempt, destination, source, given, spec, settings, new.port, pause_after_s, reporter
    )
    for _ in range(_ATTEMPTS - 1):
        try:
            return attempt()
        except CopyInterrupted as error:
            reporter.notice(f"starting over: {error.message}")
    return attempt()


def _attempt(
    destination: Destination,
    source: Source,
    given: str,
    spec: ClusterSpec,
    settings: Mapping[str, str],
    port: int | None,
    pause_after_s: int,
    reporter: Reporter,
) -> str:
    record = Record(
        stage=Stage.COPYING,
        source=source.address,
        live=isinstance(source, LiveSource),
        token=secrets.token_hex(_TOKEN_BYTES),
        pause_after_s=pause_after_s,
    )
    spec = deepcopy(spec)
    record.store(spec)
    job = None

    def undo() -> str:
        """Abort the import, and say what is left."""
        try:
            entry = destination.entry()
            found = record_of(entry.spec) if entry else None
            if found and found.token == record.token:
                abort(destination, given, reporter)
            elif job and isinstance(source, LiveSource):  # another command has dropped the cluster
                source.abort(record.token)
        except BorealError as error:
            return f"it could not be undone: {error.message}"
        return "nothing is left of it"

    interrupt_on_termination()  # a slot that is left behind fills the source's disk
    try:
        dsn = _create(destination, spec, settings, port, reporter)
        if record.live:
            destination.keep_source(given)
        job = destination.job(reporter)
        source.copy(job)
    except KeyboardInterrupt:
        raise Interrupted(f"interrupted; {undo()}") from None
    except BaseException:
        reporter.notice(f"the import failed; {undo()}")
        raise
    if record.live:
        destination.follow(record)
    else:
        destination.complete(record)
    if database := job.notes.get(DATABASE_NOTE):
        return with_database(dsn, database)
    return dsn


def _create(
    destination: Destination,
    spec: ClusterSpec,
    settings: Mapping[str, str],
    port: int | None,
    reporter: Reporter,
) -> str:
    entry = clusters.add(destination.place, spec, port, 0, reporter, settings)
    if spec.origin.physical_import:  # it serves no SQL until the cut-over
        return destination.dsn(entry)
    return clusters.await_sql(destination.place, entry, reporter)


def resume(destination: Destination, given: str, reporter: Reporter) -> None:
    """Resume a physical import whose replicator or command was killed."""
    _, record = destination.unfinished()
    try:
        _live_source(destination, record, given).copy(destination.job(reporter))
    except BorealError as error:
        entry = destination.entry()
        if entry and entry.state.restore.failed:
            raise Failed(_failure(entry)) from error
        raise
    destination.keep_source(given)
    if record.stage is Stage.COPYING:
        destination.follow(record)


def status(destination: Destination, given: str) -> tuple[Record, Status]:
    """Return the import's record, and its lag and problems."""
    entry, record = destination.unfinished()
    if record.stage is Stage.COPYING:
        return record, Status(problems=_copy_problems(entry))
    if _was_backtracked(entry, record):
        return record, Status(problems=(_BACKTRACKED,))
    destination.check_password()
    return record, _live_source(destination, record, given).status(destination.job(Silent()))


def verify(destination: Destination, given: str, wait_s: float, reporter: Reporter) -> None:
    """Compare all tables with the source, which may be written to."""
    source = _live_source(destination, _following(destination), given)
    if not isinstance(source, LogicalSource):
        raise BadUsage("--verify is for a logical import; a physical one has the source's pages")
    interrupt_on_termination()  # so that replication is resumed
    source.verify(destination.job(reporter), wait_s)


def finish(destination: Destination, given: str, wait_s: float, reporter: Reporter) -> float:
    """Cut over to the new cluster and end the import; return the seconds that this took."""
    began = time.monotonic()
    record = _following(destination)
    _live_source(destination, record, given).finish(destination.job(reporter), wait_s)
    destination.complete(record)
    return time.monotonic() - began


def _following(destination: Destination) -> Record:
    """The record of an import whose copy is complete. BadUsage for any other."""
    entry, record = destination.unfinished()
    if _was_backtracked(entry, record):
        raise BadUsage(_BACKTRACKED)
    if record.stage is Stage.COPYING:
        raise BadUsage(
            f"the copy into {destination.name} is not complete. If its command no longer runs, "
            f"`boreal import {destination.name} --abort` removes it"
        )
    destination.check_password()
    return record


def abort(destination: Destination, given: str, reporter: Reporter) -> None:
    """Clean up the source, then drop the cluster.

    If the source cannot be cleaned up, this raises BadUsage and keeps the cluster.
    """
    _, record = destination.unfinished()
    if record.live:
        source = _live_source(destination, record, given)
        try:
            source.abort(record.token)
        except BorealError as error:
            raise BadUsage(
                f"{error.message}\nRepeat `boreal import {destination.name} --abort` when the "
                f"source answers, or give it up with `boreal drop {destination.name}`"
            ) from error
    asyncio.run(clusters.drop(destination.place, destination.name, reporter))
    destination.forget_source()


def release_source(destination: Destination, reporter: Reporter) -> None:
    """Clean up the source of a cluster's unfinished import before the cluster is dropped.

    If that fails, the user is told how to do it by hand.
    """
    check_name(destination.name)
    entry = destination.entry()
    if entry and not (entry.spec.deletion_protection or entry.spec.integrations):  # else refused
        _release(destination, entry.spec, reporter)


def release_sources(config: ClusterConfig, reporter: Reporter) -> None:
    """Clean up the sources of the unfinished imports in a stopped cluster's directory.

    The first cluster's directory has the whole fleet.
    """
    for spec in stored_catalog.specs(config.fleet):
        if not spec.snapshot and (config.is_first or spec.name == config.name):
            try:
                _release(Destination(place=config, name=spec.name), spec, reporter)
            except BadUsage as error:  # or the fleet could never be deleted
                reporter.notice(f"the source of {spec.name} was not cleaned up: {error.message}")


def _release(destination: Destination, spec: ClusterSpec, reporter: Reporter) -> None:
    record = record_of(spec)
    if record is None or not record.live:
        return
    source = _source_of(destination, spec, record, "")
    try:
        source.abort(record.token)
    except BorealError as error:
        hint = source.cleanup_hint(record.token)
        reporter.notice(f"{record.source} was not cleaned up: {error.message}\n{hint}".strip())
    destination.forget_source()


def _copy_problems(entry: CatalogEntry) -> tuple[str, ...]:
    if not entry.spec.origin.physical_import:
        return ()
    restore = entry.state.restore
    if restore.failed:
        return (_failure(entry),)
    return (printable(restore.error), _RESUMABLE) if restore.error else (_RESUMABLE,)


def _failure(entry: CatalogEntry) -> str:
    return printable(
        f"{entry.state.restore.error}; use --abort and import again. Until then the slot keeps WAL "
        "on the source"
    )


def _was_backtracked(entry: CatalogEntry, record: Record) -> bool:
    return bool(record.volume_id) and entry.state.volume_id != record.volume_id


def _live_source(destination: Destination, record: Record, given: str) -> LiveSource:
    return _source_of(destination, destination.unfinished()[0].spec, record, given)


def _source_of(
    destination: Destination, spec: ClusterSpec, record: Record, given: str
) -> LiveSource:
    method = Method.PHYSICAL if spec.origin.physical_import else Method.LOGICAL
    given = given or destination.kept_source() or record.source
    source = open_source(given, destination.place, method, majors.numbered(spec.major))
    if source.address != record.source or not isinstance(source, LiveSource):
        raise BadUsage(f"{destination.name} is imported from {record.source}; --from must match")
    return source
