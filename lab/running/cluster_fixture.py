"""Provides an experiment's cluster, temporary or existing, under an exclusive lock."""

from __future__ import annotations

import asyncio
import os
import shutil
import stat
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

from boreal.concurrency import locks
from boreal.engines import POSTGRES, lookup
from boreal.errors import BadUsage
from boreal.local import cluster, throwaway
from boreal.local.cluster import ClusterConfig, where_option
from boreal.local.data_dir import delete_files
from boreal.local.fleet import ENGINE
from boreal.local.ports import free_ports
from boreal.names import INSTANCE_NAMES
from boreal.operations import lifecycle, like_aurora
from boreal.operations.lifecycle import bring_up, take_down
from boreal.operations.new_cluster import NewCluster
from boreal.operations.server_options import ServerOptions
from boreal.operations.up_options import BackupOptions, StorageOptions, UpOptions
from boreal.system import watchdog
from lab.deployments import container_needs, regions_setup
from lab.deployments.containers import ContainerDeployment
from lab.deployments.deployment import Deployment
from lab.deployments.local import LocalDeployment
from lab.deployments.machine import MachineDeployment
from lab.deployments.regions import GlobalDeployment
from lab.deployments.roles import topology_of
from lab.faults import network
from lab.faults.clock import WallClock
from lab.faults.disk_image import DiskImage
from lab.faults.journal import Journal
from lab.running import runner
from lab.running.backup_check import archive_of
from lab.running.display import Display
from lab.sessions import retrying
from lab.spec.experiment import BACKUP_RESTORES, Experiment
from lab.spec.faults_spec import FaultKind
from lab.spec.regions_spec import RegionsSpec

_PARENT_DIR = Path("/var/tmp")  # noqa: S108 - each directory in it is made by mkdtemp
"""The parent directory of temporary clusters.

It is on a real disk, unlike /tmp on many machines, and accessible to the servers' account.
"""
_ARCHIVE_TIMEOUT_S = 1.0
_PREFIX = "boreal-lab-"
_LOCK = Path("run/experiment.lock")


@contextmanager
def temporary(experiment: Experiment, display: Display) -> Iterator[Deployment]:
    """A new cluster that is deleted afterwards."""
    with _temporary_directory(display) as directory, ExitStack() as stack:
        disk = clock = None
        if experiment.needs_disk_image:
            disk = DiskImage(directory)
            stack.enter_context(disk.mounted())
        if FaultKind.WRONG_CLOCK in experiment.fleet_faults:
            clock = WallClock(directory / ENGINE)
            stack.enter_context(clock.for_children())
        with display.waiting("starting a temporary cluster ..."):
            config = bring_up(_up_options(experiment, disk.data_dir if disk else directory))
        with _local(MachineDeployment(config, disk, clock), experiment, display) as deployment:
            yield deployment


@contextmanager
def temporary_with(new: NewCluster, readers: int, display: Display) -> Iterator[ClusterConfig]:
    """A new cluster with the options of `boreal create`, in a throwaway fleet."""
    with _temporary_directory(display) as directory, throwaway.own(directory):
        with display.waiting("starting a temporary cluster ..."):
            config = new.start_fleet(directory, readers)
        yield config


def _up_options(experiment: Experiment, data_dir: Path) -> UpOptions:
    (port,) = free_ports(1)
    backups = BackupOptions()
    if experiment.expects(BACKUP_RESTORES):
        backups = BackupOptions(
            archive=archive_of(data_dir), archive_timeout_s=_ARCHIVE_TIMEOUT_S, retention_days=1
        )
    return UpOptions(
        data_dir=data_dir,
        postgres_port=port,
        readers=experiment.readers,
        server=ServerOptions(engine=experiment.engine, like_aurora=experiment.like_aurora),
        capacity=experiment.capacity,
        storage=StorageOptions(
            cache_bytes=experiment.cache_bytes,
            history_bytes=experiment.history_bytes,
            retain_log_mib=experiment.history_bytes and experiment.history_bytes // 2**20,
        ),
        backups=backups,
        settings=lookup(experiment.engine or POSTGRES).settings.parse(_settings(experiment)),
    )


