"""The physical import as a `LiveSource`. The replicator copies; this prepares, watches and ends it.

The source gets one replication slot, and nothing else.
"""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, suppress
from dataclasses import replace
from functools import cached_property

from psycopg.conninfo import make_conninfo

from boreal.client.control import Place
from boreal.concurrency.load_aware_timeout import LoadAwareTimeout
from boreal.concurrency.waiting import wait_until
from boreal.engines import POSTGRES
from boreal.engines.majors import Major
from boreal.errors import BadUsage, BorealError, Failed, NotNow, Unreachable
from boreal.names import DATABASE, IMPORT_INTERRUPTED, MASTER_USER
from boreal.operations.printable import printable
from boreal.rpc.generated.replicator_pb2 import SourceAccess
from boreal.types import parse_lsn
from data_import.postgres import server_settings
from data_import.postgres.capabilities import Capabilities
from data_import.postgres.checks import relations
from data_import.postgres.contents import phase
from data_import.postgres.physical import checks, sequences
from data_import.postgres.physical.cutover import Quiet, StillWritten, when_quiet
from data_import.postgres.physical.replica import Progress, Replica, has_replicator
from data_import.postgres.replication import Replication, login_of
from data_import.postgres.server import CONNECTION_DEFAULTS, Server, Session, column, run, value
from data_import.progress import progress
from data_import.source import (
    DATABASE_NOTE,
    CopyInterrupted,
    Finding,
    Job,
    Severity,
    Status,
    note,
    refused,
)

_POLL_S = 0.1
_STALLED_S = 600.0
"""How long a copy may make no progress, which includes the source's initial checkpoint."""
_PASSING_S = 3.0
"""How long an error in a physical import's base backup must last before the user is told."""
_SERVED_S = 120.0
_LAST_CHANGE_S = 10.0
_SUPERUSER = "superuser"
"""The key in `Job.notes` of the source's bootstrap superuser. It is set once the slot exists."""
_AGAIN = "use --abort and import again"


