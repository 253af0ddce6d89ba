"""`aurora_db_instance_identifier()` and `aurora_replica_status()`, which AWS's drivers call.

The first returns the instance's name. The second has a row per instance, in which drivers find the
writer by session_id. The columns follow the Aurora user guide; those without a value are null.

AWS's drivers use server_id as an instance's host, with the cluster's port. So server_id is the host
when the query text is a driver's, and the instance's name otherwise.

SQL cannot call the agent, so the agent writes the rows to a file in PGDATA every second, and a
SECURITY DEFINER function reads it. Both functions are in pg_catalog: drivers look there, no schema
can shadow it, and a database owner cannot drop or replace them. They are also in both templates.
"""

from __future__ import annotations

import json
import os
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime, timedelta
from pathlib import Path
from uuid import UUID

from boreal.engines.postgres.binaries import PostgresBinaries
from boreal.loopback import Hosts
from boreal.names import HOST
from boreal.rpc.generated import compute_pb2, control_pb2
from compute_node.engines.postgres.server.pgdata import AGENT_DIRECTORY

FILE = f"{AGENT_DIRECTORY}/replica_status.json"
"""Relative to PGDATA, which is PostgreSQL's working directory."""

_WRITER_SESSION = "MASTER_SESSION_ID"
_COLUMNS = {
    "server_id": "text",
    "session_id": "text",
    "durable_lsn": "bigint",
    "highest_lsn_rcvd": "bigint",
    "current_read_lsn": "bigint",
    "cur_replay_latency_in_usec": "bigint",
    "active_txns": "bigint",
    "is_current": "boolean",
    "last_transport_error": "integer",
    "last_error_timestamp": "timestamp with time zone",
    "last_update_timestamp": "timestamp with time zone",
    "feedback_xmin": "bigint",
    "feedback_epoch": "bigint",
    "replica_lag_in_msec": "double precision",
    "log_stream_speed_in_kib_per_second": "double precision",
    "log_buffer_sequence_number": "bigint",
    "oldest_read_view_trx_id": "bigint",
    "oldest_read_view_lsn": "bigint",
    "pending_read_ios": "bigint",
    "read_ios": "bigint",
    "iops": "integer",
    "cpu": "real",
}
_RECORD = ", ".join(f"{name} {kind}" for name, kind in _COLUMNS.items())
_IDENTIFIER = """
    create or replace function pg_catalog.aurora_db_instance_identifier() returns text
    language sql stable parallel safe
    return pg_catalog.current_setting('cluster_name');
"""
_READ = f"pg_catalog.pg_read_file('{FILE}', true)"  # null if there is no such file
_OF_A_DRIVER = "pg_catalog.current_query() ~* 'case when session_id .* then true else false end'"
_SERVER_ID = f"case when {_OF_A_DRIVER} then coalesce(host, server_id) else server_id end"
_SHOWN = ", ".join((_SERVER_ID, *list(_COLUMNS)[1:]))
_STATUS = f"""
    create or replace function pg_catalog.aurora_replica_status() returns table ({_RECORD})
    language sql volatile parallel restricted security definer rows 16
    set search_path = pg_catalog, pg_temp
    begin atomic
        select {_SHOWN} from pg_catalog.json_to_recordset({_READ}::pg_catalog.json)
            as status (host text, {_RECORD});
    end;
"""  # noqa: S608 - every part of it is ours

Row = dict[str, str | int | float | bool | None]


def create_functions_sql() -> str:
    """The statements that create both functions, one per line, for a superuser.

    A SQL-standard body (`return`, `begin atomic`) is parsed at creation, so a caller's search_path
    cannot change its meaning.
    """
    return "".join(f"{' '.join(each.split())}\n" for each in (_IDENTIFIER, _STATUS))


class ReplicaStatusFile:
    """The file behind `aurora_replica_status()` in one PGDATA.

    It is replaced atomically, and not synced because PGDATA is rebuilt at every start. While it is
    missing, the function returns no rows.
    """

    def __init__(self, pgdata: Path, binaries: PostgresBinaries, network: int = 0) -> None:
        self._network = network
        self._path = pgdata / FILE
        self._draft = self._path.with_suffix(".part")
        self._binaries = binaries

    def write(
        self,
        instances: Sequence[control_pb2.InstanceStatus],
        own: compute_pb2.ComputeStatus,
        *,
        age_s: float = 0.0,
    ) -> None:
        """Write the rows for `instances`, reported `age_s` ago, and for this instance.

        Raises OSError if PGDATA is being rebuilt.
        """
        now = datetime.now(UTC)
        rows = replica_status(instances, own, now, age_s=age_s, network=self._network)
        content = json.dumps(rows)
        if not self._path.parent.is_dir():
            self._path.parent.mkdir(mode=0o700)
            self._binaries.account.own(self._path.parent)
        # PostgreSQL owns the directory and the agent may be root, so do not follow a symlink.
        self._draft.unlink(missing_ok=True)
        new = os.open(self._draft, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
        with os.fdopen(new, "w") as file:
            file.write(content)
        self._binaries.account.own(self._draft)
        self._draft.rename(self._path)


# --- the rows: pure ------------------------------------------------------------------------------


def replica_status(
    instances: Sequence[control_pb2.InstanceStatus],
    own: compute_pb2.ComputeStatus,
    now: datetime,
    *,
    age_s: float = 0.0,
    network: int = 0,
) -> list[Row]:
    """A row per instance, by name. `own` overrides the control plane's older view of this one.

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
            **dict.fromkeys(_COLUMNS),
            "host": _host(reported[name], network) if name in reported else None,
            "server_id": name,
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


def _host(instance: control_pb2.InstanceStatus, network: int) -> str | None:
    """The host at which the instance has the endpoints' port; None if there is none."""
    host = instance.address.rpartition(":")[0]
    if host == HOST:
        return Hosts(network).instances.get(instance.status.instance)
    return host or None


def _writer(present: Sequence[compute_pb2.ComputeStatus]) -> compute_pb2.ComputeStatus | None:
    """The writer with the highest epoch; any other has been deposed."""
    writers = [each for each in present if each.state == compute_pb2.WRITER]
    return max(writers, key=lambda each: each.volume.epoch, default=None)


def _of_writer(status: compute_pb2.ComputeStatus) -> Row:
    return {"session_id": _WRITER_SESSION, "durable_lsn": status.vdl}


def _of_reader(
    status: compute_pb2.ComputeStatus, followers: Mapping[str, compute_pb2.FollowerStatus]
) -> Row:
    row: Row = {
        "session_id": _session(status.incarnation),
        "durable_lsn": status.replay_lsn,
        "highest_lsn_rcvd": status.received_lsn,
        "current_read_lsn": status.replay_lsn,
        "cur_replay_latency_in_usec": status.replay_lag_us,
        "replica_lag_in_msec": status.replay_lag_us / 1000,
    }
    follower = followers.get(status.instance)
    if follower is not None:
        row["oldest_read_view_lsn"] = follower.floor_lsn
        if follower.oldest_xmin:
            row["feedback_epoch"], row["feedback_xmin"] = divmod(follower.oldest_xmin, 2**32)
    return row


def _session(incarnation: str) -> str:
    """A reader's session_id, which drivers expect to be a UUID."""
    try:
        return str(UUID(hex=incarnation))
    except ValueError:
        return incarnation
