"""The SQL of a blue/green deployment: green follows blue's binlog through the import channel.

The binlog has DDL, and rows of tables without a key. The channel leaves out the schema `mysql`, so
a change of accounts is not carried.
"""

from __future__ import annotations

import hashlib
import json
import secrets
import ssl
from collections.abc import Callable, Collection
from contextlib import aclosing
from typing import Final

import pymysql

from boreal.comparison.server import Pair, Server, Table
from boreal.engines.mysql import counters
from boreal.engines.mysql.binlog import ENABLE_BINLOG, is_enabled
from boreal.engines.mysql.binlog_holds import CREATE_HOLDS, HOLDS
from boreal.engines.mysql.compared_server import MysqlServer
from boreal.engines.mysql.privileges import INTERNAL_ACCOUNTS
from boreal.engines.mysql.tokens import TableName
from boreal.errors import BadUsage, Failed
from boreal.rpc.generated.compute_pb2 import (
    BlueContents,
    BlueGreenRequest,
    BlueGreenResponse,
    ControlImportRequest,
    ImportSource,
)
from boreal.rpc.identity import AUTHORITY_FILE
from boreal.system.socket_paths import ShortPaths
from compute_node.config import ADMIN, ComputeConfig
from compute_node.engines.blue_green import NAME, Deployment
from compute_node.engines.blue_green_comparison import listed
from compute_node.engines.mysql.replication import exactness, source_password
from compute_node.engines.mysql.replication.import_channel import ImportChannel
from compute_node.engines.mysql.server.clients import CLIENTS, kill_sessions
from compute_node.engines.mysql.server.configuration import sql_socket
from compute_node.engines.mysql.server.password_rules import set_password
from compute_node.engines.mysql.server.server import Mysqld
from compute_node.orders import Orders

# ruff: noqa: S608 - the statements are composed of constants

_UNLOGGED: Final = "SET sql_log_bin = OFF, lock_wait_timeout = 5"
_RECORD: Final = f"SELECT user_attributes ->> '$.metadata' FROM mysql.user WHERE user = '{NAME}'"
_OF_USERS: Final = f"NOT IN {tuple(sorted(INTERNAL_ACCOUNTS))}"
_GRANTS: Final = ("user", "db", "tables_priv", "columns_priv", "global_grants", "default_roles")
_UNCARRIED: Final = {
    "an account or its privileges": (
        *(f"SELECT * FROM mysql.{table} WHERE user {_OF_USERS}" for table in _GRANTS),
        "SELECT * FROM mysql.role_edges",
        "SELECT * FROM mysql.procs_priv",
    ),
    "an event": (
        "SELECT event_schema, event_name, status, last_altered FROM information_schema.events",
    ),
}
_RUNNING_EVENTS: Final = """SELECT CONCAT(event_schema, '.', event_name)
    FROM information_schema.events WHERE status = 'ENABLED' AND @@event_scheduler = 'ON'"""
_GRANT: Final = f"""GRANT REPLICATION SLAVE, SYSTEM_USER, SELECT, LOCK TABLES, FLUSH_TABLES, PROCESS
    ON *.* TO {NAME}"""
_ERRORS: Final = """
    SELECT last_error_message FROM performance_schema.replication_connection_status
    WHERE last_error_message <> ''
    UNION SELECT CONCAT('error ', last_error_number, '; green''s log says why')
    FROM performance_schema.replication_applier_status_by_worker WHERE last_error_message <> ''"""
"""The channel's errors. A worker's message can quote a row, and the catalog is not encrypted."""
_PASSWORD_BYTES: Final = 24
"""The random bytes in green's password. Encoded, they are the 32 characters that MySQL allows."""


