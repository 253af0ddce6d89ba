"""One proxy: it applies the configuration, accepts clients, and checks its target's health."""

from __future__ import annotations

import asyncio
import socket
from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import closing, suppress
from dataclasses import dataclass
from functools import partial
from typing import Final, NamedTuple, NoReturn

from boreal.concurrency.tasks import TaskGroup
from boreal.engines import MYSQL, POSTGRES
from boreal.observability import logs
from boreal.rpc.generated.proxy_pb2 import (
    ListenerReport,
    PinReport,
    PoolReport,
    ProxyConfig,
    ProxyListener,
    ProxyReport,
    ProxyTarget,
)
from db_proxy.certificates import Certificates
from db_proxy.connection import Destination, Key, RawSocket, Server
from db_proxy.credentials import Ask, Credentials
from db_proxy.endpoint import Endpoint, Shared
from db_proxy.errors import NO_CONNECTION, Rejection, Unavailable, WrongPassword
from db_proxy.mysql import login as mysql_login
from db_proxy.mysql import server as mysql_server
from db_proxy.mysql.wire import UTF8MB4
from db_proxy.pool import Limits, Pool
from db_proxy.postgres import login as postgres_login
from db_proxy.postgres import server as postgres_server

MAX_CLIENTS: Final = 20_000
_MAX_LOGINS: Final = 4096
"""The most logins that run at once. At this limit or at MAX_CLIENTS, further clients wait in the
listening socket's backlog.
"""
_BACKLOG: Final = 4096
_TICK_S: Final = 0.25
_CONNECT_S: Final = 130.0
"""The timeout for connecting to the database. The endpoints hold a connection for up to two minutes
while a cluster resumes.
"""
_ROTATION_S: Final = 1.5
"""The wait before a refused login is retried. The database gets a rotated password up to this long
before the proxy does.
"""
_RECHECK_S: Final = 5.0

_log = logs.Log()


class _Engine(NamedTuple):
    serve: Callable[[Endpoint, RawSocket], Awaitable[None]]
    connect: Callable[[Key, Destination, str], Awaitable[Server]]


_ENGINES: Final = {
    POSTGRES: _Engine(postgres_login.serve, postgres_server.connect),
    MYSQL: _Engine(mysql_login.serve, mysql_server.connect),
}


@dataclass(slots=True)
class _Listener:
    endpoint: Endpoint
    accepting: asyncio.Task[NoReturn]
    error: str = ""


