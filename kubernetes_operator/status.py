"""The status of a BorealCluster: the columns of `kubectl get`, and the condition `Ready`. Pure."""

from __future__ import annotations

from datetime import UTC, datetime

from boreal.client.capacity import range_of
from boreal.client.kubernetes_api import CLUSTER_LABEL, COMPONENT_LABEL, Object
from boreal.rpc.generated.catalog_pb2 import BackupState, CatalogEntry, ClusterSpec, RestoreState
from kubernetes_operator.resource import staying_instances


def described(entry: CatalogEntry, before: Object, now: datetime) -> Object:
    """Build a resource's status from its catalog entry. `before` is the former status."""
    spec, state = entry.spec, entry.state
    serving = [each.name for each in state.instances if each.serving]
    writer = state.writer if state.writer in serving else ""
    wanted = len(staying_instances(spec))
    secondary = state.HasField("membership") and not state.membership.primary
    if spec.deleting:
        reason, message = "Deleting", "its instances are being stopped"
    elif state.restore.failed:
        reason, message = "RestoreFailed", f"{state.restore.error}; delete the cluster"
    elif state.HasField("restore"):
        reason = "Importing" if spec.origin.physical_import else "Restoring"
        message = _progress(state.restore)
    elif outage := state.quorum_problem or state.writer_problem:
        reason, message = "NoWriteQuorum" if state.quorum_problem else "NoWriter", outage
    elif spec.power == ClusterSpec.PAUSED and wanted:
        reason, message = "Paused", "it is idle; the next connection resumes it"
    elif writer:
        reason, message = "Serving", f"{writer} takes writes"
    elif secondary and serving:
        reason, message = (
            "Serving",
            f"read-only; the primary is in {state.membership.primary_region}",
        )
    elif spec.power == ClusterSpec.STOPPED:
        reason, message = "Stopped", "`aws rds start-db-cluster` starts it"
    elif not wanted:
        reason, message = "Resting", "it has no instances; set `instances` to have it serve"
    else:
        reason, message = "Starting", f"no instance takes {'reads' if secondary else 'writes'} yet"
    return {
        "engine": spec.engine,
        "likeAurora": entry.state.like_aurora,
        "writer": writer,
        "readers": f"{len(serving) - bool(writer)}/{wanted if secondary else max(wanted - 1, 0)}",
        "instances": len(serving),
        "capacity": str(range_of(spec) or ""),
        "selector": f"{CLUSTER_LABEL}={spec.name},{COMPONENT_LABEL}=compute",
        "backup": _backup(state.backup),
        **ready(reason, "; ".join(filter(None, (message, state.error))), before, now),
    }


def _progress(restore: RestoreState) -> str:
    step = restore.step or "waiting for the replicator"
    if restore.total_bytes:
        step += f", {100 * restore.done_bytes // restore.total_bytes}%"
    return "; ".join(filter(None, (step, restore.error)))


def _backup(backup: BackupState) -> Object:
    """Return the `backup` field of the status.

    Every key is always there, because a merge patch keeps those that are left out.
    """
    windows = [
        {"from": _time(each.from_unix_us), "to": _time(each.to_unix_us)} for each in backup.windows
    ]
    latest = windows[-1]["to"] if windows else ""
    return {"windows": windows, "latestRestorableTime": latest, "error": backup.error}


def _time(unix_us: int) -> str:
    return datetime.fromtimestamp(unix_us / 1e6, UTC).isoformat(timespec="microseconds")


def ready(reason: str, message: str, before: Object, now: datetime) -> Object:
    """Return the status field `conditions`, with `Ready` true if a connection would be served."""
    status = str(reason in {"Serving", "Paused"})
    former: Object = next(iter(before.get("conditions", ())), {})
    same = former.get("status") == status
    since = former["lastTransitionTime"] if same else now.isoformat(timespec="seconds")
    condition = {"type": "Ready", "status": status, "reason": reason, "message": message}
    return {"conditions": [condition | {"lastTransitionTime": since}]}
