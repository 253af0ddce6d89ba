"""Gathers a cluster's status and builds its JSON form, for `boreal status` and the lab."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from boreal import __version__
from boreal.client.catalog import is_draining
from boreal.client.control import (
    ControlClient,
    Place,
    RemoteCluster,
    connect,
    entry_if_known,
    if_reachable,
    missing_extensions,
    of_control_plane,
    state_name,
)
from boreal.engines import MYSQL, POSTGRES
from boreal.local import proxy_list
from boreal.local.cluster import ClusterConfig
from boreal.local.process_record import ProcessState, ProcessStatus, look
from boreal.model.disk_space import refuses_writes
from boreal.model.identifiers import find_instance, identifier_of, zone_of
from boreal.model.maintenance import DEFAULT_WINDOW
from boreal.model.proxy_runtime import ProxySummary
from boreal.names import (
    CONTROL,
    ENDPOINTS,
    HOST,
    REPLICATOR,
    WAREHOUSE,
    ZONES,
    by_number,
    is_storage_node,
)
from boreal.operations.restore_windows import state_json
from boreal.rpc.generated import compute_pb2, control_pb2
from boreal.rpc.generated.catalog_pb2 import CatalogEntry, Upgrade
from boreal.types import format_lsn

Json = dict[str, Any]

_ROLES = {
    compute_pb2.WRITER: "writer",
    compute_pb2.YIELDING: "writer",
    compute_pb2.READER: "reader",
}


@dataclass(frozen=True, slots=True, kw_only=True)
class InstancePlace:
    """An instance's name, address and tier."""

    name: str
    tier: int
    host: str
    postgres_port: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Gathered:
    """The raw data of one status report."""

    place: Place
    nodes: Mapping[str, str]
    """The zone of each storage node that holds the volume, or of all nodes while that is
    unknown.
    """
    members: Sequence[InstancePlace]
    """All instances of the cluster."""
    processes: Mapping[str, ProcessStatus]
    """The status of each of the fleet's processes on this machine, by name."""
    cluster: control_pb2.ClusterStatus | None
    """The control plane's status of the cluster; None if the control plane does not answer."""
    instances: Mapping[str, compute_pb2.ComputeStatus]
    """The status that each instance reports itself, by name, for those that answer."""
    metrics: Mapping[str, str]
    """The address at which each local process serves metrics; see ClusterConfig.metrics_ports."""
    entry: CatalogEntry | None = None
    """The cluster's catalog entry; None if the control plane has no catalog, or does not answer."""
    region: str = ""
    """The fleet's region, which is known only if the cluster is a member of a global cluster."""
    proxies: Sequence[ProxySummary] | None = None
    """The RDS proxies of a local fleet. The control plane does not know them."""


async def gather(place: Place) -> Gathered:
    """Collect a status report's data from the kernel, the control plane and the instances.

    For a remote cluster only the control plane is asked. Raises BadUsage if that does not answer.
    """
    async with connect(place) as remote:
        if isinstance(place, RemoteCluster):
            found = _from_outside(place, await of_control_plane(remote.cluster_status(), place))
            return await _with_entry(found, remote)
        return await gather_by(place, remote)


async def gather_by(place: Place, remote: ControlClient) -> Gathered:
    """Collect a status report's data over an open client. A control plane may be unreachable."""
    if isinstance(place, RemoteCluster):
        found = _from_outside(place, await if_reachable(remote.cluster_status()))
    else:
        found = await _from_here(place, remote)
    return await _with_entry(found, remote)


async def _with_entry(found: Gathered, remote: ControlClient) -> Gathered:
    if found.cluster is None:
        return found
    entry = await entry_if_known(found.place, remote)
    is_member = entry is not None and entry.state.HasField("membership")
    links = await if_reachable(remote.regions.links()) if is_member else None
    return replace(found, entry=entry, region=links.region if links else "")


async def entry_if_replicated(place: Place, remote: ControlClient) -> CatalogEntry | None:
    """The cluster's catalog entry; None if it is unknown, or a local fleet has no replicator."""
    if isinstance(place, ClusterConfig) and not place.fleet.replicators:
        return None
    return await entry_if_known(place, remote)


def _zones(cluster: control_pb2.ClusterStatus) -> dict[str, str]:
    nodes = sorted((each.node for each in cluster.storage), key=lambda node: by_number(node.name))
    return {node.name: node.zone for node in nodes}


