"""The new cluster's replication channel: the writer's agent changes it, and SQL shows its progress.

The agent's side is `compute_node/engines/mysql/replication/import_channel.py`.
"""

from __future__ import annotations

import time
from collections.abc import Mapping
from typing import Any

from boreal.engines.mysql.tool_comment import TOOL_COMMENT
from boreal.errors import Failed, NotNow
from boreal.mysql_inspection import inventory
from boreal.mysql_inspection.inventory import Position
from boreal.mysql_inspection.session import Session
from boreal.operations.printable import printable
from boreal.rpc.generated.compute_pb2 import ControlImportRequest, ImportChannel, ImportSource
from data_import.mysql.address import Address
from data_import.mysql.agent import Agent

_CONNECT_S = 20.0
_POLL_S = 0.05
_WORKER_ERROR = """SELECT max(last_error_message)
    FROM performance_schema.replication_applier_status_by_worker"""
_REMEDY = "If the cause can be removed, --finish tries again; else --abort and import again"
_ROW_CONFLICTS = frozenset({1032, 1062, 1451, 1452})
"""The error numbers for a missing or duplicate row, including foreign key violations."""
_CONFLICT_REMEDY = "A table differs from the source's; --verify copies it again"
_FOREIGN_GTIDS = f"""{TOOL_COMMENT} SELECT gtid_subtract(@@global.gtid_executed,
    concat(@@server_uuid, ':1-9223372036854775806'))"""


