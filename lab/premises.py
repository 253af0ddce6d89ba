"""The cluster of an experiment: one for it alone, or one that is there. Only one runs on each."""

from __future__ import annotations

import os
import shutil
import stat
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from boreal import locks
from boreal.errors import BadUsage
from boreal.local import cluster
from boreal.local.cluster import ClusterConfig, where_option
from boreal.local.data_dir import demolish
from boreal.local.ports import free_ports
from boreal.local.processes import LocalProcesses
from boreal.names import CONTROL
from boreal_cli.lifecycle import bring_up, take_down
from boreal_cli.prepare import UpOptions
from lab.experiment import Experiment
from lab.faults import network
from lab.faults.journal import Journal
from lab.screen import Screen
from lab.sites.local import Local
from lab.sites.site import Site

_PLACE = Path("/var/tmp")  # noqa: S108 - each directory in it is made by mkdtemp
"""On a disk, unlike /tmp on many machines; and PostgreSQL's account gets there."""
_PREFIX = "boreal-lab-"
_LOCK = Path("run/experiment.lock")


@contextmanager
def temporary(experiment: Experiment, screen: Screen) -> Iterator[Site]:
    """A new cluster, gone without a trace afterwards."""
    directory = Path(tempfile.mkdtemp(prefix=_PREFIX, dir=_PLACE))
    with _alone(directory):
        try:
            directory.chmod(0o755)  # PostgreSQL's account must get in
            (port,) = free_ports(1)
            with screen.waiting("a new cluster starts ..."):
                options = UpOptions(
                    data_dir=directory, postgres_port=port, readers=experiment.readers
                )
                config = bring_up(options)
            with _local(config, experiment, screen) as site:
                yield site
        finally:
            with screen.waiting("the cluster is deleted ..."):
                _discard(directory)


@contextmanager
def borrowed(data_dir: Path, experiment: Experiment, screen: Screen) -> Iterator[Site]:
    """The cluster that is there, which stays. BadUsage if it has too few readers."""
    config = cluster.load(data_dir)
    _check_readers(experiment, len(config.compute), f"`boreal add-reader{where_option(data_dir)}`")
    with _alone(data_dir):
        _undo_local(config)
        try:
            with _local(config, experiment, screen) as site:
                yield site
        finally:
            network.end(config)


@contextmanager
def in_containers(site: Site, experiment: Experiment) -> Iterator[Site]:
    """The same of a cluster in containers."""
    with _alone(site.home):
        _undo(site)
        with site.connected():
            if instances := site.ask()["compute"]:  # else its control plane is only starting
                _check_readers(experiment, len(instances), "another instance")
            yield site


@contextmanager
def _local(config: ClusterConfig, experiment: Experiment, screen: Screen) -> Iterator[Site]:
    if experiment.needs_proxy:
        with screen.waiting("a proxy comes between the processes ..."):
            network.begin(config)
    site = Local(config)
    with site.connected():
        yield site


def _check_readers(experiment: Experiment, instances: int, remedy: str) -> None:
    if instances <= experiment.readers:
        raise BadUsage(
            f"readers that this experiment needs: {experiment.readers}; that the cluster has: "
            f"{instances - 1}. Run {remedy}, or let it make a cluster of its own"
        )


def undo_leftovers() -> list[Path]:
    """Remove the clusters that killed runners left; which they were."""
    found = [path for path in _PLACE.glob(f"{_PREFIX}*") if _is_ours(path)]
    return [path for path in found if _discard_if_left(path)]


def undo(where: Path | Site) -> list[str]:
    """Undo what a killed runner did to this cluster; to which processes."""
    if not isinstance(where, Path):
        with _alone(where.home):
            return _undo(where)
    config = cluster.load(where)
    with _alone(where):
        return _undo_local(config)


def _undo_local(config: ClusterConfig) -> list[str]:
    mended = _undo(Local(config))
    network.end(config)
    return mended


def _undo(site: Site) -> list[str]:
    journal = Journal(site.home)
    remedies = journal.open
    site.mend(remedies)
    journal.close(remedies)
    return sorted(remedies)


@contextmanager
def _alone(data_dir: Path) -> Iterator[None]:
    def busy(holder: str) -> BadUsage:
        return BadUsage(f"an experiment (pid {holder}) runs on the cluster in {data_dir}")

    with locks.held(data_dir / _LOCK, within_s=0, otherwise=busy):
        yield


def _is_ours(directory: Path) -> bool:
    """Anybody can make a directory of that name, with a cluster file that runs his programs."""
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
        with _alone(directory):
            _discard(directory)
    except BadUsage:  # its runner lives
        return False
    return True


def _discard(directory: Path) -> None:
    """Its data is worth nothing: what runs is killed, frozen or not."""
    processes = LocalProcesses(directory)
    # The control plane first: it would bring others back.
    for name in sorted(processes.names(), key=lambda name: name != CONTROL):
        with suppress(BadUsage):  # it does not run
            processes.kill(name)
    take_down(directory)
    demolish(directory)  # the lock last: interrupted, it is found again
    if directory.exists():  # what an `up` has left that was killed
        shutil.rmtree(directory)
