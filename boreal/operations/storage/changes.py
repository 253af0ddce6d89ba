"""Adds, drains and replaces storage nodes, and reports the progress.

The control plane stores a drain and carries it out, so a command may be interrupted and repeated.
"""

from __future__ import annotations

import asyncio
import math
import time
from typing import Final

from boreal.client.control import Place, RemoteCluster, connect, of_control_plane
from boreal.errors import BadUsage, NotNow
from boreal.local import cluster, storage
from boreal.local.cluster import ClusterConfig
from boreal.local.fleet import StorageEntry
from boreal.local.processes import LocalProcesses
from boreal.model.plurals import counted
from boreal.names import is_storage_node
from boreal.operations.printable import printable
from boreal.operations.reporter import Reporter
from boreal.operations.starting import Start
from boreal.operations.storage import listing
from boreal.rpc.generated.fleet_pb2 import ListNodesResponse, NodeSummary

_LASTING_S: Final = 10.0
"""How long a drain must wait for something before that is reported. Every one waits briefly."""
_START_ELSEWHERE: Final = (
    "this command starts storage nodes only on this machine. A node joins the fleet when it "
    "starts: on Kubernetes raise the replicas of the StatefulSet `sn`, with Docker Compose turn on "
    "the profile `spares`"
)


def where(place: Place) -> str:
    """The option that selects this fleet in a suggested command, with a leading space."""
    return "" if isinstance(place, RemoteCluster) else cluster.where_option(place.fleet.directory)


async def add(place: Place, zone: str, reporter: Reporter, *, replaces: str = "") -> StorageEntry:
    """Start a new node of a local fleet; return once it reports to the control plane."""
    if isinstance(place, RemoteCluster):
        raise BadUsage(f"{_START_ELSEWHERE}. See `boreal docs storage`")
    began = time.monotonic()
    async with connect(place) as remote:
        taken = [node.name for node in (await listing.fetch(remote, place)).nodes]
    entry = await asyncio.to_thread(
        storage.add, place.fleet.directory, zone, replaces=replaces, taken=taken
    )
    processes = LocalProcesses(place.fleet.directory)
    start = Start(cluster.load(place.fleet.directory), processes, reporter)
    await start.await_one(entry.name, processes.status(entry.name).pid or 0)
    kind = "" if entry.keeps_pages else ", without pages"
    reporter.phase(f"{entry.name} runs in zone {entry.zone}{kind}", time.monotonic() - began)
    return entry


async def replace(place: Place, name: str, reporter: Reporter, *, gone: bool = False) -> None:
    """Add a storage node to replace `name`, and begin to drain `name` to it.

    A repeated call does not add a second node.
    """
    if isinstance(place, RemoteCluster):
        raise BadUsage(
            f"{_START_ELSEWHERE}. Start one in the zone of {name[:80]}, then run `boreal storage "
            f"drain {name[:80]}`. See `boreal docs storage`"
        )
    async with connect(place) as remote:
        node = listing.named(await listing.fetch(remote, place), name)
    if node.state == NodeSummary.REMOVED:
        reporter.notice(f"{name} was removed before; no node is added")
        return
    if gone:
        _check_gone(place, name)
    entry = await add(place, "", reporter, replaces=name)
    await drain(place, name, target=entry.name, gone=gone)


async def drain(place: Place, name: str, *, target: str = "", gone: bool = False) -> None:
    """Ask the control plane to drain a storage node; return once it has stored the request."""
    async with connect(place) as remote:
        found = await listing.fetch(remote, place)
        if isinstance(place, ClusterConfig):
            if name in place.fleet.storage_names and listing.find(found, name) is None:
                await asyncio.to_thread(_remove_unregistered, place, name)
                return
            if gone:
                _check_gone(place, name)
        listing.named(found, name)
        await of_control_plane(remote.storage.drain(name, target=target, gone=gone), place)


async def cancel(place: Place, name: str) -> bool:
    """Cancel a storage node's drain, and return whether it was being drained."""
    async with connect(place) as remote:
        node = listing.named(await listing.fetch(remote, place), name)
        if isinstance(place, ClusterConfig) and node.state == NodeSummary.REMOVED:
            raise BadUsage(
                f"{name} is removed already; `boreal storage add{where(place)} --zone {node.zone}` "
                "adds another node"
            )
        await of_control_plane(remote.storage.cancel_drain(name), place)
    if isinstance(place, ClusterConfig):
        await asyncio.to_thread(storage.forget_replacement, place.fleet.directory, name)
    return node.state != NodeSummary.ACTIVE


