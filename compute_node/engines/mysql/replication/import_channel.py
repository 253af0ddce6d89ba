"""The channel by which the writer replicates the source of an import.

MySQL records the channel and its position in the volume, and `SOURCE_TABLE` names the volume in
which it was set up. No server starts it by itself: the writer's agent does, and removes it in any
other volume. While it runs the server has `super_read_only`, so only the source changes the data,
and no client can change or use the applier's account.

The applier asks `replay_gate` before each statement. Green stops where a reader would start over,
and so does each later writer of green, which therefore never reaches blue's position. An import
goes on, because its cut-over compares what may differ and can copy a table again.
"""

from __future__ import annotations

import asyncio
import zlib
from typing import Final, NoReturn

import pymysql

from boreal.engines.mysql.privileges import IMPORT_APPLIER, SCHEMA_CHANGES
from boreal.errors import BadUsage, Failed, MalformedRequest
from boreal.observability import logs
from boreal.rpc.generated import compute_pb2
from boreal.rpc.generated.compute_pb2 import ControlImportRequest, ImportSource
from compute_node.config import ComputeConfig
from compute_node.engines import blue_green
from compute_node.engines.mysql import plugin
from compute_node.engines.mysql.replication import replay_gate, source_password
from compute_node.engines.mysql.replication.source_password import SOURCE_TABLE
from compute_node.engines.mysql.server.configuration import data_directory, write_for
from compute_node.engines.mysql.server.server import Mysqld
from compute_node.engines.mysql.server.session import Session
from compute_node.lease import FileOwner
from compute_node.sockets import listen_for

_ABSENT: Final = compute_pb2.ImportChannel.ABSENT
_FOLLOWING: Final = compute_pb2.ImportChannel.FOLLOWING
_SUSPENDED: Final = compute_pb2.ImportChannel.SUSPENDED

_CREATE_TABLE: Final = f"""CREATE TABLE mysql.{SOURCE_TABLE}
    (server_uuid CHAR(36) PRIMARY KEY, password BLOB NOT NULL, authorities MEDIUMBLOB NOT NULL)
    TABLESPACE innodb_file_per_table"""
"""Creates the table for the source's encrypted password, and for its certificate authorities.

The table's own file is deleted with it, whereas a deleted row would stay in a page.
"""
_CHANNEL: Final = f"""
    SELECT server_uuid, password, user_name, enabled_auto_position, privilege_checks_username,
        ssl_ca <> ''
    FROM mysql.{SOURCE_TABLE}, mysql.slave_master_info
    JOIN mysql.slave_relay_log_info USING (channel_name) WHERE server_uuid = @@server_uuid"""  # noqa: S608
_SET_UP: Final = """CHANGE REPLICATION SOURCE TO SOURCE_HOST = %s, SOURCE_PORT = %s,
    SOURCE_USER = %s, SOURCE_SSL = %s, SOURCE_SSL_CA = %s, SOURCE_SSL_VERIFY_SERVER_CERT = %s,
    GET_SOURCE_PUBLIC_KEY = 1, SOURCE_CONNECT_RETRY = 1,
    SOURCE_RETRY_COUNT = 0, SOURCE_HEARTBEAT_PERIOD = 5, REQUIRE_ROW_FORMAT = 1,
    REQUIRE_TABLE_PRIMARY_KEY_CHECK = OFF"""
_BY_GTID: Final = "SOURCE_AUTO_POSITION = 1, GTID_ONLY = 1"
_BY_OFFSET: Final = """ASSIGN_GTIDS_TO_ANONYMOUS_TRANSACTIONS = LOCAL, SOURCE_LOG_FILE = %s,
    SOURCE_LOG_POS = %s"""
_STOPPED_THREADS: Final = """
    SELECT 1 FROM performance_schema.replication_connection_status WHERE service_state = 'OFF' UNION
    SELECT 1 FROM performance_schema.replication_applier_status WHERE service_state = 'OFF'"""

_APPLIER: Final = f"{IMPORT_APPLIER}@localhost"
_CHANGES: Final = ", ".join(each for each in SCHEMA_CHANGES if each != "CREATE TEMPORARY TABLES")
_CREATE_APPLIER: Final = (
    f"DROP USER IF EXISTS {_APPLIER}",
    f"CREATE USER {_APPLIER} ACCOUNT LOCK",
    # Without SYSTEM_USER, it cannot name Boreal's or MySQL's accounts as a definer.
    f"""GRANT {_CHANGES}, SELECT, EXECUTE, SET_ANY_DEFINER, ALLOW_NONEXISTENT_DEFINER,
    REPLICATION_APPLIER ON *.* TO {_APPLIER}""",
    f"REVOKE {_CHANGES}, EXECUTE ON mysql.* FROM {_APPLIER}",
    f"REVOKE {_CHANGES} ON sys.* FROM {_APPLIER}",
    f"CHANGE REPLICATION SOURCE TO PRIVILEGE_CHECKS_USER = {_APPLIER}",
)
_AUTHORITIES_FILE: Final = "import-authorities.pem"
_WORKERS: Final = 8
_LOCK_WAIT_S: Final = 20

