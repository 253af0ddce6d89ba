"""Starts a local cluster and reports each phase."""

from __future__ import annotations

import asyncio
import time
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import aclosing, asynccontextmanager, suppress

from boreal.client.control import ControlClient, connect, if_reachable
from boreal.client.upgrades import UNDER_WAY
from boreal.client.wait_reasons import ClusterReasons, Reason, explained
from boreal.concurrency.load_aware_timeout import LoadAwareTimeout
from boreal.engines import POSTGRES
from boreal.engines.postgres.binaries import find_binaries
from boreal.errors import BadUsage, ProcessFailed, UnknownOutcome, Unreachable
from boreal.local import fork_server, storage, warehouse
from boreal.local.cluster import ClusterConfig, load, where_option
from boreal.local.command_lines import command_line, is_instance, listed, ports_of
from boreal.local.ports import accepts
from boreal.local.process_record import look, read
from boreal.local.processes import LocalProcesses, ProcessState
from boreal.names import (
    CONTROL,
    ENDPOINTS,
    FIRST,
    REPLICATOR,
    WAREHOUSE,
    is_storage_node,
)
from boreal.operations.printable import printable
from boreal.operations.probes import load_driver, sql_problem
from boreal.operations.regions import following, joining, membership
from boreal.operations.reporter import Reporter
from boreal.quorum import SIX_WAY
from boreal.rpc.generated import compute_pb2, control_pb2
from boreal.rpc.generated.catalog_pb2 import CatalogEntry, ClusterSpec

# How long a process may use no CPU while it is waited for (boreal.concurrency.load_aware_timeout).
CONTROL_BOUND_S = 30.0
STORAGE_BOUND_S = 60.0
VOLUME_BOUND_S = 180.0
SERVED_BOUND_S = 180.0
SQL_BOUND_S = 30.0
LISTENS_BOUND_S = 20.0
_POLL_S = 0.05
_LONGEST_POLL_S = 0.25
_FIRST_NOTICE_S = 10.0
"""The wait before the first progress notice. Each further one comes after three times as long."""
_TOLERATED_DEATHS = 3
"""How often a supervised process may die during a start before the start fails."""
_SILENT = "does not report to the control plane"


async def _reporting(remote: ControlClient) -> set[str]:
    """The names of the storage nodes whose heartbeats reach the control plane."""
    return {each.name for each in (await remote.storage.nodes()).nodes if each.alive}


