"""The local runtime: instances are processes on this machine.

Each cluster has a directory. Its `cluster.json` records the ports that were allocated, so that
commands can find the processes while the control plane is down.
"""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import Callable, Collection, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final

from boreal.client.capacity import add_instance
from boreal.concurrency.tasks import TaskGroup
from boreal.concurrency.waiting import wait_until
from boreal.errors import BadUsage, BorealError
from boreal.local import (
    allocation,
    cluster,
    data_dir,
    fork_server,
    pending_change,
    replicator,
    storage,
)
from boreal.local.aws import NAME as AWS
from boreal.local.cluster import ClusterConfig
from boreal.local.command_lines import command_line
from boreal.local.master_key import ensure_key_of, ensure_master_key
from boreal.local.pending_change import PendingChange
from boreal.local.ports import is_free
from boreal.local.processes import LocalProcesses, ProcessState
from boreal.local.tls_files import certify
from boreal.model.identifiers import aurora_version_of
from boreal.model.instance_size import Size, read_size, write_size
from boreal.model.password_salt import salt_of
from boreal.names import CLUSTER_QUOTA, ENDPOINTS, FIRST, REPLICATOR, WAREHOUSE
from boreal.observability import logs
from boreal.rpc.generated.catalog_pb2 import ClusterSpec, InstanceSize, InstanceSpec, Placement
from boreal.rpc.via import detoured
from control_plane.runtime import Runtime
from control_plane.runtime.local_builds import LocalBuilds
from control_plane.runtime.supervisor import Supervisor

_ROTATE_S: Final = 5.0
_PORT_RELEASE_S: Final = 3.0
_SERVICES: Final = (ENDPOINTS, AWS, REPLICATOR, WAREHOUSE)

_log = logs.Log()