_log = logs.Log()


class ImportChannel:
    """A writer's replication channel from the source of an import, or from blue.

    Each step can be repeated after a crash or a cancellation within it.
    """

    def __init__(self, config: ComputeConfig) -> None:
        self._config = config
        self._lock = asyncio.Lock()
        self._state: compute_pb2.ImportChannel.State.ValueType = _ABSENT
        self._problem = ""
        self._is_green = False
        self.hazard = ""
        """Why a statement replicated from the import's source may have had another result here.

        Empty if there was none. Read only.
        """

    @property
    def exists(self) -> bool:
        """Whether the volume has an import's replication channel, or the remains of one."""
        return self._state != _ABSENT

    async def guard(self, mysqld: Mysqld, account: FileOwner) -> NoReturn:
        """Tell the applier whether it may run each statement. Start this before `recover`."""
        with (
            listen_for(account, plugin.replay_socket(self._config)) as listener,
            mysqld.own_session() as session,
        ):
            listener.listen()
            await replay_gate.serve(listener, session, self._tolerates, rows_are_compared=True)

    def _tolerates(self, reason: str) -> bool:
        if (hazard := f"a statement {reason}") != self.hazard:
            _log.warning("a result may differ from the source's", reason=hazard)
        self.hazard = hazard
        return not self._is_green

    async def recover(self, mysqld: Mysqld) -> None:
        """Resume or remove the import's replication channel. Call it while clients are
        held back.
        """
        # The file spares every other start a query, which would have to read pages.
        if (data_directory(self._config) / "mysql" / f"{SOURCE_TABLE}.ibd").exists():
            self._become(_SUSPENDED)
            try:
                await self.control(mysqld, ControlImportRequest(action=ControlImportRequest.RESUME))
            except Failed as error:
                self._problem = error.message
                _log.warning("cannot resume the import", reason=error.message)

    async def control(
        self, mysqld: Mysqld, request: ControlImportRequest
    ) -> compute_pb2.ImportChannel:
        """Serve the ControlImport call. Failed if the server refuses a step."""
        async with self._lock:
            if request.action != request.DESCRIBE:
                try:
                    with mysqld.own_session() as session:
                        await session.execute("SET lock_wait_timeout = %s", (_LOCK_WAIT_S,))
                        await self._act(mysqld, session, request)
                except pymysql.Error as error:
                    raise Failed(f"the import's channel cannot be changed: {error}") from None
                self._problem = ""
            return compute_pb2.ImportChannel(
                state=self._state, problem=self._problem, hazard=self.hazard
            )

    async def _act(self, mysqld: Mysqld, session: Session, request: ControlImportRequest) -> None:
        if request.action == request.START:
            await self._start(mysqld, session, request.source)
        elif not self.exists:
            return
        elif request.action == request.RESUME:
            await self._resume(mysqld, session)
        elif request.action == request.CATCH_UP:
            self._become(_SUSPENDED)
            await self._resume(mysqld, session, until=request.source)
        elif request.action == request.SUSPEND:
            await self._suspend(session)
        elif request.action == request.REMOVE:
            await self._remove(session)
        else:
            raise MalformedRequest(f"there is no action {request.action} for an import")

    async def _start(self, mysqld: Mysqld, session: Session, source: ImportSource) -> None:
        if self.exists:
            raise BadUsage("this cluster follows a source already")
        await session.execute(_CREATE_TABLE)
        self._become(_SUSPENDED)
        try:
            await _set_up(session, source)
            ((uuid,),) = await session.execute("SELECT @@server_uuid")
            sealed = source_password.encrypt(source.password, self._config.master_password, uuid)
            await session.execute("SET sql_log_bin = OFF")
            insert = f"INSERT INTO mysql.{SOURCE_TABLE} VALUES (%s, UNHEX(%s), %s)"  # noqa: S608
            await session.execute(insert, (uuid, sealed.hex(), source.authorities))
            await session.execute("SET sql_log_bin = ON")
            await self._resume(mysqld, session)
        except pymysql.Error, Failed:
            await self._remove(session)
            raise

    async def _resume(
        self, mysqld: Mysqld, session: Session, until: ImportSource | None = None
    ) -> None:
        if self._state == _FOLLOWING and not await session.execute(_STOPPED_THREADS):
            return
        channel = await session.execute(_CHANNEL)
        if not channel:  # a branch or a restore of that volume, or an interrupted start or removal
            await self._remove(session)
            return
        ((uuid, sealed, user, by_gtid, applier, verifies),) = channel
        await session.execute("STOP REPLICA")
        if verifies:
            await self._provide_authorities(mysqld, session)
        self._is_green, self.hazard = user == blue_green.NAME, ""
        if not applier:
            for statement in ("SET GLOBAL super_read_only = OFF", *_CREATE_APPLIER):
                await session.execute(statement)
        # An import's cut-over takes the time of this SET as the end of clients' writes.
        if await session.execute("SELECT @@global.super_read_only") == [(0,)]:
            await session.execute("SET GLOBAL super_read_only = ON")
        password = source_password.decrypt(sealed, self._config.master_password, uuid)
        # Without GTIDs, parallel workers would need the relay log to recover, and no start has it.
        # Every writer has the server id 1, as most sources do, and would skip changes with that id.
        await session.execute(
            "SET GLOBAL replica_parallel_workers = %s, GLOBAL server_id = %s",
            (_WORKERS if by_gtid else 0, zlib.crc32(uuid.encode()) | 0xC000_0000),
        )
        await session.execute(
            "CHANGE REPLICATION FILTER REPLICATE_WILD_IGNORE_TABLE = ('mysql.%', 'sys.%')"
        )
        # After a catch-up the caller compares all tables, so a row that differs need not stop it.
        mode = "STRICT" if until is None else "IDEMPOTENT"
        await session.execute("SET GLOBAL replica_exec_mode = %s", (mode,))
        clause, position = _until_clause(until)
        # Given here, the password is stored in no table.
        start = f"START REPLICA {clause} USER = %s PASSWORD = %s"
        await session.execute(start, (*position, user, password))
        self._become(_FOLLOWING if until is None else _SUSPENDED)

    async def _provide_authorities(self, mysqld: Mysqld, session: Session) -> None:
        """Write the source's certificate authorities to a file, and give that to the channel."""
        ((authorities,),) = await session.execute(f"SELECT authorities FROM mysql.{SOURCE_TABLE}")  # noqa: S608
        path = self._config.run_dir / _AUTHORITIES_FILE
        write_for(mysqld.binaries, path, authorities)
        await session.execute("CHANGE REPLICATION SOURCE TO SOURCE_SSL_CA = %s", (str(path),))

    async def _suspend(self, session: Session) -> None:
        self._become(_SUSPENDED)
        await session.execute("STOP REPLICA")
        await session.execute("CHANGE REPLICATION SOURCE TO PRIVILEGE_CHECKS_USER = NULL")
        await _drop_applier(session)

    async def _remove(self, session: Session) -> None:
        self._become(_SUSPENDED)
        await session.execute("STOP REPLICA")
        await session.execute("RESET REPLICA ALL")
        await _drop_applier(session)
        await session.execute("SET GLOBAL read_only = @@aurora_read_only")
        await session.execute(f"DROP TABLE IF EXISTS mysql.{SOURCE_TABLE}")
        self._become(_ABSENT)

    def _become(self, state: compute_pb2.ImportChannel.State.ValueType) -> None:
        if state != self._state:
            name = compute_pb2.ImportChannel.State.Name
            _log.info("import channel", was=name(self._state).lower(), now=name(state).lower())
        self._state = state