def _from_outside(place: RemoteCluster, cluster: control_pb2.ClusterStatus | None) -> Gathered:
    known = cluster or control_pb2.ClusterStatus()
    return Gathered(
        place=place,
        nodes=_zones(known),
        members=[
            InstancePlace(
                name=each.status.instance,
                tier=each.status.tier,
                host=each.address.rpartition(":")[0],
                postgres_port=each.postgres_port,
            )
            for each in known.instances
        ],
        processes={},
        cluster=cluster,
        instances={each.status.instance: each.status for each in known.instances if each.alive},
        metrics={},
    )


async def _from_here(config: ClusterConfig, remote: ControlClient) -> Gathered:
    names = (*config.fleet.services, *config.instance_names)
    processes = {name: look(config.home_of(name), name) for name in names}
    proxies, proxy_port = proxy_list.read(config.fleet.directory)
    processes |= {each.id: look(config.fleet.directory, each.id) for each in proxies}
    ports = config.metrics_ports | {each.id: proxy_port for each in proxies}

    def answers(name: str) -> bool:
        return processes[name].state is ProcessState.RUNNING

    cluster = await if_reachable(remote.cluster_status()) if answers(CONTROL) else None
    return Gathered(
        place=config,
        nodes=_zones(cluster)
        if cluster and len(cluster.storage) >= len(ZONES)
        else {entry.name: entry.zone for entry in config.fleet.storage},
        members=[
            InstancePlace(
                name=entry.name, tier=entry.tier, host=HOST, postgres_port=entry.postgres_port
            )
            for entry in config.compute
        ],
        processes=processes,
        cluster=cluster,
        instances=await remote.instances(list(filter(answers, config.instance_names))),
        metrics={name: f"{HOST}:{port}" for name, port in ports.items()},
        proxies=proxies,
    )


def to_json(found: Gathered) -> Json:
    """The status report in its stable JSON form for programs.

    LSNs are PostgreSQL's text form, sizes are bytes, times are milliseconds; what is not known (the
    control plane may be down) is null.
    """
    status = found.cluster or control_pb2.ClusterStatus()
    known = found.cluster is not None
    vdl = _vdl(found)
    return {
        "data_dir": None if isinstance(found.place, RemoteCluster) else str(found.place.data_dir),
        "version": __version__,
        "engine": _engine(found),
        "like_aurora": found.entry.state.like_aurora if found.entry else None,
        "control": {
            **_process(found, CONTROL),
            "address": found.place.control_address,
            "answers": known,
            "host": status.host or None,
            "version": status.version or None,
        },
        "endpoints": _endpoints(found),
        "replicator": _process(found, REPLICATOR) if REPLICATOR in found.processes else None,
        "warehouse": _process(found, WAREHOUSE) if WAREHOUSE in found.processes else None,
        "proxies": _proxies(found),
        "backup": state_json(found.entry),
        "aws_records": {"error": status.aws_records_problem or None} if known else None,
        "restore": _restore(found.entry),
        "global": _membership(found),
        "maintenance": maintenance_json(found.entry) if found.entry else None,
        "volume": {
            "id": _volume_id(found) or None,
            "ready": status.volume_ready if known else None,
            "epoch": _epoch(found),
            "vdl": _lsn(vdl),
        },
        "writer": status.writer or _writer_at_work(found),
        "pause": _pause(found.entry) if found.entry else None,
        "quorum_problem": (found.entry.state.quorum_problem or None) if found.entry else None,
        "storage": [_node(found, name, vdl) for name in found.nodes],
        "other_storage": [
            _process(found, name)
            for name in found.processes
            if is_storage_node(name) and name not in found.nodes
        ],
        "compute": [_instance(found, member, vdl) for member in found.members],
    }


def maintenance_json(entry: CatalogEntry) -> Json:
    """A cluster's version, maintenance window and upgrades in the stable JSON form for programs."""
    spec, state = entry.spec, entry.state
    pending, last = state.pending_upgrade, spec.upgrade
    return {
        "version": state.engine_version or None,
        "source": spec.build.source or None,
        "window": spec.maintenance_window or DEFAULT_WINDOW,
        "auto_upgrade": spec.auto_minor_upgrade,
        "pending": {
            "version": pending.build.version,
            "source": pending.build.source,
            "window_unix_ms": pending.window_unix_ms,
        }
        if state.HasField("pending_upgrade")
        else None,
        "upgrade": {
            "stage": Upgrade.Stage.Name(last.stage).lower(),
            "from": last.former.version,
            "to": last.target.version,
            "step": last.step or None,
            "error": last.error or None,
            "automatic": last.automatic,
            "snapshot": last.snapshot or None,
            "warning": last.warning or None,
        }
        if last.stage
        else None,
    }