class Proxy:
    """One RDS Proxy: its listeners, connection pools and health check. `run` serves until
    cancelled.
    """

    def __init__(self, engine: str, ask: Ask) -> None:
        self._engine = _ENGINES[engine]
        self._ask = ask
        self._loop = asyncio.get_running_loop()
        empty = ProxyConfig()
        self._shared = Shared(config=empty, credentials=Credentials(empty, ask))
        self._shared.now = self._loop.time()
        self._pools = {each: Pool(partial(self._connect, each)) for each in (False, True)}
        """The connection pools: the writer's under False, and the readers' under True."""
        self._certificates = Certificates()
        self._listeners: dict[str, _Listener] = {}
        self._logins: set[asyncio.Task[None]] = set()
        self._health = ProxyReport.UNCHECKED, ""
        self._health_is_due = asyncio.Event()

    # --- the configuration -------------------------------------------------------------------

    def configure(self, config: ProxyConfig) -> None:
        """Apply a configuration. Clients keep their sessions if possible. Raises OSError."""
        shared, before = self._shared, self._shared.config
        shared.config, shared.credentials = config, Credentials(config, self._ask)
        self._refresh_certificates()
        for read_only, pool in self._pools.items():
            target, former = _target(config, read_only), _target(before, read_only)
            has_moved = (target.cluster, target.address) != (former.cluster, former.address)
            if has_moved or (target.writer, config.init_query) != (
                former.writer,
                before.init_query,
            ):
                pool.retire(in_use_too=has_moved, promoted=target.writer.encode() or None)
            pool.set_limits(_limits(config, target))
        self._set_listeners(config)
        if _checked_part(config) != _checked_part(before):
            self._health = ProxyReport.UNCHECKED, ""
        if self._health[0] != ProxyReport.AVAILABLE:
            self._health_is_due.set()

    def _refresh_certificates(self) -> None:
        try:
            self._certificates.refresh(self._shared.config)
        except OSError as error:  # a renewal replaces the key before the certificate
            if self._shared.tls is None:  # it must not serve without TLS instead
                raise
            self._shared.log("WARN", f"The proxy keeps its former certificate: {error}")
        self._shared.tls = self._certificates.for_clients

    async def _keep_refreshing_certificates(self) -> NoReturn:
        while True:
            await asyncio.sleep(_RECHECK_S)
            self._refresh_certificates()

    def _set_listeners(self, config: ProxyConfig) -> None:
        wanted = {each.id: each for each in config.listeners}
        for gone in [self._listeners.pop(each) for each in self._listeners.keys() - wanted.keys()]:
            gone.accepting.cancel()
        for each in wanted.keys() - self._listeners.keys():
            endpoint = Endpoint(
                id=each, shared=self._shared, pool=self._pools[wanted[each].read_only]
            )
            accepting = asyncio.create_task(self._listen(endpoint, wanted[each]))
            self._listeners[each] = _Listener(endpoint, accepting)

    # --- clients -----------------------------------------------------------------------------

    async def _listen(self, endpoint: Endpoint, at: ProxyListener) -> NoReturn:
        listener = self._listeners[endpoint.id]
        while True:
            try:
                with socket.create_server((at.host, at.port), backlog=_BACKLOG) as sock:
                    sock.setblocking(False)
                    listener.error = ""
                    await self._accept(endpoint, sock)
            except OSError as error:
                text = f"The proxy cannot listen on {at.host}:{at.port}: {error.strerror}."
                if text != listener.error:
                    self._shared.log("ERROR", text, endpoint.id)
                listener.error = text
            await asyncio.sleep(_TICK_S)

    async def _accept(self, endpoint: Endpoint, sock: socket.socket) -> NoReturn:
        while True:
            while len(self._logins) >= _MAX_LOGINS or len(self._shared.sessions) >= MAX_CLIENTS:
                await asyncio.sleep(_TICK_S)
            try:
                client, _ = await self._loop.sock_accept(sock)
            except OSError as error:  # most likely out of descriptors
                self._shared.log(
                    "ERROR", f"A client was not accepted: {error.strerror}.", endpoint.id
                )
                await asyncio.sleep(_TICK_S)
                continue
            endpoint.accepted += 1
            task = asyncio.create_task(self._log_in(endpoint, client))
            self._logins.add(task)
            task.add_done_callback(self._logins.discard)

    async def _log_in(self, endpoint: Endpoint, client: socket.socket) -> None:
        try:
            with closing(RawSocket(client)) as raw:
                await self._engine.serve(endpoint, raw)
        except OSError as error:  # it has left, or is too slow
            _log.debug("a login was not completed", why=repr(error))

    # --- the database ------------------------------------------------------------------------

    async def _connect(self, read_only: bool, key: Key) -> Server:
        """Open a database connection for a pool, retrying once after a wrong password.

        Raises Rejection.
        """
        try:
            try:
                server = await self._open(read_only, key)
            except WrongPassword:
                await asyncio.sleep(_ROTATION_S)
                server = await self._open(read_only, key)
        except WrongPassword as error:
            self._health_is_due.set()
            text = f"The database refuses the proxy's credentials: {error.message}"
            raise WrongPassword(error.error, text) from error
        if read_only and not server.is_read_only:  # the reader endpoint falls back on the writer
            server.quit()
            raise Unavailable(NO_CONNECTION, "no reader is available")
        return server

    async def _open(self, read_only: bool, key: Key) -> Server:
        *first, last = await self._shared.credentials.database_passwords(key.user)
        for password in first:
            with suppress(WrongPassword):
                return await self._open_with(read_only, key, password)
        return await self._open_with(read_only, key, last)

    async def _open_with(self, read_only: bool, key: Key, password: str) -> Server:
        config = self._shared.config
        host, _, port = _target(config, read_only).address.rpartition(":")
        if not host:
            raise Unavailable(NO_CONNECTION, "the control plane has told no address of the target")
        destination = Destination(
            host=host,
            port=int(port),
            tls=self._certificates.for_database,
            init_query=config.init_query.encode(),
            reader_only=read_only,
        )
        try:
            async with asyncio.timeout(_CONNECT_S):
                server = await self._engine.connect(key, destination, password)
        except OSError as error:
            text = f"the database cannot be reached ({str(error) or 'timeout'})"
            raise Unavailable(NO_CONNECTION, text) from error
        if isinstance(server, mysql_server.MysqlServer):
            self._shared.server_version = server.version
        return server

    async def _keep_checking_health(self) -> NoReturn:
        """Check the target's health after a change of configuration or a failure, until cancelled.

        A healthy target is not checked periodically: its clients' logins show a failure.
        """
        while True:
            is_well = self._health[0] == ProxyReport.AVAILABLE
            with suppress(TimeoutError):
                async with asyncio.timeout(None if is_well else _RECHECK_S):
                    await self._health_is_due.wait()
            self._health_is_due.clear()
            config = self._shared.config
            read_only = bool(config.writer.refusal)
            if config.paused or _target(config, read_only).refusal:
                continue
            health = await self._check_health(config, read_only)
            if _checked_part(config) == _checked_part(self._shared.config):
                if health[1] and health != self._health:
                    self._shared.log("WARN", f"The target is unavailable. Reason: {health[1]}")
                self._health = health

    async def _check_health(
        self, config: ProxyConfig, read_only: bool
    ) -> tuple[ProxyReport.Health.ValueType, str]:
        """Try to log in to the target, and return its health and the reason for a failure.

        The target is available if any of the secrets logs in.
        """
        health = ProxyReport.AUTH_FAILURE, "Proxy does not have any registered credentials."
        database, tls = config.probe_database.encode(), bool(config.tls_directory)
        for login in config.logins:
            key = Key(login.user.encode(), database, tls, collation=UTF8MB4)
            try:
                server = await self._open(read_only, key)
            except WrongPassword as error:
                health = ProxyReport.AUTH_FAILURE, error.message
            except Unavailable as error:
                return ProxyReport.UNREACHABLE, error.message
            except Rejection as error:
                health = ProxyReport.CONNECTION_FAILED, error.message
            else:
                server.quit()
                for pool in self._pools.values():
                    pool.set_max_connections(pool.max_connections or server.max_connections)
                return ProxyReport.AVAILABLE, ""
        return (ProxyReport.AVAILABLE, "") if config.tokens_by_default else health

    # --- running -----------------------------------------------------------------------------

    async def run(self) -> NoReturn:
        """Enforce timeouts, check health and reload certificates until cancelled; then close
        everything.
        """
        shared = self._shared
        try:
            async with TaskGroup() as tasks:
                tasks.create_task(self._keep_checking_health())
                tasks.create_task(self._keep_refreshing_certificates())
                while True:
                    await asyncio.sleep(_TICK_S)
                    shared.now = self._loop.time()
                    for pool in self._pools.values():
                        pool.expire()
                    for session in list(shared.sessions.values()):
                        if session.endpoint.id in self._listeners:
                            session.check_idle()
                        else:
                            session.fail(Rejection(NO_CONNECTION, "The endpoint was deleted."))
        finally:
            await self._close()

    async def _close(self) -> None:
        tasks = [*self._logins, *(each.accepting for each in self._listeners.values())]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        self.end_sessions(Rejection(NO_CONNECTION, "The proxy is shutting down."))
        for pool in self._pools.values():
            await pool.close()

    def end_sessions(self, why: Rejection) -> None:
        """Disconnect all clients that are logged in."""
        for session in list(self._shared.sessions.values()):
            session.fail(why)

    def report(self) -> ProxyReport:
        """Build the report for the AWS API: the present state, and the events since the last
        one.
        """
        shared, sessions = self._shared, self._shared.sessions.values()
        clients = Counter(each.endpoint.id for each in sessions)
        pinned = Counter(each.endpoint.pool for each in sessions if each.is_pinned)
        writer, readers = (_pool_report(each, pinned[each]) for each in self._pools.values())
        events = [shared.events.popleft() for _ in range(len(shared.events))]
        return ProxyReport(
            version=shared.config.version,
            health=self._health[0],
            health_detail=self._health[1],
            listeners=[
                _listener_report(each, clients[id_]) for id_, each in self._listeners.items()
            ],
            writer=writer,
            readers=readers,
            events=events,
            sessions=shared.logins,
            pins=[
                PinReport(reason=reason, statement=statement, sessions=count)
                for (reason, statement), count in shared.pins.items()
            ],
        )


def _pool_report(pool: Pool, pinned: int) -> PoolReport:
    return PoolReport(
        connections=pool.size,
        borrowed=pool.borrowed,
        pinned=pinned,
        allowed=pool.allowed if pool.max_connections else 0,
        borrows=pool.borrows,
        waited_s=pool.waited_s,
    )


def _listener_report(listener: _Listener, clients: int) -> ListenerReport:
    endpoint = listener.endpoint
    return ListenerReport(
        id=endpoint.id,
        error=listener.error,
        clients=clients,
        accepted=endpoint.accepted,
        failed_logins=endpoint.failed_logins,
        queries=endpoint.queries,
    )


def _target(config: ProxyConfig, read_only: bool) -> ProxyTarget:
    return config.readers if read_only else config.writer


def _limits(config: ProxyConfig, target: ProxyTarget) -> Limits:
    return Limits(
        percent=config.max_connections_percent,
        idle_percent=config.max_idle_percent,
        instances=target.instances,
        borrow_timeout_s=config.borrow_timeout_s,
        refusal=target.refusal,
    )


def _checked_part(config: ProxyConfig) -> object:
    """The parts of the configuration on which the result of a health check depends."""
    return config.writer.cluster, config.logins, config.init_query, config.tokens_by_default
