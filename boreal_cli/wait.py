"""Carries out `boreal wait`, which waits until a cluster serves SQL."""

from __future__ import annotations

import asyncio

from boreal.client.control import ControlClient, Place, connect, if_reachable
from boreal.client.wait_reasons import ClusterReasons, Reason, explained
from boreal.concurrency.load_aware_timeout import LoadAwareTimeout
from boreal.errors import ProcessFailed
from boreal.local.cluster import ClusterConfig, where_option
from boreal.local.command_lines import listed
from boreal.local.processes import LocalProcesses
from boreal.operations.pausing import resumed
from boreal.operations.regions.membership import is_secondary
from boreal.operations.status import entry_if_replicated
from boreal.rpc.generated import compute_pb2, control_pb2
from boreal.rpc.generated.catalog_pb2 import CatalogEntry, ClusterSpec

_POLL_S = 0.2
_USUALLY_S = 180.0
_SEE_MORE = "`boreal status` and the logs of the processes have details"


async def await_served(place: Place, readers: int, within_s: float | None) -> str:
    """Wait until a writer and `readers` readers take clients, and return a line that names them.

    A secondary has no writer: it needs its volume, and a reader unless it is headless. Raises
    ProcessFailed, saying what is missing, after exactly `within_s`, or by default after the time
    that a start usually takes, which is extended on an overloaded machine. It does so
    early if waiting cannot help.
    """
    missing, reason, reasons = "the control plane does not answer", Reason(), ClusterReasons()
    timeout = LoadAwareTimeout(_USUALLY_S)

    async def why() -> Reason:
        nonlocal reason
        reason = await _reason(place, remote, reasons, readers)
        return Reason(reason.text) if reason.is_final and _is_being_changed(place) else reason

    try:
        async with (
            asyncio.timeout(within_s),
            connect(place) as remote,
            explained("SQL", why),
            resumed(place),
        ):
            while True:
                status = await if_reachable(remote.cluster_status())
                if status is not None:
                    writer, found = serving(status)
                    if writer and len(found) >= readers:
                        return f"{writer} is the writer; readers: {listed(found) or 'none'}"
                    entry = None if writer else await entry_if_replicated(place, remote)
                    if entry and _serves_as_secondary(entry, len(found), readers):
                        primary = entry.state.membership.primary_region
                        return f"the writer is in {primary}; readers: {listed(found) or 'none'}"
                    missing = f"writer: {writer or 'none'}; readers: {listed(found) or 'none'}"
                if within_s is None and timeout.is_over():
                    raise TimeoutError
                await asyncio.sleep(_POLL_S)
    except TimeoutError:
        cause = f"{missing}; {reason.text or _SEE_MORE}"
        if isinstance(place, ClusterConfig) and place.is_down():
            cause = place.down_message
        elapsed_s = timeout.elapsed_s
        raise ProcessFailed(f"SQL is not served after {elapsed_s:.1f} s: {cause}") from None


async def _reason(
    place: Place, remote: ControlClient, reasons: ClusterReasons, readers: int
) -> Reason:
    reason = await remote.catalog.reason(place.name, reasons)
    entry = reasons.entry
    if reason.is_final or not entry.spec.name:
        return reason
    if entry.spec.power == ClusterSpec.STOPPED:
        return Reason(f"the cluster {entry.spec.name} is stopped; start it first", is_final=True)
    present = {each.name for each in entry.spec.instances if not each.deleting}
    wanted = max(readers, 1 if present else 0) if is_secondary(entry) else readers + 1
    if isinstance(place, ClusterConfig) and len(present) < wanted:  # elsewhere they can join
        add = f"boreal add-reader{where_option(place.data_dir)}"
        text = f"{entry.spec.name} has {len(present)} of {wanted} instances; `{add}` adds one"
        return Reason(text, is_final=True)
    is_short = reasons.failed and len(present.difference(reasons.failed)) < wanted
    return reasons.reason(reasons.failed) if is_short else reason


def _is_being_changed(place: Place) -> bool:
    """Whether a command such as `boreal up` is at work, which may remove the obstacle."""
    if not isinstance(place, ClusterConfig):
        return False
    return LocalProcesses(place.fleet.directory).command_pid() is not None


def _serves_as_secondary(entry: CatalogEntry, serving: int, wanted: int) -> bool:
    least = max(wanted, 1 if entry.spec.instances else 0)
    return is_secondary(entry) and bool(entry.state.volume_id) and serving >= least


def serving(status: control_pb2.ClusterStatus) -> tuple[str, list[str]]:
    """The identifiers of the writer, empty if there is none, and of the readers that serve."""
    writer, readers = "", []
    for instance in status.instances:
        own = instance.status
        if not (instance.alive and own.takes_clients):
            continue
        if own.state == compute_pb2.READER:
            readers.append(instance.identifier or own.instance)
        elif own.state == compute_pb2.WRITER and own.instance == status.writer:
            writer = instance.identifier or own.instance
    return writer, readers
