"""The live logical import: copies a PostgreSQL database at a slot's snapshot, then follows it."""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence

from boreal.client.control import Place
from boreal.concurrency.waiting import wait_until
from boreal.engines.majors import Major
from boreal.engines.quoting import literal
from boreal.errors import BadUsage, BorealError, Failed, NotNow, ProcessFailed, Unreachable
from data_import.comparison import report_earlier_cutover
from data_import.postgres import global_objects, live_checks, server_settings
from data_import.postgres.checks import check_extension_tables
from data_import.postgres.contents import BEGIN_SNAPSHOT, copy_database, major_version, phase
from data_import.postgres.cutover import Cutover
from data_import.postgres.databases import read_database, reset_read_only, set_read_only
from data_import.postgres.oneshot import OLDEST_VERSION, OneShot
from data_import.postgres.replication import Replication, read_suspended, subscription_conninfo
from data_import.postgres.roles import ADMIN
from data_import.postgres.server import Server, Session, column, explained, run, value
from data_import.postgres.tables import Table, read_sequences, read_tables, set_sequences
from data_import.postgres.verification import Verification
from data_import.source import DATABASE_NOTE, CopyInterrupted, Finding, Job, Status, note

_RESTART_S = 120.0
_CONNECT_S = 30.0
_STEADY_S = 0.3
_SCHEMA, _VERIFIED = "schema 2", "verified"
"""The keys in `Job.notes` of the schema's digest, and of the verified cut-over."""
_SCHEMA_CHANGED = (
    "the source's schema has changed since the copy, or it has large objects now. Logical "
    "replication carries neither; use --abort and import again"
)
_NOT_SUBSCRIBED = "the subscription {} in the new cluster was dropped; use --abort and import again"
_OLD_PREPARED = """
select gid from pg_prepared_xacts
where database = current_database() and prepared < now() - interval '5 s'
"""
_OTHER_SESSIONS = """
select count(*) from pg_stat_activity where datname = current_database() and usesysid is not null
and application_name !~ '^boreal[ _]import'
"""