async def await_removed(
    place: Place, name: str, reporter: Reporter, timeout_s: float = math.inf
) -> None:
    """Show a storage node's drain until the node is removed.

    Raises NotNow if the drain is cancelled, or outlasts `timeout_s`.
    """
    began, obstacle = time.monotonic(), _Obstacle(name, reporter)
    async with connect(place) as remote:
        with reporter.progress() as show:
            async for found in listing.follow(remote, goes_on(place, name), timeout_s):
                node = listing.find(found, name)
                if node is None or node.state == NodeSummary.REMOVED:
                    break
                if node.state == NodeSummary.ACTIVE:
                    raise NotNow(f"the drain of {name} was cancelled; the node stays")
                show(*_progress(found, node))
                obstacle.update(found, node)
    if isinstance(place, ClusterConfig) and name in place.fleet.storage_names:
        # The control plane does the same, but the caller expects it to be done now.
        await asyncio.to_thread(storage.remove, place.fleet.directory, name)
        outcome = "is drained, stopped and deleted"
    else:
        outcome = "is drained" + (" and can be stopped" if node and node.alive else "")
    reporter.phase(f"{name} {outcome}", time.monotonic() - began)


def goes_on(place: Place, name: str) -> str:
    """The message for a user who stops waiting for a drain: how to watch it or cancel it."""
    return (
        f"the drain of {name} goes on. `boreal storage list{where(place)}` shows it, and `boreal "
        f"storage drain{where(place)} {name} --cancel` stops it"
    )


def _progress(found: ListNodesResponse, node: NodeSummary) -> tuple[str, int, int]:
    changes = [each for each in found.changes if each.leaving == node.name]
    targets = ", ".join(sorted({each.joining for each in changes}))
    left = f"{counted(node.groups, 'protection group')} left"
    return (
        f"{node.name} → {targets}, {left}" if changes else f"{node.name}: {left}",
        sum(each.progress.copied_bytes for each in changes),
        sum(each.progress.total_bytes for each in changes),
    )


class _Obstacle:
    """Tells the user, once, what a drain is waiting for, if the wait lasts."""

    def __init__(self, name: str, reporter: Reporter) -> None:
        self._name, self._reporter = name, reporter
        self._state: object = None
        self._due = math.inf

    def update(self, found: ListNodesResponse, node: NodeSummary) -> None:
        changes = [each for each in found.changes if each.leaving == self._name]
        why = node.blocked or next((each.waiting_for for each in changes if each.waiting_for), "")
        state = why, node.groups, sum(each.progress.copied_bytes for each in changes)
        if state != self._state:
            self._state, self._due = state, time.monotonic() + _LASTING_S
        elif why and time.monotonic() >= self._due:
            self._due = math.inf
            self._reporter.notice(f"the drain of {self._name} is waiting: {printable(why)}")


def _check_gone(config: ClusterConfig, name: str) -> None:
    """Raise BadUsage for `--gone` if the node can still be started again with its data."""
    if not is_storage_node(name):
        return
    directory = config.fleet.directory / name
    if LocalProcesses(config.fleet.directory).status(name).alive or directory.exists():
        raise BadUsage(
            f"--gone is for a destroyed node, and {name} can still be started: try "
            f"`boreal restart{where(config)} {name}`, or leave out --gone. If its data is "
            f"unusable, kill it and move {directory} away first"
        )


def _remove_unregistered(config: ClusterConfig, name: str) -> None:
    """Remove a node whose start failed or was interrupted before its first heartbeat."""
    if (
        LocalProcesses(config.fleet.directory).status(name).alive
        or (config.fleet.directory / name).exists()
    ):
        raise NotNow(
            f"{name} has not reported to the control plane; see `boreal logs{where(config)} "
            f"{name}`. If it never held data, kill it and remove "
            f"{config.fleet.directory / name} first"
        )
    storage.remove(config.fleet.directory, name)
