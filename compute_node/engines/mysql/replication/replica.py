"""The replication threads of a reader's server, controlled by SQL."""

from __future__ import annotations

from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from boreal.names import HOST
from boreal.observability import logs
from compute_node.engines.mysql.replication.follower import Source
from compute_node.engines.mysql.server.accounts import REPLICATION
from compute_node.engines.mysql.server.configuration import SOURCE_SILENCE_S
from compute_node.engines.mysql.server.session import Session

_SET_UP: Final = """CHANGE REPLICATION SOURCE TO SOURCE_AUTO_POSITION = 1, REQUIRE_ROW_FORMAT = 1,
    GTID_ONLY = 1, REQUIRE_TABLE_PRIMARY_KEY_CHECK = OFF, SOURCE_CONNECT_RETRY = 1,
    SOURCE_RETRY_COUNT = 0, SOURCE_HEARTBEAT_PERIOD = 5, SOURCE_SSL_CA = %s,
    GET_SOURCE_PUBLIC_KEY = 1"""
"""The statement that sets up a reader's replication channel.

GTID_ONLY saves a write of the position per transaction. A retry count of 0 is no limit.
"""
_NO_TIMEOUT_S: Final = 365 * 86400
_STATUS: Final = """
    SELECT receiver.service_state, receiver.last_error_message, applier.service_state,
        (SELECT max(last_error_message)
         FROM performance_schema.replication_applier_status_by_worker)
    FROM performance_schema.replication_connection_status AS receiver
    JOIN performance_schema.replication_applier_status AS applier USING (channel_name)"""
"""A query for the replication threads' states and errors. It works with Performance Schema off."""

_log = logs.Log()


@dataclass(frozen=True, slots=True, kw_only=True)
class Health:
    """The errors of a reader's replication threads. Each field is empty if it has none."""

    applier_stopped: str = ""
    receiver_stopped: str = ""
    """Why the receiver thread has stopped for good, as when the source lacks needed binlogs."""
    connecting: str = ""


class Replica:
    """Points the server at a source and waits for it to apply GTIDs. Raises pymysql.Error."""

    def __init__(self, session: Session, authority: Path | None) -> None:
        """Take `session` for exclusive use. `authority`, a CA file, turns on verified TLS."""
        self._session = session
        self._authority = authority
        self._source: Source | None = None

    async def follow(self, source: Source | None) -> None:
        """Receive from `source` from now on. What was received before is still applied.

        None: the agent has lost its source. A writer's server may be sending all the same.
        """
        execute, former = self._session.execute, self._source
        if source is None and former is not None and former.local:
            await execute("STOP REPLICA IO_THREAD")  # any process may take the agent's port
            self._source = replace(former, local=False)
        if source is None or source == former:
            return
        if former is None:
            await execute("RESET REPLICA ALL")  # the volume may hold the channel of an import
            await execute(_SET_UP, (str(self._authority or ""),))
        else:
            await execute("STOP REPLICA IO_THREAD")
        if source.suspended:
            self._source = source
            return
        silence_s = _NO_TIMEOUT_S if source.local else SOURCE_SILENCE_S
        await execute("SET GLOBAL replica_net_timeout = %s", (silence_s,))
        host, port = (HOST, source.relay_port) if source.relay_port else (source.host, source.port)
        await execute(
            "CHANGE REPLICATION SOURCE TO SOURCE_HOST = %s, SOURCE_PORT = %s, SOURCE_SSL = %s",
            (host, port, int(self._authority is not None and not source.local)),
        )
        # Given here, the password is stored in no table.
        await execute("START REPLICA USER = %s PASSWORD = %s", (REPLICATION, source.password))
        self._source = source
        _log.info("replicating", host=source.host, port=source.port)

    async def has_applied(self, gtids: str, *, within_s: float) -> bool:
        """Wait up to `within_s` for clients to see all of `gtids`, and return whether they do."""
        ((timed_out,),) = await self._session.execute(
            "SELECT wait_for_executed_gtid_set(%s, %s)", (gtids, within_s)
        )
        return not timed_out

    async def health(self) -> Health:
        """The errors of the receiver and applier threads; none while there is no active source."""
        if self._source is None or self._source.suspended:  # no thread need run
            return Health()
        ((receiver, receiver_error, applier, applier_error),) = await self._session.execute(_STATUS)
        unknown = "the server's log says why"
        return Health(
            applier_stopped=(applier_error or unknown) if applier == "OFF" else "",
            receiver_stopped=(receiver_error or unknown) if receiver == "OFF" else "",
            connecting=receiver_error if receiver == "CONNECTING" else "",
        )
