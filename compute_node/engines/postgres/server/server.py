"""The PostgreSQL server process, and the agent's superuser sessions on it."""

from __future__ import annotations

import asyncio
import contextlib
import signal
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import replace
from pathlib import Path
from typing import NoReturn, cast
from weakref import WeakSet

import psycopg

from boreal.concurrency.waiting import until_beat_s
from boreal.engines.postgres import aws_extensions, defaults
from boreal.engines.postgres.binaries import PostgresBinaries
from boreal.errors import ProcessFailed, RestartNeeded
from boreal.observability import logs
from boreal.rpc.identity import AUTHORITY_FILE, PUBLIC_CERTIFICATE_FILE, PUBLIC_KEY_FILE
from boreal.system.socket_paths import ShortPaths
from boreal.types import Lsn, parse_lsn, record_end_before
from compute_node import log_spool
from compute_node.config import ComputeConfig, Settings
from compute_node.engines.postgres import extension, shim
from compute_node.engines.postgres.names import DATABASE
from compute_node.engines.postgres.server import admin_session, imported
from compute_node.engines.postgres.server.configuration import (
    socket_settings,
    write_access,
    write_as_writer,
    write_settings,
)
from compute_node.engines.postgres.server.orphans import kill_orphans
from compute_node.server_logs import CSV, POSTGRESQL
from compute_node.server_process import ServerProcess, done_or_frozen

_APPLICATION = "boreal_agent"

_log = logs.Log()

_READY_POLL_S = 0.01
_STATUS_LINE = 7
_PROMOTE_WITHIN_S = 600
_PROMOTE_POLL_S = 0.002
_STOP_TIMEOUT_S = 60
_QUIT_TIMEOUT_S = 2
"""The timeout of an immediate shutdown, which takes milliseconds unless processes are frozen."""
_HEALTH_CHECK_S = 1.0
_HEALTH = """
    select case when pg_is_in_recovery() then pg_is_wal_replay_paused() end,
        array(select pid from pg_stat_get_activity(null)
              where backend_type in ('startup', 'walreceiver', 'checkpointer'))
"""
"""The health check's query: whether replay is paused, and the pids of the essential processes.

Only PostgreSQL itself pauses replay (RecoveryRequiresIntParameter, xlogrecovery.c).
"""

Connection = admin_session.Connection