def _proxies(found: Gathered) -> list[Json] | None:
    if found.proxies is None:
        return None
    return [
        _process(found, proxy.id)
        | {"identifier": proxy.name, "cluster": proxy.cluster, "addresses": proxy.addresses}
        for proxy in found.proxies
    ]


def _pause(entry: CatalogEntry) -> str | None:
    if entry.spec.power == entry.spec.PAUSED:
        return "paused"
    return "resuming" if entry.state.resuming else None


def _restore(entry: CatalogEntry | None) -> Json | None:
    if entry is None or not entry.state.HasField("restore"):
        return None
    state = entry.state.restore
    return {
        "step": state.step,
        "done_bytes": state.done_bytes,
        "total_bytes": state.total_bytes,
        "error": state.error or None,
        "failed": state.failed,
    }


def _membership(found: Gathered) -> Json | None:
    if found.entry is None or not found.entry.state.HasField("membership"):
        return None
    membership = found.entry.state.membership
    return {
        "name": membership.global_cluster,
        "region": found.region,
        "role": "primary" if membership.primary else "secondary",
        "primary_region": membership.primary_region,
        "read_replicas": membership.read_replicas,
    }


def _engine(found: Gathered) -> str | None:
    if isinstance(found.place, ClusterConfig):
        return found.place.engine
    return (found.cluster.engine or POSTGRES) if found.cluster else None


def _process(found: Gathered, name: str) -> Json:
    status = found.processes.get(name)
    return {
        "name": name,
        "process": status.state.value if status else None,
        "pid": status.pid if status else None,
        "metrics": found.metrics.get(name),
    }


# --- endpoints -----------------------------------------------------------------------------------


def _endpoints(found: Gathered) -> Json:
    """The endpoints' addresses and the instances that they lead to, as the instances report it."""
    taking = [name for name, status in found.instances.items() if status.takes_clients]
    writers = [name for name in taking if name == _writer_at_work(found)]
    readers = [name for name in taking if found.instances[name].state == compute_pb2.READER]
    readers = [name for name in readers if not (found.entry and is_draining(found.entry, name))]
    writer_at, reader_at = None, None
    if isinstance(found.place, ClusterConfig):
        writer_at = f"{found.place.hosts.writer}:{found.place.postgres_port}"
        reader_at = f"{found.place.hosts.writer}:{found.place.reader_port}"
    return {
        **_process(found, ENDPOINTS),
        "writer": {"address": writer_at, "instances": writers},
        "reader": {"address": reader_at, "instances": readers or writers},
    }


def _writer_at_work(found: Gathered) -> str | None:
    """The instance that claims to be the writer with the newest epoch; others were deposed."""
    writers = [each for each in found.instances.values() if _ROLES.get(each.state) == "writer"]
    newest = max(writers, key=lambda status: status.volume.epoch, default=None)
    return newest.instance if newest else None


# --- storage nodes -------------------------------------------------------------------------------


def _node(found: Gathered, name: str, vdl: int) -> Json:
    row: Json = {
        **_process(found, name),
        "pages_metrics": found.metrics.get(f"{name}/pages"),
        "zone": found.nodes[name],
        "alive": None,
        "silent_ms": None,
        "promised_epoch": None,
        "scl": None,
        "lag_bytes": None,
        "indexed_lsn": None,
        "indexed_lag_bytes": None,
        "log_start": None,
        "log_kept_bytes": None,
        "ack_delay_us": None,
        "failure": None,
        "disk_full": None,
        "free_bytes": None,
    }
    nodes = found.cluster.storage if found.cluster else ()
    node = next((each for each in nodes if each.node.name == name), None)
    if node is None:
        return row
    row |= {"alive": node.alive, "silent_ms": node.silent_ms}
    if node.disk.total_bytes:
        row |= {"disk_full": node.disk.full, "free_bytes": node.disk.free_bytes}
    segment = next((each for each in node.segments if each.volume_id == _volume_id(found)), None)
    if segment is None:
        return row
    return row | {
        "promised_epoch": segment.promised_epoch,
        "scl": _lsn(segment.scl),
        "lag_bytes": max(0, vdl - segment.scl),
        "indexed_lsn": _lsn(segment.indexed_lsn),
        "indexed_lag_bytes": max(0, segment.scl - segment.indexed_lsn),
        "log_start": _lsn(segment.start_lsn),
        "log_kept_bytes": max(0, segment.scl - segment.start_lsn),
        "ack_delay_us": segment.ack_delay_us,
        "failure": segment.failure or None,
    }


