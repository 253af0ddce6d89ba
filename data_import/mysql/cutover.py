"""The end of a live import: the new cluster is compared with the source, and takes over."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from boreal.engines.mysql.tokens import quote_name
from boreal.errors import BorealError, Failed, NotNow
from boreal.mysql_inspection import inventory
from boreal.mysql_inspection.inventory import USERS_SCHEMAS, Name, Position
from boreal.mysql_inspection.session import Session
from data_import.comparison import BASELINE, report_earlier_cutover
from data_import.mysql import definitions
from data_import.mysql.accounts import read_accounts
from data_import.mysql.baseline import Baseline
from data_import.mysql.channel import Channel
from data_import.mysql.comparison import (
    Comparison,
    column_difference,
    is_current,
    slow_cutover_notes,
)
from data_import.mysql.exactness import Logging, read_only_since
from data_import.mysql.rights import check_rights
from data_import.mysql.schema import Schema
from data_import.mysql.snapshot import Snapshot
from data_import.source import Job

ACCOUNTS, SOURCE_UUID, SCHEDULER = "accounts", "source_uuid", "event_scheduler"
FIRST, FINAL = "first", "final"
"""Keys of `Job.notes`: the source's binlog positions at the copy and at the cut-over."""
INTERRUPTED = "--verify or --finish is running or was interrupted; repeat --finish or --verify"
NOT_FOLLOWING = (
    "the cluster no longer follows the source, as after a backtrack; --abort and import again"
)

_QUIET_S = 1.0
"""How long the source's binlog must not grow before a cut-over if only `read_only` stops its
writes, since administrators bypass that.
"""
_STOPS_ADMINISTRATORS = "SELECT @@super_read_only"
_POLL_S = 0.05
_EVENTS = f"""SELECT event_schema, event_name, status, definer, sql_mode, time_zone,
    character_set_client, collation_connection
    FROM information_schema.events WHERE event_schema {USERS_SCHEMAS}"""  # noqa: S608


def divergence(job: Job, source: Session, channel: Channel) -> str:
    """Say why the source's binlog does not continue what the cluster applied; empty if it does."""
    uuid, gtid_mode = source.rows("SELECT @@server_uuid, @@gtid_mode")[0]
    is_same, by_gtid = uuid == job.notes[SOURCE_UUID], channel.uses_gtids()
    if by_gtid and gtid_mode != "ON":
        cause = "the source's gtid_mode is no longer ON"
    elif not by_gtid and not is_same:
        cause = "another server has taken the source's address"
    elif channel.is_ahead_of(source) or (
        is_same and inventory.position(source).precedes(job.notes[FIRST])
    ):
        cause = "the source's binlog was reset, or has lost changes that are applied here"
    else:
        return ""
    return f"{cause}; --abort and import again"


def obstacles(source: Session, target: Session, channel: Channel) -> list[str]:
    """List the reasons why a cut-over would fail, as far as they show without reading rows."""
    found = []
    for compare in (column_difference, definitions.difference):
        if difference := compare(source, target):
            position = inventory.position(source)
            time.sleep(_QUIET_S)  # the DDL may be on its way
            if channel.has_applied(position) and compare(source, target) == difference:
                found.append(difference)
    try:
        check_rights(target)
    except Failed as error:
        found.append(error.message)
    return found