class Postgres:
    """One run of PostgreSQL in a prepared PGDATA.

    Started by `start`, ended by `stop` or by itself; `exited` waits for either.
    """

    def __init__(self, config: ComputeConfig, binaries: PostgresBinaries, library: Path) -> None:
        self._config = config
        self._binaries = binaries
        self._shim = library
        self.started_with = config.settings
        """The user settings with which the server started. Read only."""
        self._process: ServerProcess | None = None
        self._shared: Connection | None = None
        self._opening = asyncio.Lock()
        self._connections: WeakSet[Connection] = WeakSet()
        self.sessions_opened = 0
        """How many sessions the agent has opened for itself. Read only."""

    @property
    def pid(self) -> int:
        """The postmaster's pid; 0 before start."""
        return self._process.pid if self._process else 0

    @property
    def wal_level(self) -> str:
        """The wal_level that the server runs with."""
        return defaults.wal_level(dict(self.started_with))

    @property
    def next_wal_level(self) -> str:
        """The wal_level that the server would have after a restart."""
        return defaults.wal_level(dict(self._config.settings))

    @property
    def slot_wal_limit(self) -> str:
        """The users' max_slot_wal_keep_size, as they wrote it. The writer's agent enforces it."""
        return dict(self._config.settings).get("max_slot_wal_keep_size", "-1")

    def start(self) -> None:
        """Start the postmaster. It reads pages through the shim from its first instruction."""
        config = self._config
        with ShortPaths() as short:
            ours = shim.environment(
                self._shim,
                short.of(config.page_socket),
                cache_limited=config.cache_bytes > 0,
                handover=short.of(config.handover_socket) if config.handover_socket else None,
                tls=_client_tls(config),
            )
            ours[extension.SOCKET_VARIABLE] = str(short.of(config.login_socket))
            ours[aws_extensions.SOCKET_VARIABLE] = str(short.of(config.aws_socket))
            ours[extension.LOG_VARIABLE] = str(log_spool.written_directory(config))
            sockets = [f"--{name}={to}" for name, to in socket_settings(config, short).items()]
            self._process = log_spool.start_server(
                config,
                (POSTGRESQL, CSV),
                [str(self._binaries.tool("postgres")), "-D", str(config.pgdata), *sockets],
                env=self._binaries.environment(ours),
                cwd=config.pgdata,
                pass_fds=short.descriptors,
                **self._binaries.account.popen_arguments(),
            )

    async def exited(self) -> int:
        """Wait for the postmaster to end; return its exit code."""
        if self._process is None:
            raise ProcessFailed("PostgreSQL was not started")
        return await self._process.exited()

    async def stop(self, how: signal.Signals = signal.SIGINT) -> None:
        """Stop the server: SIGINT is PostgreSQL's fast shutdown, SIGQUIT its immediate one."""
        process = self._process
        if process is not None and not process.has_exited:
            await self._end(process, how)
        # Kill backends too: a frozen one would not exit, and its session would hang.
        await kill_orphans(self._config.pgdata)
        await self._close_sessions()

    async def _close_sessions(self) -> None:
        for connection in list(self._connections):
            async with connection.lock:  # closing frees memory that a running query uses
                await connection.close()

    async def _end(self, process: ServerProcess, how: signal.Signals) -> None:
        process.send_signal(how)
        timeout_s = _QUIT_TIMEOUT_S if how is signal.SIGQUIT else _STOP_TIMEOUT_S
        try:
            async with asyncio.timeout(timeout_s):
                await self.exited()
        except TimeoutError:
            _log.warning("PostgreSQL did not stop in time; killing it", pid=process.pid)
            process.send_signal(signal.SIGKILL)
            await self.exited()

    @contextlib.asynccontextmanager
    async def connect(
        self, database: str = DATABASE, *, application: str = _APPLICATION
    ) -> AsyncIterator[Connection]:
        """A superuser connection in autocommit mode, over the unix socket."""
        connection = await self._connect(database, application)
        try:
            yield connection
        finally:
            await connection.close()

    async def session(self) -> Connection:
        """The shared, long-lived session for urgent queries. Do not close it or leave a
        transaction.

        On a cold instance, a new connection would first have to fetch catalog pages.
        """
        async with self._opening:
            if self._shared is None or self._shared.closed:
                self._shared = await self._connect(DATABASE)
            return self._shared

    async def _connect(self, database: str, application: str = _APPLICATION) -> Connection:
        def log_in(user: str) -> Awaitable[Connection]:
            return admin_session.open_session(
                host=self._config.run_dir,
                port=self._config.postgres_port,
                application=application,
                database=database,
                user=user,
            )

        connection = await imported.as_admin(self._config.pgdata, log_in)
        self._connections.add(connection)
        self.sessions_opened += 1
        return connection

    async def load_shim(self, *settings: str) -> None:
        """Apply `settings` in a new session and LOAD the shim, which runs the replication slot
        operation that they select (`shim/slots.c`).
        """
        async with self.connect() as session:
            for setting in settings:
                await session.execute(f"set {setting}".encode())
            await session.execute(f"load '{self._shim}'".encode())

    async def check_health(self, may_be_paused: Callable[[], bool]) -> NoReturn:
        """Raise ProcessFailed once the server is frozen (SIGSTOP), or has paused WAL replay.

        It queries the server only while replay may be paused. A server that is merely slow is
        waited for indefinitely, because a restart would add load to an overloaded machine.
        """
        pids = {self.pid}
        querying = asyncio.create_task(self._query_health(may_be_paused, pids))
        try:
            await done_or_frozen(querying, pids, warn=False)
        finally:
            # Not awaited: cancelling a query on a frozen server takes long.
            querying.cancel()
            querying.add_done_callback(_ignore_result)
        await querying

    async def _query_health(self, may_be_paused: Callable[[], bool], pids: set[int]) -> NoReturn:
        """Query the server's health forever, and keep `pids` at the processes that it needs to
        serve.
        """
        connection: Connection | None = None
        while True:
            try:
                if connection is None or connection.closed:  # `promote` may close it
                    connection = await self._connect(DATABASE)
                    await self._ping(connection, pids)
                elif may_be_paused():
                    await self._ping(connection, pids)
            except psycopg.Error as error:  # it is exiting, or terminated this session
                _log.info("health check query failed", reason=str(error).strip())
                connection = None
            await asyncio.sleep(until_beat_s(_HEALTH_CHECK_S))

    async def _ping(self, connection: Connection, pids: set[int]) -> None:
        row = await (await connection.execute(_HEALTH)).fetchone()
        pids.clear()
        pids.update(
            (self.pid, connection.info.backend_pid), cast("list[int]", row[1]) if row else ()
        )
        if row and row[0]:
            raise RestartNeeded(
                "PostgreSQL has paused WAL replay because a setting is lower than on the writer. "
                "The instance restarts with the current settings"
            )

    async def wait_ready(self) -> None:
        """Wait until the server accepts connections, which a hot standby does once it is
        consistent.

        There is no timeout: it may be waiting for pages or WAL, which a restart would not bring.
        """
        ready = asyncio.create_task(self._become_ready())
        try:
            await done_or_frozen(ready, (self.pid,))
        finally:
            ready.cancel()
        await ready

    async def _become_ready(self) -> None:
        while not self._ready():
            if self._process is None or self._process.has_exited:
                raise ProcessFailed("PostgreSQL ended while starting; its log says why")
            await asyncio.sleep(_READY_POLL_S)

    def _ready(self) -> bool:
        """Whether the pid file says that the server is ready. Connection attempts would fill its
        log.
        """
        try:
            lines = (self._config.pgdata / "postmaster.pid").read_text().splitlines()
        except FileNotFoundError:
            return False
        return len(lines) > _STATUS_LINE and lines[_STATUS_LINE].strip() == "ready"

    async def promote(self) -> None:
        """End recovery, and return when PostgreSQL accepts writes.

        It signals as pg_ctl does, because pg_promote() polls only every 100 ms.
        """
        if self._process is None:
            raise ProcessFailed("PostgreSQL was not started")
        write_as_writer(self._config, self._binaries)  # reloaded by `admit_clients`
        signal_file = self._config.pgdata / "promote"
        signal_file.touch(mode=0o600)
        self._binaries.account.own(signal_file)
        self._process.send_signal(signal.SIGUSR1)
        deadline = time.monotonic() + _PROMOTE_WITHIN_S
        while await _in_recovery(await self.session()):
            if time.monotonic() > deadline:
                raise ProcessFailed(f"PostgreSQL is not promoted after {_PROMOTE_WITHIN_S} s")
            await asyncio.sleep(_PROMOTE_POLL_S)
        if (await self.session()).info.dbname != DATABASE:
            await self._close_sessions()  # new ones can reopen DATABASE (admin_session)

    def admit_clients(self) -> None:
        """Let clients in from now on."""
        write_access(self._config, self._binaries, clients=True)
        self._reload()

    def refuse_clients(self) -> None:
        """Reject new client connections until `admit_clients`; open sessions go on."""
        write_access(self._config, self._binaries, clients=False)
        self._reload()

    def configure(self, settings: Settings) -> None:
        """Apply new user settings. Some take effect only at the next start."""
        self._config = replace(self._config, settings=settings)
        write_settings(self._config, self._binaries)
        self._reload()

    def _reload(self) -> None:
        if self._process is not None:
            self._process.send_signal(signal.SIGHUP)