# --- instances -----------------------------------------------------------------------------------

_UNKNOWN_INSTANCE: Json = {
    "role": None,
    "state": None,
    "takes_clients": None,
    "cut_off": None,
    "refuses_writes": None,
    "rpo_blocked": None,
    "capacity_acu": None,
    "epoch": None,
    "incarnation": None,
    "vdl": None,
    "flush_lsn": None,
    "received_lsn": None,
    "replay_lsn": None,
    "lag_bytes": None,
    "lag_ms": None,
    "bundle_end_lsn": None,
    "timeline": None,
    "postgres_pid": None,
    "shipped_bytes": None,
    "links": [],
}


def _instance(found: Gathered, member: InstancePlace, vdl: int) -> Json:
    reported = next(
        (
            each
            for each in (found.cluster.instances if found.cluster else ())
            if each.status.instance == member.name
        ),
        None,
    )
    status = found.instances.get(member.name)
    spec = find_instance(found.entry.spec, member.name) if found.entry else None
    zone = zone_of(spec, found.entry.state.placement) if spec and found.entry else ""
    return {
        **_process(found, member.name),
        "identifier": identifier_of(spec) if spec else member.name,
        "zone": zone or None,
        "tier": member.tier,
        "address": f"{member.host}:{member.postgres_port}",
        "postgres_port": member.postgres_port,
        "alive": reported.alive if reported else None,
        "silent_ms": reported.silent_ms if reported else None,
        POSTGRES: None,
        MYSQL: None,
        **({_engine(found) or POSTGRES: _server(status.engine)} if status else {}),
        **(_instance_status(status, vdl) if status else _UNKNOWN_INSTANCE),
        "draining": is_draining(found.entry, member.name) if found.entry else None,
        "missing_extensions": missing_extensions(found.instances).get(member.name, []),
    }


def _server(engine: compute_pb2.Engine) -> Json | None:
    if not engine.version:
        return None
    return {"version": engine.version, "origin": engine.origin, "extensions": [*engine.extensions]}


def _instance_status(status: compute_pb2.ComputeStatus, vdl: int) -> Json:
    reads = status.state == compute_pb2.READER and status.replay_lsn
    return {
        "role": _ROLES.get(status.state),
        "state": state_name(status),
        "takes_clients": status.takes_clients,
        "cut_off": status.cut_off,
        "refuses_writes": refuses_writes(
            full=sum(link.disk_full for link in status.links),
            others=sum(link.state == "streaming" and not link.disk_full for link in status.links),
        ),
        "rpo_blocked": status.rpo_blocked,
        "capacity_acu": status.capacity_acu or None,
        "epoch": status.volume.epoch,
        "incarnation": status.incarnation,
        "vdl": _lsn(status.vdl),
        "flush_lsn": _lsn(status.flush_lsn),
        "received_lsn": _lsn(status.received_lsn),
        "replay_lsn": _lsn(status.replay_lsn),
        "lag_bytes": max(0, vdl - status.replay_lsn) if reads else None,
        "lag_ms": status.replay_lag_us / 1000 if reads else None,
        "bundle_end_lsn": _lsn(status.bundle_end_lsn),
        "timeline": status.timeline,
        "postgres_pid": status.postgres_pid or None,
        "shipped_bytes": status.shipped_bytes,
        "links": [
            {
                "node": link.node,
                "state": link.state,
                "evicted": link.evicted,
                "scl": _lsn(link.scl),
                "ack_latency_us": link.ack_latency_us,
                "ack_p50_us": link.ack_p50_us,
                "ack_p99_us": link.ack_p99_us,
            }
            for link in status.links
        ],
    }


# --- the volume ----------------------------------------------------------------------------------


def _volume_id(found: Gathered) -> str:
    for status in (found.cluster, *found.instances.values()):
        if status is not None and status.volume.volume_id:
            return status.volume.volume_id
    return ""


def _epoch(found: Gathered) -> int | None:
    epochs = [status.volume.epoch for status in found.instances.values()]
    if found.cluster is not None:
        epochs.append(found.cluster.volume.epoch)
    return max(epochs, default=None)


def _vdl(found: Gathered) -> int:
    """The highest known VDL: the writer's, else the one that the storage nodes last heard."""
    vdls = [
        segment.vdl
        for node in (found.cluster.storage if found.cluster else ())
        for segment in node.segments
        if segment.volume_id == _volume_id(found)
    ]
    return max([0, *vdls, *(status.vdl for status in found.instances.values())])


def _lsn(lsn: int) -> str | None:
    return format_lsn(lsn) if lsn else None
