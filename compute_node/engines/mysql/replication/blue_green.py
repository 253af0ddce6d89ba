"""The SQL of a blue/green deployment: green follows blue's binlog through the import channel.

The binlog has DDL, and rows of tables without a key. The channel leaves out the schema `mysql`, so
a change of accounts is not carried.
"""

from __future__ import annotations

import hashlib
import json
import secrets
from collections.abc import Callable, Sequence
from typing import Final

import pymysql

from boreal.checksum_budget import split_smallest
from boreal.engines.mysql import table_checksum
from boreal.engines.mysql.binlog_holds import CREATE_HOLDS, HOLDS
from boreal.engines.mysql.privileges import INTERNAL_ACCOUNTS
from boreal.engines.mysql.tokens import TableName
from boreal.errors import BadUsage
from boreal.rpc.generated.compute_pb2 import (
    BlueContents,
    BlueGreenRequest,
    BlueGreenResponse,
    ControlImportRequest,
    ImportSource,
)
from compute_node.config import ComputeConfig
from compute_node.engines.blue_green import CHECKSUM_BYTES, NAME, Deployment, listed
from compute_node.engines.mysql.replication.import_channel import ImportChannel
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
_SIZES: Final = """SELECT /*+ SET_VAR(information_schema_stats_expiry = 0) */
    table_schema, table_name, data_length FROM information_schema.tables
    WHERE table_type = 'BASE TABLE'
    AND table_schema NOT IN ('mysql', 'sys', 'performance_schema')"""
_ERRORS: Final = """SELECT last_error_message FROM (
    SELECT last_error_message FROM performance_schema.replication_connection_status UNION
    SELECT last_error_message FROM performance_schema.replication_applier_status_by_worker
    ) errors WHERE last_error_message <> ''"""
_WAIT: Final = "SELECT WAIT_FOR_EXECUTED_GTID_SET(%s, 1)"
_PASSWORD_BYTES: Final = 24
"""A replication password has at most 32 characters."""


class MysqlDeployment(Deployment):
    """See `Deployment`."""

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
        self._compared: list[BlueContents.Table] = []

    async def recorded(self) -> str:
        """It is an attribute of green's account."""
        return (await self._record()).get("id", "")

    async def remove(self) -> None:
        """Green takes writes afterwards."""
        request = ControlImportRequest(action=ControlImportRequest.REMOVE)
        await self._channel.control(self._mysqld(), request)
        release = f"DELETE FROM {HOLDS} WHERE name = '{NAME}'"
        with self._mysqld().own_session() as session:
            for statement in (_UNLOGGED, CREATE_HOLDS, release, f"DROP USER {NAME}"):
                await session.execute(statement)

    # --- blue ------------------------------------------------------------------------------------

    async def check(self) -> None:
        """Raise BadUsage with the reason."""
        if self._channel.exists:
            raise BadUsage("an import is unfinished; `boreal import --finish` ends it")
        if events := await self._mysqld().session.execute(_RUNNING_EVENTS):
            raise BadUsage(
                "scheduled events would run on green too; disable them until the switchover: "
                + listed(name for (name,) in events)
            )

    async def publish(self, deployment: str) -> str:
        """It holds the present binlog, as an integration does."""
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
            await session.execute(f"GRANT REPLICATION SLAVE, SYSTEM_USER ON *.* TO {NAME}")
            await session.execute(
                f"ALTER USER {NAME} IDENTIFIED BY %s PASSWORD EXPIRE NEVER ACCOUNT UNLOCK",
                (password,),
            )
        return password

    async def watch(self) -> BlueGreenResponse:
        """MySQL does not know how far green is behind."""
        record = await self._record()
        for what, fingerprint in (await self._fingerprints()).items():
            if fingerprint != record.get(what):
                raise BadUsage(f"replication does not carry blue's change of {what}")
        prepared = await self._mysqld().session.execute("XA RECOVER")
        problem = "commit or roll back the prepared XA transactions" if prepared else ""
        return BlueGreenResponse(problem=problem)

    async def read(self, *, final: bool) -> BlueGreenResponse:
        """The position is the set of executed GTIDs."""
        response = await self.watch()
        if not final:
            self._compared = await self._smallest_tables()
        contents = response.contents
        contents.tables.extend(self._compared)
        for table, checksum in zip(
            contents.tables, await self.checksums(contents.tables), strict=True
        ):
            table.checksum = checksum
        contents.position = await self._executed()
        return response

    async def _fingerprints(self) -> dict[str, str]:
        found = {}
        for what, queries in _UNCARRIED.items():
            results = [await self._mysqld().session.execute(query) for query in queries]
            rows = sorted(repr(row) for result in results for row in result)
            found[what] = hashlib.sha256("".join(rows).encode()).hexdigest()
        return found

    async def _smallest_tables(self) -> list[BlueContents.Table]:
        with self._mysqld().own_session() as session:
            rows = await session.execute(_SIZES)
            sizes = {TableName(database, name): size or 0 for database, name, size in rows}
            tables = []
            for table in split_smallest(sizes, CHECKSUM_BYTES)[0]:
                columns = await session.execute(table_checksum.COLUMNS, table)
                query = table_checksum.checksum_query(table, ((x[0], x[1]) for x in columns))
                tables.append(BlueContents.Table(name=table.quoted, query=query))
            return tables

    # --- green -----------------------------------------------------------------------------------

    async def subscribe(self, request: BlueGreenRequest) -> None:
        """As a clone, it has blue's GTIDs up to its start."""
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
        """The channel's last error."""
        errors = await self._mysqld().session.execute(_ERRORS)
        return f"replication fails: {errors[0][0]}" if errors else ""

    async def catch_up(self, position: str) -> None:
        """In short waits, so that none outlasts a cancelled call for long."""
        with self._mysqld().own_session() as session:
            while await session.execute(_WAIT, (position,)) != [(0,)]:
                continue

    async def checksums(self, tables: Sequence[BlueContents.Table]) -> list[str]:
        """See `Deployment`."""
        with self._mysqld().own_session() as session:
            await session.execute("SET lock_wait_timeout = 5")
            return [str(await session.execute(table.query)) for table in tables]

    async def take_over(self, contents: BlueContents) -> int:  # noqa: ARG002
        """Nothing is left to do: rows carry AUTO_INCREMENT, and applied commits are durable."""
        return 0

    async def _executed(self) -> str:
        ((executed,),) = await self._mysqld().session.execute("SELECT @@global.gtid_executed")
        return str(executed)

    async def _record(self) -> dict[str, str]:
        rows = await self._mysqld().session.execute(_RECORD)
        return dict(json.loads(rows[0][0])) if rows and rows[0][0] else {}
