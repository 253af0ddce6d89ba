"""A running MySQL as a source: a snapshot of it, then its binlog."""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence

from boreal.client.control import Place
from boreal.concurrency.waiting import wait_until
from boreal.engines import MYSQL
from boreal.model import name_case
from boreal.mysql_inspection import inventory
from boreal.mysql_inspection.session import Session, SqlFailed
from boreal.operations.printable import printable
from boreal.rpc.generated.compute_pb2 import ControlImportRequest, ImportChannel
from data_import.mysql import address, comparison, cutover
from data_import.mysql.accounts import read_accounts
from data_import.mysql.agent import Agent
from data_import.mysql.channel import Channel
from data_import.mysql.check import check, check_settings
from data_import.mysql.load import DEFAULT_DATABASE
from data_import.mysql.schema import Schema
from data_import.mysql.snapshot import Snapshot
from data_import.mysql.target import target_session
from data_import.mysql.time_zone import adopt_time_zones
from data_import.source import CopyInterrupted, Finding, Job, Status

_RESTART_S = 30.0


class LiveMysql:
    """A running MySQL server as a `LogicalSource`. The import creates nothing on it."""

    engine = MYSQL

    def __init__(self, url: str, place: Place) -> None:
        self._address = address.parse(url)
        self._place = place
        self.address = str(self._address)
        self._schema = Schema(address=self._address)

    def check(self) -> Sequence[Finding]:
        """Inspect the server for what prevents an import or would be left behind."""
        return check(self._address)

    def check_settings(self, defaults: Mapping[str, str]) -> Sequence[Finding]:
        """Compare the server's global variables with the new cluster's defaults."""
        with self._address.connect() as source:
            return check_settings(inventory.variables(source), defaults)

    def initial_settings(self) -> Mapping[str, str]:
        """Return the `lower_case_table_names` with which names ignore case if the source's do.

        The source's 2 becomes 1, since Linux does not support it.
        """
        with self._address.connect() as source:
            return name_case.as_settings(min(int(source.value(f"SELECT @@{name_case.SETTING}")), 1))

    def copy(self, job: Job) -> None:
        """Copy a snapshot of the source, and start following its binlog.

        Raises CopyInterrupted if a server was lost and answers again.
        """
        try:
            self._copy(job)
        except SqlFailed as error:
            if not error.is_disconnection:
                raise
            failure = error
            wait_until(
                lambda: self._both_answer(job),
                timeout_s=_RESTART_S,
                otherwise=lambda: failure,
                poll_s=1.0,
            )
            raise CopyInterrupted(error.message) from None

    def _both_answer(self, job: Job) -> bool:
        try:
            with self._address.connect(), target_session(job.target):
                return True
        except SqlFailed:
            return False

    def _copy(self, job: Job) -> None:
        agent = Agent(self._place, job.name)
        agent.call(ControlImportRequest.DESCRIBE)  # if it cannot be reached, fail before the copy
        with self._address.connect() as source:
            adopt_time_zones(source, self._place, job)
        began = time.monotonic()
        with self._address.connect() as source, target_session(job.target) as target:
            accounts = read_accounts(source)
            snapshot = Snapshot(self._address, source)
            databases = inventory.databases(source)
            if DEFAULT_DATABASE in databases:
                _adopt_collation(source, target)
            with accounts.as_definers(target):
                self._schema.copy_all_but_triggers(job, databases)
            rows = snapshot.copy_rows(job, target)
            self._schema.copy_triggers(job, databases)
            snapshot.check_definitions()
            source.rows("COMMIT")
            accounts.grant(target, job.reporter)
            copied = (
                f"copied {rows:,} rows in {len(snapshot.tables):,} tables, with equal checksums"
            )
            job.reporter.phase(copied, time.monotonic() - began)

            began = time.monotonic()
            uuid, scheduler = source.rows("SELECT @@server_uuid, @@event_scheduler")[0]
            job.remember(
                {
                    cutover.ACCOUNTS: accounts.digest(),
                    cutover.SOURCE_UUID: uuid,
                    cutover.SCHEDULER: scheduler,
                    cutover.FIRST: str(snapshot.position),
                }
            )
            Channel(target, agent).start(self._address, source, snapshot.position)
            job.reporter.phase("following the source's binlog", time.monotonic() - began)
            for text in comparison.slow_cutover_notes(job, source, target):
                job.reporter.notice(text)

    def status(self, job: Job) -> Status:
        """Measure the lag, and find what would prevent or slow the cut-over."""
        with target_session(job.target) as target:
            channel = Channel(target, Agent(self._place, job.name))
            described = channel.describe()
            if described.state == ImportChannel.ABSENT and cutover.FINAL not in job.notes:
                return Status(problems=(cutover.NOT_FOLLOWING,))
            if described.state != ImportChannel.FOLLOWING:
                return Status(problems=(printable(described.problem) or cutover.INTERRUPTED,))
            problem = channel.failure() or channel.delay()
            try:
                with self._address.connect() as source:
                    return _status(job, source, target, channel, problem)
            except SqlFailed as error:
                return Status(lag_s=channel.lag_s(), problems=(problem or error.message,))

    def verify(self, job: Job, wait_s: float) -> None:
        """Compare all tables while the source takes writes, and copy again those that differ."""
        with self._address.connect() as source, target_session(job.target) as target:
            channel = Channel(target, Agent(self._place, job.name))
            cutover.Cutover(job, source, target, channel, self._schema).verify(wait_s)

    def finish(self, job: Job, wait_s: float) -> None:
        """Cut over, waiting up to `wait_s` for writes to stop. Repeatable after any failure."""
        comparison.last_verified(job)  # a refusal must come before writes stall
        with self._address.connect() as source, target_session(job.target) as target:
            channel = Channel(target, Agent(self._place, job.name))
            cutover.Cutover(job, source, target, channel, self._schema).run(wait_s)

    def abort(self, token: str) -> None:
        """Do nothing: nothing is left on the source, and the channel ends with the cluster."""

    def cleanup_hint(self, token: str) -> str:  # noqa: ARG002
        """Return no hint, since the import leaves nothing on the source."""
        return ""


def _status(job: Job, source: Session, target: Session, channel: Channel, problem: str) -> Status:
    if diverged := cutover.divergence(job, source, channel):
        return Status(problems=(diverged,))
    problems = (problem,) if problem else tuple(cutover.obstacles(source, target, channel))
    notes = comparison.slow_cutover_notes(job, source, target)
    if target.rows("XA RECOVER"):
        notes += ("the source has prepared XA transactions, which must end before --finish",)
    if hazard := channel.describe().hazard:
        notes += (printable(f"{hazard}, so its result may differ here; --verify compares rows"),)
    if channel.has_applied(inventory.position(source)):
        return Status(lag_bytes=0, lag_s=0.0, problems=problems, notes=notes)
    return Status(
        lag_bytes=channel.lag_bytes(source), lag_s=channel.lag_s(), problems=problems, notes=notes
    )


def _adopt_collation(source: Session, target: Session) -> None:
    """Give the new cluster's default database the collation that it has on the source.

    Every cluster has that database already, so CREATE DATABASE has no effect.
    """
    collation = source.value(
        "SELECT default_collation_name FROM information_schema.schemata WHERE schema_name = %s",
        (DEFAULT_DATABASE,),
    )
    target.rows(f"ALTER DATABASE {DEFAULT_DATABASE} COLLATE %s", (collation,))