def _until_clause(until: ImportSource | None) -> tuple[str, tuple[str | int, ...]]:
    if until is None:
        return "", ()
    if until.HasField("transactions"):
        return "UNTIL SQL_AFTER_GTIDS = %s", (until.transactions,)
    return "UNTIL SOURCE_LOG_FILE = %s, SOURCE_LOG_POS = %s", (until.log_file, until.log_offset)


async def _set_up(session: Session, source: ImportSource) -> None:
    # Each resumption replaces the file's name by its path on that instance.
    verification = (_AUTHORITIES_FILE if source.authorities else "", int(source.verifies_host))
    login = (source.host, source.port, source.user, int(source.tls), *verification)
    if not source.HasField("transactions"):
        position = (source.log_file, source.log_offset)
        await session.execute(f"{_SET_UP}, {_BY_OFFSET}", (*login, *position))
        return
    await session.execute(
        "SET GLOBAL gtid_purged = concat('+', gtid_subtract(%s, @@global.gtid_executed))",
        (source.transactions,),
    )
    await session.execute(f"{_SET_UP}, {_BY_GTID}", login)


async def _drop_applier(session: Session) -> None:
    """Drop the applier's account, and turn `super_read_only` off.

    `read_only` stays as it is. The master user's CONNECTION_ADMIN overrides it.
    """
    await session.execute("SET GLOBAL super_read_only = OFF")
    await session.execute("SET sql_log_bin = ON")  # readers have the account too
    await session.execute(f"DROP USER IF EXISTS {_APPLIER}")