class MysqlDeployment(Deployment):
    """A MySQL writer's part in a blue/green deployment, as blue or as green."""

    error = pymysql.Error

    def __init__(
        self,
        orders: Orders,
        config: ComputeConfig,
        mysqld: Callable[[], Mysqld],
        channel: ImportChannel,
    ) -> None:
        """`mysqld` returns the writer's server."""
        super().__init__(orders)
        self._config = config
        self._mysqld = mysqld
        self._channel = channel
        self._executed_before = ""
        """Green's GTIDs when the comparison began."""

    async def recorded(self) -> str:
        """The deployment's id, from an attribute of green's account; empty if there is none."""
        return (await self._record()).get("id", "")

    async def remove(self) -> None:
        """Remove the deployment's replication channel, its hold on binlogs and green's account.

        Green then takes writes.
        """
        request = ControlImportRequest(action=ControlImportRequest.REMOVE)
        await self._channel.control(self._mysqld(), request)
        release = f"DELETE FROM {HOLDS} WHERE name = '{NAME}'"
        with self._mysqld().own_session() as session:
            for statement in (_UNLOGGED, CREATE_HOLDS, release, f"DROP USER {NAME}"):
                await session.execute(statement)

    # --- blue ------------------------------------------------------------------------------------

    async def check(self) -> None:
        """Check that blue can be replicated. BadUsage with the reason if not."""
        self._require_binlog()
        if self._channel.exists:
            raise BadUsage("an import is unfinished; `boreal import --finish` ends it")
        if events := await self._mysqld().session.execute(_RUNNING_EVENTS):
            raise BadUsage(
                "scheduled events would run on green too; disable them until the switchover: "
                + listed(name for (name,) in events)
            )

    async def publish(self, deployment: str) -> str:
        """Create green's account, keep the binlogs that green needs, and return a password."""
        password = secrets.token_urlsafe(_PASSWORD_BYTES)
        with self._mysqld().own_session() as session:
            await session.execute(_UNLOGGED)
            if not await self.recorded():
                await self.check()
                record = json.dumps({"id": deployment, **await self._fingerprints()})
                ((binlog, *_),) = await session.execute("SHOW BINARY LOG STATUS")
                await session.execute(CREATE_HOLDS)
                hold = f"REPLACE INTO {HOLDS} VALUES (%s, @@server_uuid, %s)"
                await session.execute(hold, (NAME, binlog))
                await session.execute(f"DROP USER IF EXISTS {NAME}")
                await session.execute(f"CREATE USER {NAME} ACCOUNT LOCK ATTRIBUTE %s", (record,))
            await session.execute(_GRANT)
            change = "ALTER USER %s IDENTIFIED BY %s PASSWORD EXPIRE NEVER ACCOUNT UNLOCK"
            await set_password(session, change, NAME, password)
        return password

    async def watch(self) -> BlueGreenResponse:
        """Report what blocks a switchover. The lag is left out, since blue does not know it.

        Raises BadUsage if an account or an event has changed, or if the binlog is disabled.
        """
        self._require_binlog()
        record = await self._record()
        for what, fingerprint in (await self._fingerprints()).items():
            if fingerprint != record.get(what):
                raise BadUsage(f"replication does not carry blue's change of {what}")
        prepared = await self._mysqld().session.execute("XA RECOVER")
        problem = "commit or roll back the prepared XA transactions" if prepared else ""
        return BlueGreenResponse(problem=problem)

    async def read(self, compared: BlueContents, *, final: bool) -> BlueGreenResponse:  # noqa: ARG002
        """Check blue, and return its executed GTIDs and its AUTO_INCREMENT counters.

        Raises Failed if blue has run DDL or changed its writer since the comparison began.
        """
        response = await self.watch()
        async with aclosing(self.own_server()) as blue:
            if await exactness.has_changed(blue, compared.schema_version):
                raise Failed(
                    "blue has run DDL or changed its writer since the comparison of the tables "
                    "began. Repeat the switchover"
                )
            for (database, name), value in (await _counters(blue)).items():
                response.contents.sequences.add(database=database, name=name, auto_increment=value)
        response.contents.position = await self._executed()
        return response

    def _require_binlog(self) -> None:
        """Require binary logging, in any format. Raises BadUsage if it is off."""
        if not is_enabled(dict(self._mysqld().started_with)):
            raise BadUsage(f"blue/green deployments need binary logging. {ENABLE_BINLOG}")

    async def _fingerprints(self) -> dict[str, str]:
        found = {}
        for what, queries in _UNCARRIED.items():
            results = [await self._mysqld().session.execute(query) for query in queries]
            rows = sorted(repr(row) for result in results for row in result)
            found[what] = hashlib.sha256("".join(rows).encode()).hexdigest()
        return found

    # --- green -----------------------------------------------------------------------------------

    async def subscribe(self, request: BlueGreenRequest) -> None:
        """Start replicating from blue, after the GTIDs that green inherited as a clone."""
        host, _, port = request.endpoint.rpartition(":")
        remove = ControlImportRequest(action=ControlImportRequest.REMOVE)
        await self._channel.control(self._mysqld(), remove)  # it has an earlier password
        source = ImportSource(
            host=host,
            port=int(port),
            user=NAME,
            password=request.password,
            tls=self._config.tls_dir is not None,
            transactions=await self._executed(),
        )
        start = ControlImportRequest(action=ControlImportRequest.START, source=source)
        await self._channel.control(self._mysqld(), start)

    async def problem(self) -> str:
        """Why green has stopped following blue, or the channel's last error; empty if neither."""
        if hazard := self._channel.hazard:
            return (
                f"green has stopped following blue, because its result could differ: {hazard}. "
                "Delete the deployment and create another, which starts with blue's result"
            )
        errors = await self._mysqld().session.execute(_ERRORS)
        return f"replication fails: {errors[0][0]}" if errors else ""

    def own_server(self) -> MysqlServer:
        """A connection to this writer's own server, as the admin, for comparing tables."""
        with ShortPaths() as short:
            path = short.of(sql_socket(self._config))
            return short.keep_for(MysqlServer(ADMIN, unix_socket=str(path)))

    async def blue_server(self, endpoint: str) -> MysqlServer:
        """Green's connection to blue for comparing tables, with the channel's stored password."""
        stored = f"SELECT server_uuid, password FROM mysql.{source_password.SOURCE_TABLE}"
        ((uuid, sealed),) = await self._mysqld().session.execute(stored)
        password = source_password.decrypt(sealed, self._config.master_password, uuid)
        host, _, port = endpoint.rpartition(":")
        tls = None
        if self._config.tls_dir is not None:
            tls = ssl.create_default_context(cafile=self._config.tls_dir / AUTHORITY_FILE)
            tls.check_hostname = False  # only the fleet's authority is trusted
        return MysqlServer(NAME, password, host=host, port=int(port), ssl=tls)

    async def block_writes(self) -> None:
        """Note green's GTIDs, so that `take_over` can detect writes by clients.

        The running replication channel blocks such writes already.
        """
        self._executed_before = await self._executed()

    def allow_writes(self) -> None:
        """Do nothing: writes on green stay blocked for as long as the channel runs."""

    async def schema_version(self, blue: Server) -> str:
        """A value with which `exactness.has_changed` detects later DDL or a restart on blue."""
        return await exactness.schema_version(blue)

    async def inexact_tables(self, pair: Pair, tables: Collection[Table]) -> dict[Table, str]:
        """The tables that green may change differently, each with a query that detects writes."""
        return await exactness.inexact_tables(pair, tables)

    async def has_applied(self, position: str) -> bool:
        """Whether green has executed every transaction in the GTID set `position`."""
        return await self._is_subset(position, await self._executed())

    async def set_counters(self, contents: BlueContents) -> None:
        """Raise green's AUTO_INCREMENT counters to blue's. If any is behind, clients are ended.

        An insert that fails, is ignored or is rolled back uses values that no binlog has.
        """
        if not contents.sequences:
            return
        async with aclosing(self.own_server()) as green:
            own = await _counters(green)
        blues = {TableName(x.database, x.name): x.auto_increment for x in contents.sequences}
        behind = {table: value for table, value in blues.items() if own.get(table, value) < value}
        if not behind:
            return
        with self._mysqld().own_session() as session:
            # A client's open transaction on green would hold up the ALTER TABLE.
            await kill_sessions(session, await session.execute(CLIENTS))
            try:
                await session.execute(f"{_UNLOGGED}, GLOBAL super_read_only = OFF")
                for table, value in behind.items():
                    await session.execute(f"ALTER TABLE {table.quoted} AUTO_INCREMENT = {value}")
            finally:
                await session.execute("SET GLOBAL super_read_only = ON")

    async def take_over(self, contents: BlueContents) -> int:
        """Check that only replication has written to green since `block_writes`. Failed if not.

        Returns 0 instead of an LSN to wait for, because applied commits are durable already.
        """
        known = ",".join(filter(None, (self._executed_before, contents.position)))
        if not await self._is_subset(await self._executed(), known):
            raise Failed("green was written to during the switchover. Stop that, and repeat it")
        return 0

    async def _is_subset(self, gtids: str, of: str) -> bool:
        query = "SELECT GTID_SUBSET(%s, %s)"
        return await self._mysqld().session.execute(query, (gtids, of)) == [(1,)]

    async def _executed(self) -> str:
        ((executed,),) = await self._mysqld().session.execute("SELECT @@global.gtid_executed")
        return str(executed)

    async def _record(self) -> dict[str, str]:
        rows = await self._mysqld().session.execute(_RECORD)
        return dict(json.loads(rows[0][0])) if rows and rows[0][0] else {}


async def _counters(server: Server) -> dict[TableName, int]:
    tables = [TableName(*row) for row in await server.rows(counters.TABLES)]
    for query in counters.opening_queries(tables):
        await server.rows(query)
    values = {TableName(*row[:2]): int(row[2]) for row in await server.rows(counters.VALUES)}
    return {table: values[table] for table in tables if table in values}