def _client_tls(config: ComputeConfig) -> shim.ClientTls | None:
    """The copies of the certificate files that PostgreSQL's OS account can read."""
    if config.tls_dir is None:
        return None
    return shim.ClientTls(
        certificate=config.run_dir / PUBLIC_CERTIFICATE_FILE,
        key=config.run_dir / PUBLIC_KEY_FILE,
        authority=config.run_dir / AUTHORITY_FILE,
    )


def _ignore_result(task: asyncio.Task[Connection]) -> None:
    """Retrieve an abandoned task's exception, so that asyncio does not log it."""
    if not task.cancelled():
        task.exception()


async def _in_recovery(connection: Connection) -> bool:
    row = await (await connection.execute("select pg_is_in_recovery()")).fetchone()
    return row is None or bool(row[0])


async def query_lsn(connection: Connection, query: str) -> Lsn:
    """Run a query whose one value is an LSN; 0 where PostgreSQL has none."""
    row = await (await connection.execute(query.encode())).fetchone()
    return parse_lsn(str(row[0])) if row and row[0] is not None else Lsn(0)


async def make_durable(connection: Connection) -> Lsn:
    """Wait until the WAL written so far is on a write quorum; return its end."""
    end = record_end_before(await query_lsn(connection, "select pg_current_wal_insert_lsn()"))
    # A commit after `end` waits for the quorum, but only if its transaction has written WAL
    # (RecordTransactionCommit, access/transam/xact.c); hence the message.
    await connection.execute("select pg_logical_emit_message(true, 'boreal', 'durable')")
    return end