class PhysicalPostgres:
    """A whole PostgreSQL server as a `LiveSource`, which is imported by physical replication."""

    engine = POSTGRES

    def __init__(
        self, url: str, place: Place, major: Major, *, allow_untested: bool = False
    ) -> None:
        self._allow_untested = allow_untested
        self._server = Server.parse(url)
        self._first = self._server.at(self._server.database or DATABASE)
        self._place, self._major = place, major

    @property
    def address(self) -> str:
        """The source's URL without the password."""
        return self._server.address

    @property
    def database(self) -> str:
        """The database that the URL names; empty if it names none."""
        return self._server.database

    def check(self) -> Sequence[Finding]:
        """Check the server and, unless that gives a refusal, each database."""
        with self._first.session() as source:
            findings = list(checks.check_server(source, self._major))
            version = value(source, "show server_version")
            findings += checks.check_minor_version(version, allow_untested=self._allow_untested)
            if not _refusals(findings):
                findings += checks.check_replication(self._first, source)
            if _refusals(findings):
                return findings
            findings += checks.check_databases(self._server, source, self._capabilities)
            names = [name for name in column(source, checks.DATABASES) if name != "template1"]
        if not has_replicator(self._place):
            findings.append(refused("this fleet runs no replicator"))
        return [
            *findings,
            note("all databases are copied", names),
            note("of its configuration, only what replaces Aurora's defaults is copied"),
            note("the new cluster takes no clients until --finish"),
            note("the source keeps its WAL for the import until --finish or --abort"),
        ]

    def check_settings(self, defaults: Mapping[str, str]) -> Sequence[Finding]:
        """Compare the server's configuration with the new cluster's."""
        return server_settings.check_settings(self._first, {**defaults, **self.initial_settings()})

    def initial_settings(self) -> Mapping[str, str]:
        """Return the source's values in place of Aurora's defaults."""
        return server_settings.instead_of_auroras(self._first)

    def other_databases(self) -> list[str]:
        """List the databases besides the one that the URL names, except those still as initdb made
        them.
        """
        with self._first.session() as source:
            names = column(source, checks.DATABASES)
        return [
            name
            for name in names
            if self.database not in {"", name}
            and (name not in {DATABASE, "template1"} or self._has_relations(name))
        ]

    def copy(self, job: Job) -> None:
        """Create the replication slot on the source, and wait until an instance of the new cluster
        replays the source's WAL. It can be repeated.
        """
        replica = Replica(self._place, job.name)
        if (now := replica.progress()).is_promoted:
            return
        if _SUPERUSER not in job.notes:
            with self._first.session() as source:
                slot = Replication(job.token)
                slot.drop_slot(source)
                run(source, f"select pg_create_physical_replication_slot('{slot.name}', true)")
                job.remember(
                    {_SUPERUSER: value(source, checks.SUPERUSER), DATABASE_NOTE: self.database}
                )
        else:
            self._grant(replica, job, now)  # the password may have changed
        if not now.has_volume:
            with phase(job.reporter, "base backup"):
                self._await_volume(replica, job)
        with phase(job.reporter, "following the source"):
            wait_until(
                lambda: (now := self._advance(replica, job)).replayed and not now.needs_source,
                timeout_s=_STALLED_S,
                otherwise=lambda: NotNow(_not_replayed(job)),
                poll_s=_POLL_S,
            )

    def status(self, job: Job) -> Status:
        """Return the import's problems, and its lag: the source's WAL that no instance has replayed
        yet.
        """
        try:
            now = Replica(self._place, job.name).progress()
            if now.is_promoted:
                return Status(problems=("the cut-over was interrupted; repeat --finish",))
            problems = []
            if now.needs_source:
                problems.append(
                    "the replicator was restarted, and needs the source's password again; run "
                    f"`boreal import {job.name} --from URL` as before"
                )
            if now.restore.error:
                problems.append(now.restore.error + f"; {_AGAIN}" * now.restore.failed)
            if not (now.replayed or (now.is_paused and now.needs_source)):
                problems.append(_not_replayed(job))
        except BorealError as error:
            return Status(problems=(error.message,))
        try:
            with self._first.session() as source:
                end = parse_lsn(value(source, "select pg_current_wal_lsn()::text"))
                problems += _obstacles(source, job, self._findings(source))
        except BorealError as error:
            return Status(problems=(*problems, error.message))
        lag_bytes = max(0, end - now.replayed) if now.replayed else None
        return Status(lag_bytes=lag_bytes, problems=tuple(problems))

    def finish(self, job: Job, wait_s: float) -> None:
        """Cut over by promoting the new cluster.

        Only the attempt that promotes it sets the sequences.
        """
        replica, quiet = Replica(self._place, job.name), None
        with self._first.session() as source:
            if replica.progress().is_promoted:
                # Both sides may have drawn values since, so the sequences cannot be compared.
                job.reporter.notice("an earlier --finish has cut over; later writes are not here")
                job.reporter.notice("sequences may skip up to 32 values")
                ahead: dict[str, list[sequences.Ahead]] = {}
            else:
                quiet, ahead = self._cut_over(source, replica, job, wait_s)
            with phase(job.reporter, "superusers are demoted, and the new cluster takes writes"):
                self._await_writer(job)
            self._set_sequences(ahead, job)
            Replication(job.token).drop_slot(source)
            try:
                if quiet:
                    quiet.check()
            except StillWritten as error:
                job.reporter.notice(
                    f"WARNING: the source was written to during the promotion ({error.message}). "
                    "Unless that was autovacuum, those changes are NOT in the new cluster"
                )

    def abort(self, token: str) -> None:
        """Drop the import's replication slot on the source."""
        with self._first.session() as source:
            Replication(token).drop_slot(source)

    def cleanup_hint(self, token: str) -> str:
        """Return the SQL with which a user can drop the import's slot by hand."""
        return Replication(token).slot_hint()

    def _advance(self, replica: Replica, job: Job) -> Progress:
        """Return the import's progress, after resuming the cluster or resending the password if
        needed.
        """
        now = replica.progress()
        if now.restore.failed:
            if now.restore.error.startswith(IMPORT_INTERRUPTED):
                wait_until(
                    self._first.answers,
                    timeout_s=_SERVED_S,
                    otherwise=lambda: Unreachable(printable(now.restore.error)),
                )
                raise CopyInterrupted(printable(now.restore.error))
            raise Failed(printable(now.restore.error + f"; {_AGAIN}" * now.has_volume))
        if now.is_paused:
            replica.resume()
        if now.needs_source or not now.restore.step:
            self._grant(replica, job, now)
        return now

    def _grant(self, replica: Replica, job: Job, now: Progress) -> None:
        with self._first.session() as source:
            login = {**CONNECTION_DEFAULTS, **login_of(self._first, source)}
        access = SourceAccess(
            uid=now.uid,
            conninfo=make_conninfo("", **login),
            slot=Replication(job.token).name,
            superuser=job.notes[_SUPERUSER],
        )
        replica.grant(access)

    def _await_volume(self, replica: Replica, job: Job) -> None:
        timeout, last, told = LoadAwareTimeout(_STALLED_S), None, ""
        with ExitStack() as stack:
            show = None
            while not (now := self._advance(replica, job)).has_volume:
                state = now.restore
                if state.total_bytes:
                    show = show or stack.enter_context(progress("base backup", state.total_bytes))
                    show(state.done_bytes)
                if state != last:
                    timeout, last = LoadAwareTimeout(_STALLED_S), state
                if state.error not in {"", told} and timeout.elapsed_s > _PASSING_S:
                    job.reporter.notice(printable(told := state.error))
                if timeout.is_over():
                    raise NotNow(
                        printable(f"the copy does not advance: {state.error or state.step}")
                    )
                time.sleep(_POLL_S)

    def _cut_over(
        self, source: Session, replica: Replica, job: Job, wait_s: float
    ) -> tuple[Quiet, dict[str, list[sequences.Ahead]]]:
        deadline = time.monotonic() + wait_s
        self._grant(replica, job, self._advance(replica, job))  # the password may have changed

        def prove(quiet: Quiet) -> tuple[dict[str, list[sequences.Ahead]], list[Finding]]:
            ahead = sequences.read_ahead(self._server, source)
            findings = self._findings(source)
            if obstacles := _obstacles(source, job, findings):
                raise BadUsage("\n".join(obstacles))
            until = max(deadline, time.monotonic() + _LAST_CHANGE_S)
            while self._advance(replica, job).replayed < quiet.lsn:
                quiet.check()
                if time.monotonic() > until:
                    raise NotNow(
                        "the new cluster is still behind. Repeat --finish when "
                        f"`boreal import {job.name}` shows no problem and little lag"
                    )
                time.sleep(_POLL_S)
            quiet.hold()
            if sequences.read_ahead(self._server, source) != ahead:
                raise StillWritten("a sequence advances")
            return ahead, findings

        with phase(job.reporter, "writes to the source have stopped, and the last one has arrived"):
            quiet, (ahead, findings) = when_quiet(source, wait_s, job.reporter, prove)
        _report_left_behind(job, findings)

        def is_promoted() -> bool:
            with suppress(NotNow):  # the control plane hears of the last WAL a little later
                replica.promote(quiet.lsn)
                return True
            try:
                quiet.check()
            except StillWritten as error:
                raise NotNow(
                    f"writes have begun again ({error.message}); repeat --finish"
                ) from None
            return False

        wait_until(
            is_promoted,
            timeout_s=_LAST_CHANGE_S,
            otherwise=lambda: NotNow("too few storage nodes answer; repeat --finish"),
        )
        return quiet, ahead

    def _findings(self, source: Session) -> list[Finding]:
        return [
            *checks.check_server(source, self._major),
            *checks.check_databases(self._server, source, self._capabilities),
        ]

    def _await_writer(self, job: Job) -> None:
        wait_until(
            Server.of(job.target).answers,
            timeout_s=_SERVED_S,
            otherwise=lambda: NotNow(
                f"{MASTER_USER} cannot connect yet; `boreal logs --cluster {job.name} db-1` says "
                "why. Then repeat --finish"
            ),
        )

    def _set_sequences(self, ahead: dict[str, list[sequences.Ahead]], job: Job) -> None:
        for database, found in ahead.items():
            try:
                with Server.of(job.target, database).session() as target:
                    sequences.set_back(target, found)
            except BorealError as error:
                job.reporter.notice(
                    printable(f"sequences in {database} skip up to 32 values: {error.message}")
                )

    def _has_relations(self, database: str) -> bool:
        with self._server.at(database).session() as source:
            return bool(column(source, relations("true")))

    @cached_property
    def _capabilities(self) -> Capabilities:
        return Capabilities.of(self._place, self._major)


def _obstacles(source: Session, job: Job, findings: Sequence[Finding]) -> list[str]:
    """Describe each change on the source that would make a cut-over wrong."""
    found = [f"the source must not have this now: {each}" for each in _refusals(findings)]
    if value(source, checks.SUPERUSER) != job.notes[_SUPERUSER]:
        found.append(f"the source's first superuser must be named {job.notes[_SUPERUSER]} again")
    return found


def _report_left_behind(job: Job, findings: Sequence[Finding]) -> None:
    """Report the objects that are not imported, as some may have appeared since the first check."""
    own_slot = f"slot {Replication(job.token).name}"
    for finding in findings:
        names = tuple(name for name in finding.objects if name != own_slot)
        if finding.severity is Severity.LEFT_BEHIND and names:
            job.reporter.notice(f"{finding.severity}: {replace(finding, objects=names)}")


def _refusals(findings: Sequence[Finding]) -> list[Finding]:
    return [each for each in findings if each.severity is Severity.REFUSED]


def _not_replayed(job: Job) -> str:
    return f"no instance replays the WAL; `boreal logs --cluster {job.name} db-1` says why"