class LocalRuntime(Runtime):
    """Runs the instances of the fleet in one directory."""

    name = "local"

    def __init__(self, fleet: Path) -> None:
        """Start the fork server, and watch the fleet's services.

        Call it before the process has a thread, because it forks.
        """
        fork_server.begin(fleet)
        self._fleet = fleet
        self.builds = self._builds = LocalBuilds(fleet)
        self._supervisor = Supervisor()
        self._supervisor.watch(fleet, _SERVICES)
        # A stop can block for half a minute, and must not delay other clusters.
        self._threads = ThreadPoolExecutor(CLUSTER_QUOTA, thread_name_prefix="runtime")
        self._fork_server_awaited = False

    def check(self, spec: ClusterSpec, before: ClusterSpec | None) -> None:
        """Raise BadUsage if a new cluster's directory is in use, a changed port cannot be had, or
        a certificate cannot be issued.
        """
        if before and spec.port != before.port and (config := self._load(spec)):
            _with_port(config, spec)
        if before is None and data_dir.has_cluster(self._directory(spec.name)):
            raise BadUsage(f"there is a cluster {spec.name} already; choose another name")
        first = cluster.load(self._fleet)
        names = [each.name for each in spec.instances if not each.external]
        if not all((first.fleet.tls_dir / name).exists() for name in names):
            certify(first, names)

    def pid_of(self, cluster: str, process: str) -> int | None:
        """Return a process's pid if the kernel says that it runs.

        Always None behind a fault-injection proxy, where a running process may be cut off.
        """
        if detoured() or cluster.startswith("."):  # the store of a dropped cluster
            return None
        found = LocalProcesses(self._directory(cluster)).status(process)
        return found.pid if found.state is ProcessState.RUNNING else None

    def restarts(self) -> Mapping[str, int]:
        """Return how often each of the first cluster's processes was restarted after it died."""
        counted = self._supervisor.restarts.items()
        return {name: count for (directory, name), count in counted if directory == self._fleet}

    async def adopt(self, spec: ClusterSpec) -> None:
        """Import instances that `boreal up` put into cluster.json, and notice `boreal down`."""
        config = self._load(spec)
        if config is None:
            return
        await self._builds.refresh(config)
        listed = {each.name: each for each in spec.instances}
        for entry in config.compute:
            instance = listed.get(entry.name)
            if instance is None or instance.external:
                instance = instance or add_instance(spec, name=entry.name)
                instance.external, instance.tier = False, entry.tier
                if size := read_size(config.data_dir / entry.name):
                    instance.size.CopyFrom(InstanceSize(cpus=size.cpus, memory_mib=size.memory_mib))
        if config.is_first and not spec.fleet.HasField("default_retention_days"):
            spec.fleet.default_retention_days = config.fleet.retention_days
        placed = _placement(config).instances.values()
        idle = not config.is_first and placed and not any(each.started for each in placed)
        if not spec.generation:
            spec.pause_after_s, spec.encrypted = config.pause_after_s, config.encrypt
            spec.power = ClusterSpec.STOPPED if config.stopped else ClusterSpec.RUNNING
            spec.backup_retention_days = config.fleet.retention_days if config.is_first else 0
        was_stopped = not spec.generation or any(each.suspended for each in placed)
        if idle and was_stopped and spec.power == ClusterSpec.RUNNING:
            spec.power = ClusterSpec.PAUSED

    def pending_change(self, cluster: str) -> PendingChange | None:
        """Return the options of `boreal up` that the first cluster's spec has yet to get."""
        return pending_change.read(self._fleet) if cluster == FIRST else None

    async def remove_pending_change(self, applied: PendingChange) -> None:
        """Delete the file of a pending change that is now durable in the catalog."""
        await self._in_thread(partial(pending_change.remove, self._fleet, applied))

    async def apply(self, spec: ClusterSpec, run: Collection[str] | None) -> Placement:
        """Start and stop processes so that exactly the instances in `run` run; wait for that."""
        config, error = await self._in_thread(lambda: self._apply(spec, run))
        if config is None:
            return Placement()
        placement = _placement(config)
        placement.error = error
        running = spec.power == ClusterSpec.RUNNING and not spec.deleting
        services = _SERVICES if config.is_first else ()
        self._supervisor.watch(
            config.data_dir, (*services, *(placement.instances if running else ()))
        )
        if not config.is_first:
            started = [name for name, each in placement.instances.items() if each.started]
            config.write_metrics_targets(started)
        return placement

    def discards(self, spec: ClusterSpec) -> bool:
        """Whether the cluster is deleted with no snapshot or backup, so its instances are
        killed.
        """
        is_kept = spec.HasField("final_snapshot") or spec.backup_retention_days > 0
        return spec.deleting and not is_kept

    async def remove(self, spec: ClusterSpec) -> None:
        """Delete the cluster's directory; return once another cluster can have its port."""
        await self._in_thread(lambda: self._remove(spec))

    async def ensure_replicator(self) -> None:
        """Start the replicator unless it was started. Does not wait for its first heartbeat."""
        if LocalProcesses(self._fleet).status(REPLICATOR).state is ProcessState.STOPPED:
            await self._in_thread(lambda: replicator.ensure(self._fleet))

    async def remove_storage_nodes(self, names: Collection[str]) -> None:
        """Stop the storage nodes, and delete their directories and entries in cluster.json."""
        for name in names:
            await self._in_thread(partial(storage.remove, self._fleet, name))

    async def ensure_master_key(self) -> bool:
        """Create the master key file unless it exists. Snapshots need it, yet never reach
        `apply`.
        """
        await self._in_thread(partial(ensure_key_of, self._fleet))
        return True

    async def supervise(self, changed: Callable[[str], None]) -> None:  # noqa: ARG002
        """Restart processes that died, and keep all logs bounded."""
        async with TaskGroup() as tasks:
            tasks.create_task(self._supervisor.run())
            while True:
                await asyncio.to_thread(rotate_logs, self._fleet)
                await asyncio.sleep(_ROTATE_S)

    def _directory(self, name: str) -> Path:
        return cluster.directory_of(self._fleet, "" if name == FIRST else name)

    def _load(self, spec: ClusterSpec) -> ClusterConfig | None:
        directory = self._directory(spec.name)
        return cluster.load(directory) if data_dir.has_cluster(directory) else None

    async def _in_thread[T](self, work: Callable[[], T]) -> T:
        return await asyncio.get_running_loop().run_in_executor(self._threads, work)

    # --- in a thread -----------------------------------------------------------------------------

    def _apply(
        self, spec: ClusterSpec, run: Collection[str] | None
    ) -> tuple[ClusterConfig | None, str]:
        """Allocate, start and stop instances; return the cluster's configuration and any failure.

        One instance's failure must not hold up the others, so the last one is returned, not raised.
        """
        config, failure = self._load(spec), ""
        if config is None and spec.deleting:
            return None, ""
        config = _as_in_catalog(config or self._create(spec), spec)
        if not spec.deleting and spec.port not in {0, config.postgres_port}:
            with cluster.editing(config.data_dir) as current:
                config = _with_port(current, spec)
                certify(config)
                config.save()
        if run is not None:
            config = _stop(spec, config, run, discard=self.discards(spec))
        for instance in () if spec.deleting else spec.instances:
            if instance.external or instance.deleting:
                continue
            try:
                build = self._builds.option_for(spec.engine, instance.build or spec.build.source)
                config = _with_build(_allocate(instance, config), instance.name, build)
                if run is not None and instance.name in run:
                    config = self._start(instance, config)
            except (BorealError, OSError) as error:
                if spec.pending:
                    raise
                failure = f"{instance.name}: {error}"
        return config, failure

    def _create(self, spec: ClusterSpec) -> ClusterConfig:
        with cluster.editing(self._fleet) as first:
            if spec.encrypted:
                ensure_master_key(first.fleet)
            config = allocation.another(
                first,
                spec.name,
                spec.port or None,
                encrypt=spec.encrypted,
                engine=spec.engine,
                major=spec.major,
            )
            if config.network and spec.port_at_localhost:
                raise BadUsage(f"port {spec.port} is taken; choose another --port, or leave it out")
            cluster.prepare_directory(config.data_dir)
            config.save()
        return config

    def _start(self, instance: InstanceSpec, config: ClusterConfig) -> ClusterConfig:
        name, processes = instance.name, LocalProcesses(config.data_dir)
        restart = config.instance(name).restarts != instance.restarts
        if not restart and processes.status(name).state is not ProcessState.STOPPED:
            return config
        if not self._fork_server_awaited:
            fork_server.await_ready(self._fleet)
            self._fork_server_awaited = True
        if not config.is_first and not processes.names():
            # Other programs may have taken its ports while it was paused.
            with cluster.editing(config.data_dir) as current:
                config, moved = allocation.with_free_ports(current)
                if moved:
                    config.save()
        if not restart:
            processes.start(name, command_line(config, name), unless_suspended=True)
            return config
        processes.restart(name, command_line(config, name))
        with cluster.editing(config.data_dir) as current:
            config = cluster.with_changed(current, name, restarts=instance.restarts)
            config.save()
        return config

    def _remove(self, spec: ClusterSpec) -> None:
        config, directory = self._load(spec), self._directory(spec.name)
        if not directory.exists():
            return
        processes = LocalProcesses(directory)
        processes.stop(*processes.names())
        data_dir.delete_files(directory)
        if config is not None:
            with suppress(TimeoutError):  # another program has it already
                wait_until(
                    lambda: is_free(config.postgres_port, config.hosts.writer),
                    timeout_s=_PORT_RELEASE_S,
                    otherwise=TimeoutError,
                )