@contextmanager
def temporary_regions(
    experiment: Experiment, spec: RegionsSpec, display: Display
) -> Iterator[GlobalDeployment]:
    """A new global cluster that is deleted afterwards."""
    options = (
        f"--engine={experiment.engine or POSTGRES}",
        *{None: (), True: ("--like-aurora",), False: ("--no-like-aurora",)}[experiment.like_aurora],
        f"--readers={experiment.readers}",
        *((f"--cache-size={experiment.cache_bytes}",) if experiment.cache_bytes else ()),
        *(f"--setting={each}" for each in _settings(experiment)),
    )
    with _temporary_directory(display) as directory, ExitStack() as stack:
        with display.waiting(f"starting temporary fleets in {', '.join(spec.names)} ..."):
            started = regions_setup.started(directory, spec, options, proxy=experiment.needs_proxy)
            deployment = stack.enter_context(started)
        yield deployment


def _settings(experiment: Experiment) -> list[str]:
    return [f"{name}={value}" for name, value in experiment.settings.items()]


@contextmanager
def _temporary_directory(display: Display) -> Iterator[Path]:
    directory = Path(tempfile.mkdtemp(prefix=_PREFIX, dir=_PARENT_DIR))
    with _exclusive(directory), _watched(directory):
        try:
            directory.chmod(0o755)  # for the servers' account
            yield directory
        finally:
            with display.waiting("deleting the cluster ..."):
                discard(directory)


@contextmanager
def _watched(directory: Path) -> Iterator[None]:
    """Have a watchdog delete the temporary cluster if the lab is killed within the block."""
    reader, writer = os.pipe()
    with open(reader, "rb"), open(writer, "wb"):  # noqa: PTH123
        watchdog.start(reader, directory, "lab", "undo")
        yield


@contextmanager
def existing(data_dir: Path, experiment: Experiment, display: Display) -> Iterator[LocalDeployment]:
    """Lock a running local cluster for an experiment. Raises BadUsage if it has too few readers."""
    config = cluster.load(data_dir)
    if experiment.like_aurora is not None:
        _check_mode(experiment, is_like_aurora=asyncio.run(like_aurora.of_cluster(config)))
    _check_readers(experiment, len(config.compute), f"`boreal add-reader{where_option(data_dir)}`")
    with _exclusive(data_dir):
        _undo_local(config)
        try:
            with _local(deployment := LocalDeployment(config), experiment, display):
                if experiment.application:  # during a resume, its endpoints would hide a failover
                    deployment.hold()
                yield deployment
        finally:
            if config.is_first:  # the fault proxy belongs to an experiment on that one
                network.end(config)


@contextmanager
def containers(deployment: ContainerDeployment, display: Display) -> Iterator[None]:
    """Lock and connect to a running cluster in containers, for a series of experiments."""
    with _exclusive(deployment.state_dir):
        try:
            _undo_containers(deployment)
            with deployment.connected():
                yield
        finally:
            with display.waiting("releasing the containers ..."):
                deployment.supervisors.close()


@contextmanager
def in_containers(
    deployment: ContainerDeployment, experiment: Experiment, display: Display
) -> Iterator[Deployment]:
    """Prepare the cluster that `containers` has locked for one experiment.

    Raises BadUsage if the cluster does not fit the experiment.
    """
    status = runner.healthy_status(deployment)
    _check_mode(experiment, is_like_aurora=status["like_aurora"])
    _check_readers(experiment, len(status["compute"]), "another instance")
    if why := runner.unsupported(experiment, status["engine"]):
        raise BadUsage(why)
    # An instance would not start with a setting that this refuses.
    lookup(status["engine"]).settings.parse(_settings(experiment))
    with ExitStack() as stack:
        with display.waiting("preparing the containers ..."):
            stack.enter_context(deployment.prepared(experiment, status))
            if container_needs.names_an_instance(experiment):
                _promote_first_instance(deployment)
            retrying(deployment.dsn(), lambda _: None)  # a Service lags behind its pods
        yield deployment