class Cutover:
    """One run of `--verify` or `--finish`. Only one can exist at a time for a cluster.

    Until the channel is removed, a failure leaves the new cluster following the source.
    """

    def __init__(
        self, job: Job, source: Session, target: Session, channel: Channel, schema: Schema
    ) -> None:
        self._job = job
        self._source = source
        self._target = target
        self._channel = channel
        self._address = schema.address
        self._comparison = Comparison(job=job, source=source, target=target, schema=schema)
        # The lock ends with the session.
        if not target.value("SELECT get_lock('boreal import', 5)"):
            raise NotNow(f"another --verify or --finish of {job.name} is running; wait for its end")

    def verify(self, wait_s: float) -> None:
        """Make all tables equal as of a snapshot of the source, which may be written to."""
        self._equalize_all(wait_s)
        self._comparison.report_not_compared()
        for text in slow_cutover_notes(self._job, self._source, self._target):
            self._job.reporter.notice(text)

    def _equalize_all(self, wait_s: float) -> None:
        if not self._channel.resume():
            raise Failed(INTERRUPTED if FINAL in self._job.notes else NOT_FOLLOWING)
        self._check_binlog()

        def prepare_copy() -> None:
            self._channel.suspend()
            self._copy_accounts()  # the definers of triggers

        with self._suspended():
            before_snapshot = Baseline.of(self._source), Logging.of(self._source)
            snapshot = Snapshot(self._address, self._source)
            self._job.remember({BASELINE: ""})
            self._channel.catch_up(snapshot.position, wait_s)
            self._check_columns()
            self._comparison.equalize_all(before_snapshot, snapshot.tables, prepare_copy)
            self._source.rows("COMMIT")
        self._channel.resume()
        check_rights(self._target)

    @contextmanager
    def _suspended(self) -> Iterator[None]:
        """Suspend the replication from the source, and resume it only if the `with` block
        raises.
        """
        try:
            self._channel.suspend()
            yield
        except BaseException:
            with suppress(BorealError):  # the next writer or command resumes it too
                self._channel.resume()
            raise

    def run(self, wait_s: float) -> None:
        """Cut over: await the source's last change, repair what differs, and remove the channel.

        Raises NotNow if the source is still written to, or the cluster is behind, after `wait_s`.
        """
        if self._channel.resume():
            self._compare_before_stall(wait_s)
            final = self._await_last_change(wait_s)
            self._check_binlog()  # it may have been reset during the wait
            self._check_prepared_transactions()
            since = read_only_since(self._target)
            with self._suspended():
                self._complete(final, since)
            self._channel.remove()
            self._enable_events()
        elif FINAL in self._job.notes:
            report_earlier_cutover(self._job)
            self._enable_events()
        else:
            raise Failed(NOT_FOLLOWING)

    def _compare_before_stall(self, wait_s: float) -> None:
        if self._writers() and not is_current(self._job, self._source, self._target):
            try:
                self._equalize_all(wait_s)
            except NotNow as error:
                self._source.rows("ROLLBACK")
                text = f"all tables are compared once writes have stopped ({error.message})"
                self._job.reporter.notice(text)

    def _complete(self, final: Position, since: str) -> None:
        """Check and copy, at the cut-over, what replication may have missed: definitions, accounts,
        rows and AUTO_INCREMENT counters.

        `since` is the new cluster's `read_only_since`, from before the replication was suspended.
        """
        self._check_columns()
        if difference := definitions.difference(self._source, self._target):
            raise Failed(difference)
        self._copy_accounts()
        self._comparison.equalize_changed(since)
        definitions.equalize_indexes(self._source, self._target, self._job.reporter)
        self._comparison.report_not_compared()
        self._copy_counters()
        for finding in check_rights(self._target):
            self._job.reporter.notice(f"{finding.severity}: {finding}")
        if self._writers() or inventory.position(self._source) != final:
            raise NotNow("the source was written to during the cut-over; stop that and repeat")
        self._job.remember({FINAL: str(final)})

    def _await_last_change(self, wait_s: float) -> Position:
        self._check_binlog()
        began = changed_at = time.monotonic()
        last = inventory.position(self._source)
        is_repaired = False
        while True:
            if failure := self._channel.failure():
                if is_repaired or not self._channel.has_row_conflict():
                    raise Failed(failure)
                self._equalize_all(wait_s)
                is_repaired, began = True, time.monotonic()
            obstacle = self._writers()
            now, position = time.monotonic(), inventory.position(self._source)
            if position != last:
                last, changed_at = position, now
            is_quiet = now - changed_at >= _QUIET_S or self._source.value(_STOPS_ADMINISTRATORS)
            if not obstacle and not is_quiet:
                obstacle = "the source's binlog still grows: an administrator's session writes"
            if not obstacle and not self._channel.has_applied(position):
                obstacle = self._channel.delay() or "the new cluster is still behind the source"
            if not obstacle:
                return position
            if now - began > max(wait_s, 2 * _QUIET_S):
                raise NotNow(f"{obstacle}. The import goes on; repeat --finish")
            time.sleep(_POLL_S)

    def _writers(self) -> str:
        """Say what can still write to the source, with the remedy; empty if nothing can."""
        read_only, strictly, scheduler = self._source.rows(
            "SELECT @@read_only, @@super_read_only, @@event_scheduler"
        )[0]
        if not read_only:
            return (
                "the source accepts writes: stop its clients, and SET GLOBAL super_read_only = ON"
            )
        if scheduler == "ON" and not strictly and self._enabled_events():
            return "the source still runs events: turn its event_scheduler off"
        replicas = self._source.records("SHOW REPLICA STATUS")
        if any(each["Replica_SQL_Running"] == "Yes" for each in replicas):
            return "the source replicates another server: let it catch up, then STOP REPLICA there"
        return ""

    def _check_binlog(self) -> None:
        if problem := divergence(self._job, self._source, self._channel):
            raise Failed(problem)

    def _check_columns(self) -> None:
        if difference := column_difference(self._source, self._target):
            raise Failed(difference)

    def _check_prepared_transactions(self) -> None:
        if self._target.rows("XA RECOVER") or inventory.has_prepared_transactions(self._source):
            raise NotNow("the source has prepared XA transactions; end them, and repeat --finish")

    def _copy_counters(self) -> None:
        """Advance the AUTO_INCREMENT counters to the source's.

        An INSERT that is rolled back advances a counter, and is in no binlog.
        """
        theirs, ours = inventory.counters(self._source), inventory.counters(self._target)
        for name, counter in theirs.items():
            if counter > ours.get(name, 0):
                self._target.rows(f"ALTER TABLE {name.sql} AUTO_INCREMENT = {counter}")

    def _copy_accounts(self) -> None:
        """Copy the accounts again if they have changed, since the channel skips their changes."""
        accounts = read_accounts(self._source)
        if accounts.digest() == self._job.notes[ACCOUNTS]:
            return
        self._job.remember({ACCOUNTS: ""})
        accounts.create(self._target)
        accounts.grant(self._target, self._job.reporter)
        self._job.remember({ACCOUNTS: accounts.digest()})
        self._job.reporter.notice("the source's accounts had changed, and were copied again")
        for finding in accounts.findings():
            self._job.reporter.notice(f"{finding.severity}: {finding}")

    def _enabled_events(self) -> set[Name]:
        return {Name(*row[:2]) for row in self._source.rows(_EVENTS) if row[2] == "ENABLED"}

    def _enable_events(self) -> None:
        enabled, target = self._enabled_events(), self._target
        if enabled and self._job.notes[SCHEDULER] != "ON":
            self._job.reporter.notice("events stay disabled, since the source did not run them")
            enabled = set()
        for schema, event, status, definer, *context in target.rows(_EVENTS):
            name = Name(schema, event)
            state = "ENABLE" if name in enabled else "DISABLE"
            if status == f"{state}D":
                continue
            # ALTER EVENT would replace the definer and these settings by the session's.
            account = "@".join(map(quote_name, definer.rsplit("@", 1)))
            encoded = target.value(
                f"SELECT CAST(CONVERT(%s USING {context[2]}) AS BINARY)",
                (f"ALTER DEFINER = {account} EVENT {name.sql} {state}",),
            )
            target.rows(
                "SET sql_mode = %s, time_zone = %s, character_set_client = %s, "
                "collation_connection = %s",
                context,
            )
            target.run(encoded)
            target.rows("SET NAMES utf8mb4, sql_mode = ''")