class LivePostgres(OneShot):
    """One PostgreSQL database as a `LiveSource`, which is followed by logical replication."""

    def __init__(self, url: str, place: Place, major: Major) -> None:
        super().__init__(url, place, major)
        if not self._server.database:
            raise BadUsage("--from must name a database: postgresql://USER@HOST:PORT/DATABASE")

    def check(self) -> Sequence[Finding]:
        """Check the database as for a one-time copy, and whether logical replication can follow
        it.
        """
        findings = list(super().check())
        with self._server.session() as source:
            if major_version(source) >= OLDEST_VERSION:
                findings += live_checks.check_replication(self._server, source)
        return findings

    def check_settings(self, defaults: Mapping[str, str]) -> Sequence[Finding]:
        """Compare the server's configuration with the new cluster's defaults."""
        return server_settings.check_settings(self._first, defaults)

    def copy(self, job: Job) -> None:
        """Copy the database, and subscribe to its changes.

        A snapshot ends with its session, so a lost connection raises CopyInterrupted for a new
        copy.
        """
        try:
            self._copy(job)
        except (Unreachable, ProcessFailed) as error:
            if isinstance(error, ProcessFailed) and "connection" not in error.message:
                raise
            job.reporter.notice(f"{error.message}; waiting for the server")
            failure = Unreachable(error.message)
            for server in (self._server, Server.of(job.target)):
                wait_until(
                    server.answers, timeout_s=_RESTART_S, otherwise=lambda: failure, poll_s=0.5
                )
            raise CopyInterrupted(error.message) from error

    def _copy(self, job: Job) -> None:
        replication = Replication(job.token)
        with self._server.session() as source:
            conninfo = subscription_conninfo(self._server, source)
            with Server.of(job.target).session() as target:  # fail now, not after the copy
                replication.subscribe(target, conninfo, enabled=False)
                replication.unsubscribe(target)
            snapshot = self._begin_snapshot(source, replication, job)
            digest = live_checks.schema_digest(
                self._server, source, replication, f"--snapshot={snapshot}"
            )
            job.remember({_SCHEMA: digest, DATABASE_NOTE: self._server.database})
            suspended = read_suspended(source)
            with Server.of(job.target).session() as target:
                global_objects.copy(job, source, target)
            copy_database(self._server, source, job, self._capabilities)
            with self._target(job).session() as target, phase(job.reporter, "following the source"):
                for statement in suspended.suspend:
                    run(target, statement)
                _rehearse_cutover(source, target, suspended.resume)
                set_read_only(target, self._server.database)
                replication.subscribe(target, conninfo)
                wait_until(
                    lambda: replication.sender(source),
                    timeout_s=_CONNECT_S,
                    otherwise=lambda: NotNow("the new cluster does not connect to the source"),
                )

    def _begin_snapshot(self, source: Session, replication: Replication, job: Job) -> str:
        """Create the publications and the replication slot, and begin a transaction on `source` in
        the slot's snapshot. Export that snapshot, and return its name.
        """
        tables = read_tables(source)
        replication.publish(source, tables)
        if value(source, "select count(backend_xid) from pg_stat_activity"):
            job.reporter.notice("the replication slot waits for the source's open transactions")
        with replication.new_slot(self._server) as snapshot:
            run(source, BEGIN_SNAPSHOT)
            run(source, f"set transaction snapshot {literal(snapshot)}")
        if _plan(read_tables(source)) != _plan(tables):
            raise NotNow("the source's tables changed as the import began; try again")
        return str(value(source, "select pg_export_snapshot()"))

    def status(self, job: Job) -> Status:
        """Return the import's problems, and its lag: the unapplied WAL of all the source's
        databases.
        """
        replication = Replication(job.token)
        try:
            global_objects.check_recorded(job)
            with self._server.session() as source, self._target(job).session() as target:
                enabled = replication.is_enabled(target)
                if enabled is None and _VERIFIED in job.notes:
                    return Status(problems=("the cut-over was interrupted; repeat --finish",))
                lag_bytes = replication.lag_bytes(source)
                problems = []
                if enabled is None:
                    problems.append(_NOT_SUBSCRIBED.format(replication.name))
                elif not enabled:
                    problems.append(f"enable the subscription {replication.name} again")
                elif not _keeps_streaming(source, replication):
                    problems.append(
                        "the new cluster does not receive or cannot apply changes; "
                        f"`boreal logs --cluster {job.name} db-1` says why"
                    )
                if self._has_schema_changed(source, job):
                    problems.append(_SCHEMA_CHANGED)
                if prepared := column(source, _OLD_PREPARED):
                    text = "commit or roll back these prepared transactions, which block --finish"
                    problems.append(str(note(text, prepared)))
                return Status(lag_bytes=lag_bytes, problems=tuple(problems))
        except BorealError as error:
            return Status(problems=(error.message,))

    def verify(self, job: Job, wait_s: float) -> None:
        """Compare the new cluster's tables with the source's while writes go on. Raises Failed."""
        if problems := self.status(job).problems:
            raise Failed("; ".join(problems))
        with self._server.session() as source, self._target(job).session() as target:
            check_extension_tables(source, target)
            Verification(job, self._server, source, target).verify(wait_s)

    def finish(self, job: Job, wait_s: float) -> None:
        """Cut over to the new cluster.

        Dropping the subscription commits that; the rest can be repeated.
        """
        global_objects.check_recorded(job)
        replication = Replication(job.token)
        with self._server.session() as source, self._target(job).session() as target:
            if replication.is_enabled(target) is not None:
                self._cut_over(source, target, job, wait_s)
            elif _VERIFIED in job.notes:
                report_earlier_cutover(job)
            else:
                raise BadUsage(_NOT_SUBSCRIBED.format(replication.name))
            with phase(job.reporter, "slot and publications are removed"):
                replication.remove(source)
            if sessions := value(target, _OTHER_SESSIONS + f" and usename <> '{ADMIN}'"):
                job.reporter.notice(
                    f"sessions connected to {job.name}: {sessions}. Those from before the cut-over "
                    "stay read-only until they reconnect"
                )
            if sessions := value(source, _OTHER_SESSIONS):
                job.reporter.notice(
                    f"sessions still connected to the source: {sessions}. It accepts writes, and "
                    f"they no longer reach {job.name}"
                )

    def _cut_over(self, source: Session, target: Session, job: Job, wait_s: float) -> None:
        replication = Replication(job.token)
        replication.lag_bytes(source)  # raises if the slot is lost

        def check_schema() -> None:
            if self._has_schema_changed(source, job):
                raise BadUsage(_SCHEMA_CHANGED)
            check_extension_tables(source, target)

        def commit() -> None:
            global_objects.copy_changes(job, source, target)
            job.remember({_VERIFIED: "yes"})
            with target.transaction():
                replication.unsubscribe(target)
                reset_read_only(target, read_database(source))
                for statement in read_suspended(source).resume:
                    run(target, statement)

        with self._server.session() as observer:
            cutover = Cutover(
                replication,
                Verification(job, self._server, observer, target),
                source=source,
                observer=observer,
                target=target,
                reporter=job.reporter,
                wait_s=wait_s,
            )
            cutover.run(check_schema, commit)

    def abort(self, token: str) -> None:
        """Drop the import's replication slot and publications on the source."""
        with self._server.session() as source:
            Replication(token).remove(source)

    def cleanup_hint(self, token: str) -> str:
        """Return the SQL with which a user can remove the import's slot and publications by
        hand.
        """
        return Replication(token).removal_hint()

    def _target(self, job: Job) -> Server:
        return Server.of(job.target, self._server.database)

    def _has_schema_changed(self, source: Session, job: Job) -> bool:
        digest = live_checks.schema_digest(self._server, source, Replication(job.token))
        return digest != job.notes[_SCHEMA]


def _rehearse_cutover(source: Session, target: Session, resume: Sequence[str]) -> None:
    """Run the cut-over's statements and roll them back, so that a lack of privileges shows
    early.
    """
    with explained("the cut-over would fail"), target.transaction(force_rollback=True):
        set_sequences(target, read_sequences(source))
        for statement in resume:
            run(target, statement)


def _plan(tables: Sequence[Table]) -> list[tuple[str, str]]:
    return [(table.name, table.published) for table in tables]


def _keeps_streaming(source: Session, replication: Replication) -> bool:
    """Whether the same WAL sender stays connected for a while.

    A failing subscription reconnects often.
    """
    first = replication.sender(source)
    time.sleep(_STEADY_S)
    return first is not None and replication.sender(source) == first
