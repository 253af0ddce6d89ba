"""Builds the status rows, one per instance, from which AWS's drivers learn the cluster's topology.

SQL cannot call the agent, so the agent writes the rows to a file that the server reads. The keys
are columns of Aurora PostgreSQL's `aurora_replica_status()`.
"""

from __future__ import annotations

import json
import os
from collections.abc import Mapping, Sequence
from datetime import datetime, timedelta
from pathlib import Path
from uuid import UUID

from boreal.model.loopback import Hosts
from boreal.names import HOST
from boreal.rpc.generated import compute_pb2, control_pb2
from boreal.system.accounts import Account

Row = dict[str, str | int | float | bool | None]

WRITER_SESSION = "MASTER_SESSION_ID"
_OF_READERS = (
    *("highest_lsn_rcvd", "current_read_lsn", "cur_replay_latency_in_usec", "replica_lag_in_msec"),
    *("oldest_read_view_lsn", "feedback_epoch", "feedback_xmin", "oldest_xmin"),
)


def write_rows(path: Path, rows: Sequence[Row], account: Account) -> None:
    """Write status rows atomically as JSON without nulls. A row's host defaults to its
    server_id.
    """
    write_json(path, [{"host": row["server_id"], **row} for row in without_nulls(rows)], account)


def without_nulls(rows: Sequence[Row]) -> list[Row]:
    """Return the rows without null values. MySQL gives a column its default only if its key is
    missing.
    """
    return [{key: value for key, value in row.items() if value is not None} for row in rows]


def write_json(path: Path, content: object, account: Account) -> None:
    """Atomically replace the file at `path` with `content` as JSON, owned by `account`."""
    draft = path.with_suffix(".part")
    # The server owns the directory and the agent may be root, so do not follow a symlink.
    draft.unlink(missing_ok=True)
    with os.fdopen(os.open(draft, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "w") as file:
        file.write(json.dumps(content))
    account.own(draft)
    draft.rename(path)


def replica_status(
    instances: Sequence[control_pb2.InstanceStatus],
    own: compute_pb2.ComputeStatus,
    now: datetime,
    *,
    age_s: float = 0.0,
    network: int = 0,
    domain: str = "",
) -> list[Row]:
    """Return a status row for each instance, sorted by name. `own` is this instance's latest
    status.

    last_update_timestamp is the time of an instance's last report. Aurora returns null for the
    local instance, which older drivers take to mean that it is gone. `host` is for clients.
    """
    reported = {each.status.instance: each for each in instances}
    statuses = {name: each.status for name, each in reported.items()} | {own.instance: own}
    silent_s = {name: each.silent_ms / 1000 + age_s for name, each in reported.items()}
    silent_s[own.instance] = 0.0
    present = {name for name, each in reported.items() if each.alive} | {own.instance}
    writer = _writer([statuses[name] for name in sorted(present)])
    followers = {each.instance: each for each in writer.followers} if writer else {}
    return [
        {
            **dict.fromkeys(_OF_READERS),
            "host": _host(reported[name], network, domain) if name in reported else None,
            "server_id": (reported[name].identifier if name in reported else "") or name,
            "is_current": name in present,
            "last_transport_error": 0,
            "last_update_timestamp": (now - timedelta(seconds=silent_s[name])).isoformat(),
            **(
                _of_writer(status)
                if writer is not None and name == writer.instance
                else _of_reader(status, followers)
            ),
        }
        for name, status in sorted(statuses.items())
    ]


def _host(instance: control_pb2.InstanceStatus, network: int, domain: str) -> str | None:
    """Return the host at which clients reach the instance on the endpoints' port, or None."""
    if domain:
        return f"{instance.status.instance}.{domain}"
    host = instance.address.rpartition(":")[0]
    if host == HOST:
        return Hosts(network).instances.get(instance.status.instance)
    return host or None


def _writer(present: Sequence[compute_pb2.ComputeStatus]) -> compute_pb2.ComputeStatus | None:
    """The writer with the highest epoch; any other has been deposed."""
    writers = [each for each in present if each.state == compute_pb2.WRITER]
    return max(writers, key=lambda each: each.volume.epoch, default=None)


def _of_writer(status: compute_pb2.ComputeStatus) -> Row:
    return {"session_id": WRITER_SESSION, "durable_lsn": status.vdl}


def _of_reader(
    status: compute_pb2.ComputeStatus, followers: Mapping[str, compute_pb2.FollowerStatus]
) -> Row:
    row: Row = {
        "session_id": session_of(status.incarnation),
        "durable_lsn": status.replay_lsn,
        "highest_lsn_rcvd": status.received_lsn,
        "current_read_lsn": status.replay_lsn,
        "cur_replay_latency_in_usec": status.replay_lag_us,
        "replica_lag_in_msec": status.replay_lag_us / 1000,
    }
    follower = followers.get(status.instance)
    if follower is not None:
        row["oldest_read_view_lsn"] = follower.floor_lsn
        row["oldest_xmin"] = follower.oldest_xmin  # MySQL's OLDEST_READ_VIEW_TRX_ID
        row |= feedback(follower.oldest_xmin)
    return row


def feedback(oldest_xmin: int) -> Row:
    """Return the columns feedback_epoch and feedback_xmin for a 64-bit xmin, or no columns for
    0.
    """
    epoch, xmin = divmod(oldest_xmin, 2**32)
    return {"feedback_epoch": epoch, "feedback_xmin": xmin} if oldest_xmin else {}


def session_of(incarnation: str) -> str:
    """A reader's session_id, which drivers expect to be a UUID."""
    try:
        return str(UUID(hex=incarnation))
    except ValueError:
        return incarnation
