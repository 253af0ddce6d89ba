"""The rows of Aurora's status of a global database: one per region, and one per instance.

As in `replica_status`, the agent writes them to a file that the server reads. The keys are columns
of Aurora PostgreSQL's `aurora_global_db_status()` and `aurora_global_db_instance_status()`.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import UTC, datetime
from pathlib import Path

from boreal.rpc.generated.control_pb2 import GlobalView
from boreal.rpc.generated.regions_pb2 import MemberInstance, MemberState
from boreal.system.accounts import Account
from compute_node.replica_status import (
    WRITER_SESSION,
    Row,
    feedback,
    session_of,
    without_nulls,
    write_json,
)

_SHARED = (
    *("host", "server_id", "session_id", "durable_lsn", "highest_lsn_rcvd"),
    *("feedback_epoch", "feedback_xmin", "oldest_xmin", "oldest_read_view_lsn"),
)
_SEEDING = {MemberState.SEEDING, MemberState.RESEEDING}


def write_global_status(
    path: Path, view: GlobalView | None, local: Sequence[Row], of_primary: Row, account: Account
) -> None:
    """Write the global database's status file, or remove it outside a global cluster.

    `local` are this cluster's rows from `replica_status`. `of_primary` has the values of the lag
    and time columns that mark the primary region in this engine. Raises OSError.
    """
    if view is None:
        path.unlink(missing_ok=True)
        return
    status = {
        "regions": without_nulls(region_rows(view, local, of_primary)),
        "instances": without_nulls(instance_rows(view, local)),
    }
    write_json(path, status, account)


def region_rows(view: GlobalView, local: Sequence[Row], of_primary: Row) -> list[Row]:
    """Return a status row for each region of the global cluster, the primary first.

    A lag that is not known is null.
    """
    rows: list[Row] = []
    for member in sorted(
        view.state.members, key=lambda each: each.region != view.state.record.primary
    ):
        row: Row = {"aws_region": member.region, "highest_lsn_written": member.durable_lsn}
        if member.region != view.state.record.primary:
            row |= _lag(member) | feedback(member.oldest_xmin)
        else:
            row |= of_primary
            for instance in local:
                if member.region == view.region and instance["session_id"] == WRITER_SESSION:
                    row["highest_lsn_written"] = instance["durable_lsn"]  # it is more recent
        rows.append({"feedback_epoch": 0, "feedback_xmin": 0} | row)
    return rows


def _lag(member: MemberState) -> Row:
    if not member.reported_unix_us or member.stage in _SEEDING:
        return {}
    calculated = datetime.fromtimestamp(member.reported_unix_us / 1e6, UTC)
    return {
        **dict.fromkeys(("durability_lag_in_msec", "rpo_lag_in_msec"), member.lag_us // 1000),
        "last_lag_calculation_time": calculated.isoformat(),
    }


def instance_rows(view: GlobalView, local: Sequence[Row]) -> list[Row]:
    """Return a row for each instance of the global cluster.

    This region comes first, because drivers look up their own instance by name.
    """
    primary = view.state.record.primary
    rows = [*_local_instances(view.region, local)]
    for member in view.state.members:
        if member.region != view.region:
            rows += [_remote(member, each) for each in member.instances if each.serving]
    # A region that was failed over from may still have a writer, which clients must not use.
    return [r for r in rows if r["session_id"] != WRITER_SESSION or r["aws_region"] == primary]


def _local_instances(region: str, local: Sequence[Row]) -> Iterator[Row]:
    for row in local:
        if row["is_current"]:
            lag_ms = row["replica_lag_in_msec"]
            yield {key: row[key] for key in _SHARED} | {
                "host": row["host"] or row["server_id"],
                "aws_region": region,
                "visibility_lag_in_msec": None if lag_ms is None else round(float(lag_ms)),
            }


def _remote(member: MemberState, instance: MemberInstance) -> Row:
    row: Row = {
        "host": instance.host or instance.name,
        "server_id": instance.identifier or instance.name,
        "aws_region": member.region,
    }
    if instance.writer:
        return row | {"session_id": WRITER_SESSION, "durable_lsn": member.durable_lsn}
    return row | {
        "session_id": session_of(instance.incarnation),
        "durable_lsn": instance.replay_lsn,
        "highest_lsn_rcvd": instance.received_lsn,
        "visibility_lag_in_msec": round(instance.replay_lag_us / 1000),
    }