def _allocate(instance: InstanceSpec, config: ClusterConfig) -> ClusterConfig:
    """Give the instance its ports, its certificate and its size."""
    name = instance.name
    if name not in config.instance_names or config.instance(name).tier != instance.tier:
        with cluster.editing(config.data_dir) as current:
            config = allocation.with_instance(current, instance.tier, name)
            certify(config)
            config.save()
    if instance.HasField("size"):
        size = Size(cpus=instance.size.cpus, memory_mib=instance.size.memory_mib)
        with suppress(BadUsage):  # a damaged file is replaced
            if read_size(config.data_dir / name) == size:
                return config
        write_size(config.data_dir / name, size)
    return config


def _as_in_catalog(config: ClusterConfig, spec: ClusterSpec) -> ClusterConfig:
    """Copy the spec's versions and salt to cluster.json, for commands that read only that."""

    def updated(stored: ClusterConfig) -> ClusterConfig:
        return replace(
            stored,
            major=spec.major,
            aurora_version=aurora_version_of(spec),
            password_salt=salt_of(spec),
        )

    if updated(config) != config:
        with cluster.editing(config.data_dir) as current:
            config = updated(current)
            config.save()
    return config


def _with_port(config: ClusterConfig, spec: ClusterSpec) -> ClusterConfig:
    """Return the configuration with the spec's port. Writes nothing. Raises BadUsage."""
    if spec.port == config.postgres_port:
        return config
    # The spec has the addresses of its custom endpoints, so those must stay.
    return allocation.with_port(config, spec.port, may_move=not spec.endpoints)


