"""Resuming a paused cluster, for the verbs that need its instances."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import AbstractContextManager, ExitStack, asynccontextmanager, contextmanager
from typing import Final

from boreal import locks
from boreal.client.control import Place
from boreal.errors import NotNow
from boreal.local import cluster
from boreal.local.cluster import ClusterConfig
from boreal.local.command_lines import control_plane_runs
from boreal.local.processes import STOP_TIMEOUT_S, LocalProcesses
from boreal_cli.reporter import Silent
from boreal_cli.starting import Start

_PAUSE_BOUND_S: Final = 3 * STOP_TIMEOUT_S
"""How long a pause that has begun may take: the preparation, the readers' stop, the writer's."""


def is_paused(config: ClusterConfig) -> bool:
    """Whether no instance runs, and the next connection is to start them."""
    if config.fleet_dir is None or config.stopped or not config.compute:
        return False
    processes = LocalProcesses(config.data_dir)
    return not any(processes.status(name).alive for name in config.instance_names)


def pause_lock(config: ClusterConfig, *, pausing: bool) -> AbstractContextManager[int]:
    """Shared by the commands that need the instances; a pause holds it alone, and does not wait."""
    what = "needs the instances" if pausing else "is still pausing the cluster; try again"
    return locks.held(
        config.data_dir / "run" / "pause.lock",
        within_s=0 if pausing else _PAUSE_BOUND_S,
        otherwise=lambda holder: NotNow(f"pid {holder} {what}"),
        shared=not pausing,
    )


def resume(config: ClusterConfig, *, wait: bool) -> None:
    """Start the instances of a cluster if it is paused. With `wait`, return once SQL is served.

    Several instances are always waited for, because the last writer has to start first.
    """
    if not is_paused(config):
        return
    processes = LocalProcesses(config.data_dir)
    with processes.one_command_at_a_time(patient=wait):
        config = cluster.load(config.data_dir)
        if not is_paused(config):
            return
        config, moved = cluster.with_free_ports(config)
        if moved:
            config.save()
        start = Start(config, processes, Silent())
        start.begin()
        if wait or len(config.compute) > 1:
            start.await_served()


@contextmanager
def kept_running(place: Place) -> Iterator[None]:
    """Resume the cluster if it is paused, and keep it from pausing within.

    Ports that were taken during the pause are replaced: load the configuration again within.
    """
    if not isinstance(place, ClusterConfig) or place.fleet_dir is None:
        yield
        return
    with pause_lock(place, pausing=False):
        if control_plane_runs(place):
            resume(place, wait=True)
        yield


@asynccontextmanager
async def resumed(place: Place) -> AsyncIterator[None]:
    """`kept_running` for a coroutine."""
    with ExitStack() as stack:
        await asyncio.to_thread(stack.enter_context, kept_running(place))
        yield