class Channel:
    """The new cluster's replication channel, observed by SQL and controlled through its agent."""

    def __init__(self, target: Session, agent: Agent) -> None:
        self._target = target
        self._agent = agent

    def start(self, address: Address, source: Session, position: Position) -> None:
        """Start replicating from `position`. Failed unless the cluster can reach the source."""
        gtid_mode, uuid = source.rows("SELECT @@gtid_mode, @@server_uuid")[0]
        begin = ImportSource(
            host=address.host,
            port=address.port,
            user=address.user,
            password=address.password,
            tls=bool(source.rows("SHOW STATUS LIKE 'Ssl_cipher'")[0][1]),
            authorities=address.authorities(),
            verifies_host=address.verifies_host,
            transactions=position.gtids if gtid_mode == "ON" else None,
            log_file=position.file,
            log_offset=position.offset,
        )
        self._agent.call(ControlImportRequest.START, begin)
        try:
            self._await_source(uuid)
        except Failed:
            self.remove()
            raise

    def _await_source(self, uuid: str) -> None:
        deadline = time.monotonic() + _CONNECT_S
        while not self._receives_from(uuid):
            if failure := self.failure():
                raise Failed(failure.removesuffix(f". {_REMEDY}"))
            if time.monotonic() > deadline:
                raise Failed(
                    f"{self.delay() or 'another server answers the new cluster at that address'}. "
                    "The address in --from must lead to the source from the cluster's instances too"
                )
            time.sleep(_POLL_S)

    def describe(self) -> ImportChannel:
        """Ask the writer's agent for the replication channel's state, which is ABSENT after
        `remove` or a backtrack.
        """
        return self._agent.call(ControlImportRequest.DESCRIBE)

    def suspend(self) -> None:
        """Stop the replication and turn off `super_read_only`, so the master user can write."""
        self._agent.call(ControlImportRequest.SUSPEND)

    def resume(self) -> bool:
        """Restart a suspended or failed replication. Returns False if there is no channel."""
        return self._agent.call(ControlImportRequest.RESUME).state != ImportChannel.ABSENT

    def catch_up(self, position: Position, wait_s: float) -> None:
        """Run the suspended replication until the source's binlog `position`, and ignore row
        conflicts on the way.

        Raises NotNow if it applies nothing for `wait_s`.
        """
        if self.uses_gtids() and not position.gtids:
            return
        until = ImportSource(
            transactions=position.gtids if self.uses_gtids() else None,
            log_file=position.file,
            log_offset=position.offset,
        )
        self._agent.call(ControlImportRequest.CATCH_UP, until)
        applied, applied_at = self._applied(), time.monotonic()
        while not self.has_applied(position):
            has_stopped = self._status().get("Replica_SQL_Running") == "No"
            if failure := self.failure():
                raise Failed(failure)
            if has_stopped:  # the position may lie after events that change nothing
                return
            if applied != self._applied():
                applied, applied_at = self._applied(), time.monotonic()
            if time.monotonic() - applied_at > max(wait_s, _CONNECT_S):
                why = self.delay() or "the new cluster is still behind the source"
                raise NotNow(f"{why}. The import goes on; repeat the command")
            time.sleep(_POLL_S)

    def has_row_conflict(self) -> bool:
        """Whether the replication has stopped because a table's rows differ from the source's."""
        status = self._status()
        has_stopped = status.get("Replica_SQL_Running") == "No"
        return has_stopped and status["Last_SQL_Errno"] in _ROW_CONFLICTS

    def remove(self) -> None:
        """Remove the replication channel and the source's credentials from the new cluster.
        Repeatable.
        """
        self._agent.call(ControlImportRequest.REMOVE)

    def failure(self) -> str:
        """Say which error has stopped the replication, and the remedy; empty if none has."""
        status = self._status()
        if status.get("Replica_SQL_Running") == "No" and status["Last_SQL_Error"]:
            why = self._target.value(_WORKER_ERROR) or status["Last_SQL_Error"]
            remedy = _CONFLICT_REMEDY if self.has_row_conflict() else _REMEDY
            return printable(f"a change of the source cannot be applied: {why}. {remedy}")
        if status.get("Replica_IO_Running") == "No" and status["Last_IO_Error"]:
            why = status["Last_IO_Error"]
            return printable(f"the source's binlog cannot be read: {why}. {_REMEDY}")
        return ""

    def delay(self) -> str:
        """Say why the replication channel is not connected to the source; empty if it is
        connected.
        """
        status = self._status()
        if status.get("Replica_IO_Running") == "Yes":
            return ""
        why = status.get("Last_IO_Error") or "it is starting"
        return printable(f"the new cluster is not connected to the source: {why}")

    def has_applied(self, position: Position) -> bool:
        """Whether the new cluster has committed all of the source's changes up to `position`."""
        if self.uses_gtids():
            subset = f"{TOOL_COMMENT} SELECT gtid_subset(%s, @@global.gtid_executed)"
            return bool(self._target.value(subset, (position.gtids,)))
        file, offset = self._applied()
        return not Position(file=file, offset=offset, gtids="").precedes(str(position))

    def is_ahead_of(self, source: Session) -> bool:
        """Whether the new cluster has changes that the source's binlog has lost, as by a reset."""
        if self.uses_gtids():
            subset = "SELECT gtid_subset(%s, @@global.gtid_executed)"
            return not source.value(subset, (self._target.value(_FOREIGN_GTIDS),))
        file, offset = self._applied()
        return inventory.position(source).precedes(f"{file}:{offset}")

    def uses_gtids(self) -> bool:
        """Whether the replication tracks its position by GTIDs, and not by one server's binlog file
        and offset.
        """
        return bool(self._status().get("Auto_Position"))

    def lag_bytes(self, source: Session) -> int | None:
        """The bytes of the source's binlog that are not applied yet; None if that is not known."""
        file, offset = self._applied()
        sizes = {row[0]: row[1] for row in source.rows("SHOW BINARY LOGS")}
        if file not in sizes:
            return None
        return max(0, int(sum(list(sizes.values())[list(sizes).index(file) :])) - offset)

    def lag_s(self) -> float | None:
        """The age of the change that is being applied; None if the replication is not running."""
        seconds = self._status().get("Seconds_Behind_Source")
        return None if seconds is None else float(seconds)

    def _receives_from(self, uuid: str) -> bool:
        status = self._status()
        # The source names a binlog only once it has accepted the position.
        sends = status["Source_Log_File"] and status["Replica_IO_Running"] == "Yes"
        return bool(sends and status["Source_UUID"] == uuid)

    def _applied(self) -> tuple[str, int]:
        status = self._status()
        return status.get("Relay_Source_Log_File", ""), status.get("Exec_Source_Log_Pos", 0)

    def _status(self) -> Mapping[str, Any]:
        return next(iter(self._target.records("SHOW REPLICA STATUS")), {})