class Start:
    """Starts the fleet's own processes, and follows the reconciler as it starts the instances."""

    def __init__(
        self,
        config: ClusterConfig,
        processes: LocalProcesses,
        reporter: Reporter,
        round_trip_ms: int | None = None,
    ) -> None:
        """Prepare the start of a cluster. `round_trip_ms` is the simulated delay of the links that
        a new secondary makes.
        """
        self._round_trip_ms = round_trip_ms
        self._config = config
        self.started: list[str] = []
        """The names of the processes that this start launches. Each is added before its process
        exists.
        """
        self._processes = processes
        self._reporter = reporter
        self._remote: ControlClient
        self._changed = asyncio.Event()
        self._pids: defaultdict[str, set[int]] = defaultdict(set)

    def run(self, *, is_new: bool = False) -> ClusterConfig:
        """Start what is missing and wait for SQL; return the configuration as it is then.

        `is_new`: the caller has just made the cluster, so its instances did not run before.
        """
        began = time.monotonic()
        self._continue_frozen()
        missing = [name for name in self._config.names if not self._processes.status(name).alive]
        if WAREHOUSE in missing and not warehouse.is_installed():
            missing.remove(WAREHOUSE)  # the databases must start all the same
            self._reporter.notice(f"the warehouse was not started: {warehouse.not_installed()}")
        self.started += missing
        self._processes.release(*self._config.instance_names)
        own = [name for name in missing if not is_instance(name)]
        if self._config.fleet.links:
            # Through it, the control plane asks whether it is still the primary.
            own.sort(key=lambda name: name != REPLICATOR)
        with ThreadPoolExecutor(1) as background:
            if self._is_new_postgres_fleet():
                # The first instance would do this, after the control plane's imports. It does it
                # again after a failure, and reports that.
                engine_dir, installation = self._config.fleet.engine_dir, self._config.installation
                background.submit(find_binaries, engine_dir, installation)
            self._launch(own)
        if own:
            self._reporter.phase(f"started {listed(own)}", time.monotonic() - began)
        elif not (missing or is_new):
            self._reporter.phase("everything runs already", time.monotonic() - began)
        asyncio.run(self._await_all())
        return self._config

    def _is_new_postgres_fleet(self) -> bool:
        has_run = (self._config.fleet.directory / CONTROL).exists()
        return self._config.engine == POSTGRES and not has_run

    def _launch(self, names: Sequence[str]) -> None:
        for name in names:
            if is_storage_node(name):  # the control plane may have removed it meanwhile
                storage.start(self._config.fleet.directory, name)
            else:
                self._processes.start(name, command_line(self._config, name))
            if name == CONTROL and len(names) > 1:
                fork_server.await_ready(self._config.fleet.directory)

    @asynccontextmanager
    async def _connected(self) -> AsyncIterator[ControlClient]:
        async with connect(self._config) as self._remote:
            yield self._remote

    async def _await_all(self) -> None:
        async with self._connected() as remote:
            await self._phase(self._control_answers(remote), "the control plane answers")
            watching = asyncio.create_task(self._watch(remote))
            try:
                await self._await_cluster(remote)
            except Unreachable, UnknownOutcome:
                # A control plane that needs recovery ends its calls, and then names the cause.
                await self._control_answers(remote)
                raise
            finally:
                watching.cancel()
                await asyncio.gather(watching, return_exceptions=True)

    async def _watch(self, remote: ControlClient) -> None:
        """Wake the waiting tasks at each change of the cluster's catalog entry. If this fails, they
        still poll.
        """
        async with aclosing(remote.catalog.watch(self._config.name or FIRST)) as listings:
            async for _ in listings:
                changed, self._changed = self._changed, asyncio.Event()
                changed.set()

    async def _await_cluster(self, remote: ControlClient) -> None:
        if not (self._config.fleet.links or self._config.secondary):
            await self._await_writer(remote)
            return
        await joining.link_if_new(self._config, remote, self._round_trip_ms, self._reporter)
        # A region that was away learns only now that it is no longer, or again, the primary.
        await membership.in_current_role(
            remote,
            as_primary=lambda: self._await_writer(remote),
            as_secondary=lambda: self._await_secondary(remote),
        )
        self._config = await membership.refresh(self._config, remote)

    async def _await_writer(self, remote: ControlClient) -> None:
        leader = await self._power_on(remote)
        load_driver(self._config.engine)  # while the instance starts
        if self._config.is_first:
            await self._await_volume(remote, leader)
        writer = await self._phase(
            self._writer(remote, leader), lambda found: f"{found.instance} is the writer"
        )
        served = f"SQL is served, epoch {writer.volume.epoch}"
        await self._phase(self._writes_served(writer.instance), served)
        names = self._config.instance_names
        await self._await_readers(remote, [name for name in names if name != writer.instance])

    async def _await_secondary(self, remote: ControlClient) -> None:
        if self._config.is_first:
            await self._await_storage(remote)
        if not await following.await_following(remote, self._reporter):
            return
        self._config = await membership.refresh(self._config, remote)
        if self._config.compute:
            await self._power_on(remote)
            names = self._config.instance_names
            await self._await_readers(remote, names)
            await self._answers(self._config.reader_dsn, [ENDPOINTS, *names])

    async def _await_readers(self, remote: ControlClient, names: Sequence[str]) -> None:
        if names:
            text = f"{listed(names)} {'takes' if len(names) == 1 else 'take'} clients"
            await self._phase(self._all_take_clients(remote, names), text)

    async def _await_storage(self, remote: ControlClient) -> None:
        absent = await self._phase(self._storage_alive(remote), "the storage nodes report")
        for name in absent:
            self._reporter.notice(str(self._processes.failure(name, "is down")))

    async def _await_volume(self, remote: ControlClient, leader: str) -> None:
        await self._await_storage(remote)
        await self._phase(self._volume_ready(remote, leader), "the volume is ready")

    async def await_one(self, name: str, pid: int, *, writes: bool = False) -> None:
        """Wait until the process `name`, started as `pid`, does its work.

        With `writes`, for an instance that was the writer, also wait until there is a writer again.
        """
        async with self._connected() as remote:
            if name == CONTROL:
                await self._control_answers(remote)
            elif name in {ENDPOINTS, REPLICATOR, WAREHOUSE}:
                await self._listens(name)
            elif is_storage_node(name):
                await self._node_reports(remote, name, pid)
            else:
                await self._takes_clients(remote, name)
                if writes:
                    await self._writes_served(name)

    async def await_instance(self, name: str) -> None:
        """Return when an instance that was added to the catalog takes clients."""
        async with self._connected() as remote:
            await self._takes_clients(remote, name)

    def _continue_frozen(self) -> None:
        for name in self._config.names:
            if self._processes.status(name).state is ProcessState.PAUSED:
                self._processes.resume(name)
                self._reporter.notice(f"{name} was paused; resumed it")

    async def _power_on(self, remote: ControlClient) -> str:
        """Set the cluster to RUNNING, so that the reconciler starts its instances; return the name
        of the instance that it has started first.
        """

        def run(spec: ClusterSpec) -> None:
            spec.power = ClusterSpec.RUNNING

        def leader(entry: CatalogEntry) -> str:
            placed = entry.state.placement.instances
            started = [name for name in sorted(placed) if placed[name].started]
            return entry.state.writer if entry.state.writer in started else next(iter(started), "")

        if not self._config.compute:
            add = f"boreal add-reader{where_option(self._config.data_dir)}"
            raise BadUsage(f"{self._config.name or FIRST} has no instance; `{add}` adds one")
        entry = await remote.catalog.update(self._config.name, run)
        entry = await remote.catalog.wait(
            entry.spec, lambda entry: leader(entry) or entry.state.error, "an instance to start"
        )
        if leader(entry) and entry.spec.upgrade.stage in UNDER_WAY:
            entry = await self._await_upgrade(remote, entry)
        self._config = load(self._config.data_dir)  # taken ports have been replaced
        if not leader(entry):
            raise ProcessFailed(f"the control plane cannot start an instance: {entry.state.error}")
        return leader(entry)

    async def _await_upgrade(self, remote: ControlClient, entry: CatalogEntry) -> CatalogEntry:
        """Wait for an upgrade under way to end, and return the cluster's catalog entry.

        An upgrade restarts, adds and removes instances, which would look like a failed start.
        """

        def has_ended(now: CatalogEntry) -> bool:
            applied = now.state.observed_generation == now.spec.generation
            return applied and now.spec.upgrade.stage not in UNDER_WAY

        what = f"the upgrade to {entry.spec.upgrade.target.version}"
        waiting = remote.catalog.wait(
            entry.spec, has_ended, what, progress=lambda e: e.spec.upgrade
        )
        entry = await self._phase(waiting, f"{what} has ended")
        if error := entry.spec.upgrade.error:
            self._reporter.notice(printable(f"{what} failed, and the former build runs: {error}"))
        return entry

    async def _phase[T](self, waiting: Awaitable[T], text: str | Callable[[T], str]) -> T:
        began = time.monotonic()
        result = await waiting
        message = text if isinstance(text, str) else text(result)
        self._reporter.phase(message, time.monotonic() - began)
        return result

    # --- what is waited for: each condition answers None for "not yet" ---------------------------

    async def _control_answers(self, remote: ControlClient) -> control_pb2.ClusterStatus:
        async def answered() -> control_pb2.ClusterStatus | None:
            self._check_alive(CONTROL)
            return await if_reachable(remote.cluster_status())

        return await self._until(answered, "does not answer", [CONTROL], CONTROL_BOUND_S)

    async def _storage_alive(self, remote: ControlClient) -> list[str]:
        """Wait until all storage nodes report; return those that ended, provided that the volume
        can serve without them.
        """
        everyone = self._config.fleet.storage_names
        silent = set(everyone)

        async def gathered() -> list[str] | None:
            self._check_alive(CONTROL)
            status = await if_reachable(remote.cluster_status())
            alive = await if_reachable(_reporting(remote))
            if status is None or alive is None:
                return None
            dead: list[str] = [name for name in everyone if not self._processes.status(name).alive]
            # Drained nodes are removed.
            present = load(self._config.data_dir).fleet.storage_names
            dead = [name for name in dead if name in present]
            lost = [each.node.name for each in status.storage if each.node.name in dead]
            if dead and (not status.volume_ready or SIX_WAY.copies - len(lost) < SIX_WAY.write):
                raise self._failure((lost or dead)[0], "ended")
            silent.clear()
            silent.update({*everyone} & {*present} - alive - {*dead})
            return None if silent else dead

        return await self._until(
            gathered, _SILENT, everyone, STORAGE_BOUND_S, culprit=lambda: min(silent)
        )

    async def _volume_ready(self, remote: ControlClient, leader: str) -> bool:
        async def ready() -> bool | None:
            self._check_revived(leader)
            status = await if_reachable(remote.cluster_status())
            if status and status.volume_ready:
                return True
            for name in self._config.fleet.storage_names:  # a new volume needs all its members
                self._check_alive(name)
            return None

        involved = [leader, *self._config.fleet.storage_names]
        return await self._until(ready, "has not made the volume", involved, VOLUME_BOUND_S)

    async def _writer(self, remote: ControlClient, leader: str) -> compute_pb2.ComputeStatus:
        async def writes() -> compute_pb2.ComputeStatus | None:
            self._check_revived(leader)
            found = (await remote.instances(self._config.instance_names)).values()
            writers = [status for status in found if status.state == compute_pb2.WRITER]
            return max(writers, key=lambda status: status.volume.epoch, default=None)

        return await self._until(writes, "has not become the writer", [leader], SERVED_BOUND_S)

    async def _writes_served(self, name: str) -> bool:
        """Wait until the writer endpoint leads to a writer, which is expected to be the instance
        `name`.
        """

        def culprit() -> str:
            return ENDPOINTS if accepts(self._config.instance(name).postgres_port) else name

        return await self._answers(self._config.dsn, [name, ENDPOINTS], culprit, as_writer=True)

    async def _all_take_clients(self, remote: ControlClient, names: Sequence[str]) -> None:
        # Every wait ends within its bound; then the first failure is reported.
        waits = (self._takes_clients(remote, name) for name in names)
        for outcome in await asyncio.gather(*waits, return_exceptions=True):
            if isinstance(outcome, BaseException):
                raise outcome

    async def _takes_clients(self, remote: ControlClient, name: str) -> None:
        async def takes() -> bool | None:
            self._check_revived(name)
            status = await if_reachable(remote.instance_status(name))
            return (status is not None and status.takes_clients) or None

        # It may have to wait for its turn, while other instances start.
        involved = [name, *self._config.instance_names]
        await self._until(takes, "does not take clients", involved, SERVED_BOUND_S)
        await self._answers(self._config.instance_dsn(name), [name])

    async def _answers(
        self,
        dsn: str,
        involved: Sequence[str],
        culprit: Callable[[], str] | None = None,
        *,
        as_writer: bool = False,
    ) -> bool:
        problem = ""

        async def answered() -> bool | None:
            nonlocal problem
            for name in involved:
                self._check_revived(name)
            problem = await sql_problem(self._config.engine, dsn, as_writer=as_writer)
            return None if problem else True

        what = "does not serve SQL"
        return await self._until(
            answered, what, involved, SQL_BOUND_S, culprit=culprit, last_error=lambda: problem
        )

    async def _listens(self, name: str) -> bool:
        async def listening() -> bool | None:
            self._check_alive(name)
            ports = ports_of(self._config, name)
            return all([await asyncio.to_thread(accepts, port) for port in ports]) or None

        return await self._until(listening, "does not listen", [name], LISTENS_BOUND_S)

    async def _node_reports(self, remote: ControlClient, name: str, pid: int) -> bool:
        async def reported() -> bool | None:
            self._check_alive(name)
            self._check_alive(CONTROL)
            status = await if_reachable(remote.cluster_status())
            for each in status.storage if status else ():
                if each.node.name == name:
                    return each.pid == pid or None
            return name in (await if_reachable(_reporting(remote)) or ()) or None

        return await self._until(reported, _SILENT, [name], STORAGE_BOUND_S)

    # --- timeouts and failures -------------------------------------------------------------------

    async def _until[T](
        self,
        condition: Callable[[], Awaitable[T | None]],
        what: str,
        involved: Sequence[str],
        bound_s: float,
        *,
        culprit: Callable[[], str] | None = None,
        last_error: Callable[[], str] = str,
    ) -> T:
        """Wait for `condition` as long as the `involved` processes use CPU.

        Messages say that the `culprit`, by default the first process involved, does `what`. They
        give the condition's `last_error`, else the cluster's error, else one from the log.
        """
        timeout = LoadAwareTimeout(bound_s, lambda: self._processes.worked_s(involved))
        notice_s, changed = _FIRST_NOTICE_S, self._changed
        name, reasons = involved[0], ClusterReasons()

        async def why() -> Reason:
            reason = await self._remote.catalog.reason(self._config.name, reasons, involved[:1])
            if reason.is_final:
                return reason
            logged = LocalProcesses(self._config.home_of(name)).last_error(name)
            return Reason(last_error() or reason.text or (logged and f"{name}: {logged}"))

        def gave_up(message: str) -> ProcessFailed:
            return self._failure(involved[0], f"{what}; {message}")

        async with explained("the start", why, gave_up):
            while (value := await condition()) is None:
                name = culprit() if culprit else involved[0]
                if timeout.is_over():
                    cause = f": {text}" if (text := (await why()).text) else ""
                    raise self._failure(name, f"{what} after {timeout.elapsed_s:.0f} s{cause}")
                if timeout.elapsed_s > notice_s:
                    self._reporter.notice(
                        f"{name} {what} yet, after {timeout.elapsed_s:.0f} s; still waiting"
                    )
                    notice_s *= 3
                # Polling backs off, because the awaited processes need the CPU.
                pause_s = min(max(_POLL_S, timeout.elapsed_s / 10), _LONGEST_POLL_S)
                with suppress(TimeoutError):
                    await asyncio.wait_for(changed.wait(), pause_s)
                changed = self._changed
        return value

    def _check_alive(self, name: str) -> None:
        if not look(self._config.home_of(name), name).alive:
            raise self._failure(name, "ended")

    def _check_revived(self, name: str) -> None:
        """Fail if the supervisor has had to restart the process too often."""
        self._check_alive(CONTROL)
        record = read(self._config.home_of(name), name)
        if record and record.pid:
            self._pids[name].add(record.pid)
        if len(self._pids[name]) > _TOLERATED_DEATHS:
            raise self._failure(name, f"ended {_TOLERATED_DEATHS} times")

    def _failure(self, name: str, what: str) -> ProcessFailed:
        home = self._config.home_of(name)
        failure, where = LocalProcesses(home).failure(name, what), where_option(home)
        return ProcessFailed(
            f"{failure.message}\nThe other processes were left running. See the whole log with "
            f"`boreal logs{where} {name}`; then `boreal up{where}` tries again, and "
            f"`boreal down{where}` stops everything"
        )
