"""The `mysqld` process, and the agent's sessions on it."""

from __future__ import annotations

import asyncio
import signal
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from typing import NoReturn

import pymysql

from boreal.concurrency.waiting import until_beat_s
from boreal.engines.mysql import system_time_zone
from boreal.engines.mysql.binaries import MysqlBinaries
from boreal.errors import ProcessFailed
from boreal.system.socket_paths import ShortPaths
from compute_node import log_spool
from compute_node.config import ComputeConfig, Settings
from compute_node.engines.mysql.server.configuration import (
    data_directory,
    pid_file,
    sql_socket,
    write_configuration,
)
from compute_node.engines.mysql.server.query_logs import ErrorLogCopy, Rotation
from compute_node.engines.mysql.server.session import Session
from compute_node.server_logs import ERROR, GENERAL, POLL_S, SLOW_QUERY
from compute_node.server_process import done_or_frozen

PROGRAM = "mysqld"
_READY_POLL_S = 0.005


class Mysqld:
    """One run of `mysqld` in a prepared data directory. It starts when it is constructed."""

    def __init__(
        self,
        config: ComputeConfig,
        binaries: MysqlBinaries,
        environment: Mapping[str, str],
        short: ShortPaths,
        *,
        writer: bool,
        overrides: Settings = (),
    ) -> None:
        """Start `mysqld`. The options in `overrides` replace or add to the user settings in
        `config`. It can use the paths that `short` has made.
        """
        self._config = config
        self.binaries = binaries
        self.writer = writer
        self.started_with = config.settings
        """The user settings with which the server started. Read only."""
        settings = dict((*config.settings, *overrides))
        zone = settings.pop(system_time_zone.SETTING, system_time_zone.DEFAULT)
        configured = replace(config, settings=tuple(settings.items()))
        options = write_configuration(configured, binaries, short, writer=writer)
        self._error_log = ErrorLogCopy(config.log_dir, config.log_key)
        log = f"--log-error={log_spool.written_path(config, ERROR)}"
        self._process = log_spool.start_server(
            config,
            (ERROR, SLOW_QUERY, GENERAL),
            [str(binaries.tool(PROGRAM)), f"--defaults-file={options}", log],
            env=binaries.environment({"TZ": zone, **environment}),
            cwd=data_directory(config),
            pass_fds=short.descriptors,
            **binaries.account.popen_arguments(),
        )
        self.pid = self._process.pid
        self.session = Session(sql_socket(config))
        """The shared session for short statements. Do not close it or leave a transaction open."""
        self._sessions = {self.session}
        self._closed_connections = 0
        self.is_killed = False
        """Whether the agent has killed the server. Read only."""
        self.transactions_read_at = 0.0
        """When the agent last read INNODB_TRX, which then stays as it is for 0.1 s."""

    @contextmanager
    def own_session(self) -> Iterator[Session]:
        """A session for statements that take long or change session state."""
        session = Session(sql_socket(self._config))
        self._sessions.add(session)
        try:
            yield session
        finally:
            session.close()
            self._sessions.remove(session)
            self._closed_connections += session.connections

    @property
    def own_connections(self) -> int:
        """The number of connections that the agent has opened to this server."""
        return self._closed_connections + sum(session.connections for session in self._sessions)

    async def wait_ready(self) -> None:
        """Wait until the server answers the agent's queries. Run `watch` meanwhile.

        There is no timeout: it may be waiting for pages, which a restart would not bring.
        """
        while not pid_file(self._config).exists():
            await asyncio.sleep(_READY_POLL_S)
        try:
            await self.session.execute("DO 0")  # it listens already, and accepts when it is ready
        except pymysql.Error as error:
            raise ProcessFailed(f"MySQL did not start; its log says why ({error})") from error

    async def watch(self) -> NoReturn:
        """Raise ProcessFailed when the server exits or freezes. A slow server is waited for."""
        exited = asyncio.create_task(self._process.exited())
        try:
            await done_or_frozen(exited, (self.pid,), warn=False)
        finally:
            exited.cancel()
        raise ProcessFailed(f"MySQL exited unexpectedly with code {exited.result()}")

    async def kill(self) -> None:
        """Kill the server at once. A clean shutdown would only write files that no start reads."""
        self.is_killed = True
        self._process.send_signal(signal.SIGKILL)
        for session in self._sessions:
            session.close()
        await self._process.exited()
        await self._error_log.copy()

    async def keep_logs(self) -> NoReturn:
        """Copy the error log to standard error, and rotate all logs."""
        rotation = Rotation(self._config, self.binaries.account, self.own_session)
        while True:
            await self._error_log.copy()
            await rotation.rotate()
            await asyncio.sleep(until_beat_s(POLL_S))