@contextmanager
def _local(
    deployment: LocalDeployment, experiment: Experiment, display: Display
) -> Iterator[Deployment]:
    if experiment.needs_proxy:
        with display.waiting("restarting the processes behind the fault proxy ..."):
            network.begin(deployment.config)
    with deployment.connected():
        yield deployment


def _promote_first_instance(deployment: Deployment) -> None:
    """Make the first instance the writer again.

    Installing the supervisors may have caused a failover.
    """
    if INSTANCE_NAMES[0] in topology_of(runner.healthy_status(deployment)).readers:
        deployment.fail_over(INSTANCE_NAMES[0])


def _check_mode(experiment: Experiment, *, is_like_aurora: bool) -> None:
    if experiment.like_aurora not in {None, is_like_aurora}:
        raise BadUsage(
            f"the cluster is {'' if is_like_aurora else 'not '}like Aurora, and {experiment.name} "
            "asks for the opposite. Change the setting boreal.like_aurora, or let the experiment "
            "make a cluster of its own"
        )


def _check_readers(experiment: Experiment, instances: int, remedy: str) -> None:
    if instances <= experiment.readers:
        raise BadUsage(
            f"readers that this experiment needs: {experiment.readers}; that the cluster has: "
            f"{instances - 1}. Run {remedy}, or let it make a cluster of its own"
        )


def undo_leftovers() -> list[Path]:
    """Delete the temporary clusters of killed runs, and return their directories."""
    found = [path for path in _PARENT_DIR.glob(f"{_PREFIX}*") if _is_ours(path)]
    return [path for path in found if _discard_if_left(path)]


def undo(where: Path | ContainerDeployment) -> list[str]:
    """Undo a killed run's faults on this cluster, and return the affected processes."""
    if not isinstance(where, Path):
        with _exclusive(where.state_dir), closing(where.supervisors):
            return _undo_containers(where)
    config = cluster.load(where)
    with _exclusive(where):
        return _undo_local(config)


def _undo_containers(deployment: ContainerDeployment) -> list[str]:
    return sorted({*deployment.supervisors.release_recorded(), *_undo(deployment)})


def _undo_local(config: ClusterConfig) -> list[str]:
    undone = _undo(LocalDeployment(config))
    if config.is_first:
        network.end(config)
    return undone


def _undo(deployment: Deployment) -> list[str]:
    journal = Journal(deployment.state_dir)
    undo_actions = journal.open
    deployment.undo(undo_actions)
    journal.close(undo_actions)
    return sorted(undo_actions)


@contextmanager
def _exclusive(data_dir: Path) -> Iterator[None]:
    def busy(holder: str) -> BadUsage:
        return BadUsage(f"an experiment (pid {holder}) runs on the cluster in {data_dir}")

    with locks.held(data_dir / _LOCK, within_s=0, otherwise=busy):
        yield


def _is_ours(directory: Path) -> bool:
    """Whether a directory is a temporary cluster of this user.

    Ownership matters because any user can create such a directory, with a cluster file to execute.
    """
    try:
        found = directory.lstat()
    except FileNotFoundError:
        return False
    return (
        stat.S_ISDIR(found.st_mode)
        and found.st_uid == os.geteuid()
        and (directory / _LOCK).exists()
    )


def _discard_if_left(directory: Path) -> bool:
    try:
        with _exclusive(directory):
            discard(directory)
    except BadUsage:  # its run is still going on
        return False
    return True


def discard(directory: Path) -> None:
    """Kill a temporary cluster's processes, frozen or not, and delete its directory and regions."""
    for region in regions_setup.directories(directory):
        discard(region)
    DiskImage(directory).kill_processes()  # its mount ends with them
    lifecycle.discard(directory)
    take_down(directory)
    delete_files(directory)  # removes the lock last, so an interrupted removal is found again
    if directory.exists():  # a disk image, an archive, or what a killed `up` has left
        shutil.rmtree(directory)