def _with_build(config: ClusterConfig, name: str, build: str) -> ClusterConfig:
    """Record the build of the instance's next start, where `boreal restart` finds it too."""
    if config.instance(name).build != build:
        with cluster.editing(config.data_dir) as current:
            config = cluster.with_changed(current, name, build=build)
            config.save()
    return config


def _stop(
    spec: ClusterSpec, config: ClusterConfig, run: Collection[str], *, discard: bool
) -> ClusterConfig:
    """Stop the instances that must not run, and delete the files of removed ones.

    A wanted instance that is not in `run` is left alone: `boreal restart` may just have started it.
    """
    processes = LocalProcesses(config.data_dir)
    all_stop = spec.deleting or spec.power != ClusterSpec.RUNNING
    leaving = [
        each
        for each in spec.instances
        if each.name in config.instance_names
        and each.name not in run
        and (all_stop or each.deleting)
    ]
    recorded = set(processes.names()) & {each.name for each in leaving}
    if discard:
        processes.discard(*recorded)
    else:
        processes.stop(*recorded, suspend=False)
    processes.release(*(each.name for each in leaving))
    for each in leaving:
        if each.deleting:
            with suppress(FileNotFoundError):
                shutil.rmtree(config.data_dir / each.name)
            with cluster.editing(config.data_dir) as current:
                config = cluster.without_instance(current, each.name)
                config.save()
    return config


def _placement(config: ClusterConfig) -> Placement:
    hosts, processes = config.hosts, LocalProcesses(config.data_dir)
    placement = Placement(
        writer_host=config.advertised_host,
        reader_host=hosts.reader,
        global_host=hosts.global_writer,
        port=config.postgres_port,
        reader_port=config.reader_port,
        custom_hosts=hosts.custom,
        internal_endpoint=f"{hosts.writer}:{config.postgres_port}",
        internal_reader_endpoint=f"{hosts.reader}:{config.postgres_port}",
        loopback_network=config.network,
    )
    for entry in config.compute:
        instance = placement.instances[entry.name]
        instance.host = hosts.instances[entry.name]
        instance.suspended = processes.is_suspended(entry.name)
        stopped = processes.status(entry.name).state is ProcessState.STOPPED
        instance.started = not stopped and not instance.suspended
        instance.restarts = entry.restarts
    if config.fleet.exposure.is_external:
        _restrict_to_one_address(placement, config)
    return placement


def _restrict_to_one_address(placement: Placement, config: ClusterConfig) -> None:
    """Replace or omit the loopback addresses in `placement`, which clients on other machines cannot
    reach.
    """
    # Without a reader, every endpoint leads to the writer.
    shared = config.advertised_host if len(config.compute) <= 1 and not config.secondary else ""
    # The AWS API has one port for both endpoints, so this one leads to the writer too.
    placement.reader_host = "" if config.secondary else config.advertised_host
    placement.ClearField("custom_hosts")
    for name, instance in placement.instances.items():
        instance.port = config.exposed_port(name)
        instance.host = config.advertised_host if instance.port else shared


def rotate_logs(fleet: Path) -> None:
    """Rotate the logs of all clusters of a fleet."""
    for directory in (fleet, *cluster.others(fleet)):
        try:
            LocalProcesses(directory).rotate_logs()
        except OSError as error:
            _log.warning("cannot rotate logs", directory=str(directory), error=str(error))
