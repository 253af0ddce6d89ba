"""Operations that copy a cluster's volume, or return to an earlier state."""

from datetime import datetime

from tests.differential.background import Keeps
from tests.differential.fleets import CommandFailed, eventually
from tests.e2e import rds as calls
from tests.e2e.rds import give_backtrack_window

_POINT_IN_TIME = "restore_db_cluster_to_point_in_time"


def _copy(run, keeps, command, call, **parameters):
    """Continue on a new cluster, made by the command or by the AWS call."""

    def action():
        copy = run.new_cluster()
        if run.step.aws:
            copy.aws(call, **parameters)
            copy.add_instance(run.new_name())
            copy.await_available()
        else:
            run.fleet.boreal(command[0], copy.name, *command[1:], "--pause-after=never")
        return copy

    run.attempt(action, lasts_s=3, keeps=keeps)


def clone(run):
    source = run.cluster.name
    _copy(
        run,
        Keeps.FIRST,
        ("clone", f"--from={source}"),
        _POINT_IN_TIME,
        SourceDBClusterIdentifier=source,
        RestoreType="copy-on-write",
        UseLatestRestorableTime=True,
    )


def restore_snapshot(run):
    source, name = run.cluster, run.new_name()
    if run.step.aws:
        source.aws("create_db_cluster_snapshot", DBClusterSnapshotIdentifier=name)
        eventually(lambda: calls.snapshots(run.fleet.rds)[name] == "available", "the snapshot")
    else:
        run.fleet.boreal("snapshot", name, f"--from={source.name}")
    run.statements_to_undo()
    _copy(
        run,
        Keeps.NONE,
        ("restore", f"--snapshot={name}"),
        "restore_db_cluster_from_snapshot",
        SnapshotIdentifier=name,
        Engine=source.aws_engine,
    )


def restore_to_time(run):
    source, before = run.cluster, run.statements_to_undo()
    _copy(
        run,
        Keeps.NONE,
        ("restore", f"--from={source.name}", f"--to={before.isoformat()}"),
        _POINT_IN_TIME,
        SourceDBClusterIdentifier=source.name,
        RestoreToTime=before,
    )


def backtrack(run):
    cluster = run.cluster
    if run.step.aws:
        cluster.leave_global_cluster()  # Its members are refused a window.
        give_backtrack_window(run.fleet, run.fleet.rds, cluster.name, 3600)
    before = run.statements_to_undo()

    def status(identifier):
        found = cluster.aws("describe_db_cluster_backtracks", BacktrackIdentifier=identifier)
        return {found["DBClusterBacktracks"][0]["Status"].lower()} - {"pending", "applying"}

    def action():
        cluster.await_available()
        if not run.step.aws:
            cluster.boreal("backtrack", f"--to={before.isoformat()}")
            return
        begun = cluster.aws("backtrack_db_cluster", BacktrackTo=before)["BacktrackIdentifier"]
        if eventually(lambda: status(begun), "the backtrack") != {"completed"}:
            raise CommandFailed("the backtrack failed")

    run.attempt(action, lasts_s=3, keeps=Keeps.LAST)


def restore_from_archive(run):
    """The source is dropped first, so the storage nodes cannot help."""
    source = run.cluster

    def await_archived(moment):
        def reaches():
            windows = (source.json("history")["backup"] or {}).get("windows")
            return windows and datetime.fromisoformat(windows[-1]["to"]) > moment

        eventually(reaches, "the archive")

    source.boreal("backups retention", "1")
    await_archived(datetime.now().astimezone())
    run.statements()
    before = run.statements_to_undo()
    resource = source.described()["DbClusterResourceId"]
    run.continue_outside(None)
    _copy(
        run,
        None,
        ("restore", f"--from={source.name}", f"--to={before.isoformat()}"),
        _POINT_IN_TIME,
        SourceDbClusterResourceId=resource,
        RestoreToTime=before,
    )
