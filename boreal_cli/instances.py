"""Instances come and go, and the writer's role moves: `add-reader`, `remove-reader`, `failover`."""

from __future__ import annotations

import asyncio
import shutil
import time
from pathlib import Path

from boreal.client.control import ControlClient, Place, connect, of_control_plane
from boreal.errors import BadUsage, Refused
from boreal.instance_size import Size, write_size
from boreal.load_aware_timeout import LoadAwareTimeout
from boreal.local import cluster
from boreal.local.cluster import ClusterConfig, InstanceEntry
from boreal.local.command_lines import command_line, control_plane_runs, lacking
from boreal.local.processes import LocalProcesses
from boreal.local.tls_files import certify
from boreal.rpc.generated import control_pb2
from boreal_cli.interrupt import telling
from boreal_cli.pausing import kept_running, resumed
from boreal_cli.reporter import Reporter, Silent
from boreal_cli.starting import Start
from boreal_cli.status import missing_extensions

_FORGOTTEN_BOUND_S = 5.0
"""How long the control plane may take to notice that an instance we stopped is gone."""
_POLL_S = 0.1


def add_reader(
    data_dir: Path, tier: int, reporter: Reporter | None = None, size: Size | None = None
) -> tuple[ClusterConfig, InstanceEntry]:
    """Add an instance and return when it takes clients; of a cluster that is down, only add it."""
    reporter = reporter or Silent()
    processes = LocalProcesses(data_dir)
    with kept_running(cluster.load(data_dir)), processes.one_command_at_a_time():
        began = time.monotonic()
        before = cluster.load(data_dir)
        config = cluster.with_instance(before, tier)
        (entry,) = set(config.compute) - set(before.compute)
        certify(config)  # first: where that cannot be, nothing was added
        if size:
            write_size(data_dir / entry.name, size)
        config.save()
        if not control_plane_runs(config):
            reporter.notice(f"{entry.name} is part of the cluster; `boreal up` will start it")
            return config, entry
        where = cluster.where_option(data_dir)
        stays = (
            f"interrupted. {entry.name} is part of the cluster and goes on starting; `boreal "
            f"remove-reader{where} {entry.name}` takes it away"
        )
        with telling(lambda: stays):
            asyncio.run(Start(config, processes, reporter).start_instance(entry.name))
            for name, extensions in asyncio.run(_missing_extensions(config)).items():
                reporter.notice(lacking(name, extensions))
        reporter.phase(f"{entry.name} takes clients", time.monotonic() - began)
    return config, entry


async def _missing_extensions(config: ClusterConfig) -> dict[str, list[str]]:
    async with connect(config) as remote:
        return missing_extensions(await remote.instances(config.instance_names))


def remove_reader(data_dir: Path, name: str, reporter: Reporter | None = None) -> None:
    """Stop an instance that is not the writer, for good, and delete its files.

    A removal that was interrupted is completed by repeating it.
    """
    reporter = reporter or Silent()
    processes = LocalProcesses(data_dir)
    with kept_running(cluster.load(data_dir)), processes.one_command_at_a_time():
        began = time.monotonic()
        config = cluster.load(data_dir)
        config.instance(name)
        if len(config.compute) == 1:
            raise BadUsage(f"{name} is the only instance; a cluster without one serves nobody")
        asyncio.run(_remove(config, processes, name))
        if (data_dir / name).exists():
            shutil.rmtree(data_dir / name)
        cluster.without_instance(config, name).save()
        reporter.phase(f"removed {name}", time.monotonic() - began)


def remove_last(data_dir: Path) -> None:
    """Stop the only instance of another cluster than the first, and delete its files. The next one
    goes on where it was.
    """
    processes = LocalProcesses(data_dir)
    with processes.one_command_at_a_time(patient=True):
        config = cluster.load(data_dir)
        if not config.fleet_dir or len(config.compute) != 1:
            raise BadUsage("only another cluster than the first can be without instances")
        (entry,) = config.compute
        processes.stop(entry.name)
        if (data_dir / entry.name).exists():
            shutil.rmtree(data_dir / entry.name)
        cluster.without_instance(config, entry.name).save()


async def _remove(config: ClusterConfig, processes: LocalProcesses, name: str) -> None:
    async with connect(config) as remote:
        status = await of_control_plane(remote.cluster_status(), config)
        if status.writer == name:
            raise BadUsage(
                f"{name} is the writer; `boreal failover` makes another instance the writer first"
            )
        await asyncio.to_thread(processes.stop, name)
        try:
            await _forgotten(config, remote, name)
        except Refused:
            # It became the writer at this very moment: it is needed.
            processes.start(name, command_line(config, name))
            raise


async def _forgotten(config: ClusterConfig, remote: ControlClient, name: str) -> None:
    """Return once the control plane does not know the instance, which it may never have."""
    patience = LoadAwareTimeout(_FORGOTTEN_BOUND_S)
    while True:
        status = await of_control_plane(remote.cluster_status(), config)
        if all(each.status.instance != name for each in status.instances):
            return
        try:
            await of_control_plane(remote.remove_instance(name), config)
        except Refused:
            if status.writer == name or patience.is_over():
                raise
            await asyncio.sleep(_POLL_S)
        else:
            return


async def fail_over(place: Place, target: str) -> control_pb2.FailoverResponse:
    """Make `target`, or with none named the reader that is next, the writer."""
    if target and isinstance(place, ClusterConfig):
        place.instance(target)
    async with resumed(place), connect(place) as remote:
        return await of_control_plane(remote.failover(target), place)
