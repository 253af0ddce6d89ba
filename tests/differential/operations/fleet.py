"""Operations on a whole local fleet."""

import shutil

from boreal.engines import MYSQL
from boreal.local.cluster import directory_of
from tests.differential.sessions import reconnecting
from tests.e2e import space
from tests.e2e.local import LocalCluster
from tests.e2e.mysql.cluster import MysqlCluster


def replace_node(run):
    node = run.chance.choice(run.cluster.json("status")["storage"])["name"]

    def action():
        if any(each["name"] == node for each in run.fleet.json("storage")["nodes"]):
            run.fleet.boreal("storage replace", node)

    run.attempt(action, lasts_s=10)


def rotate_key(run):
    key = run.fleet.new_key()

    def action():
        run.fleet.boreal("rotate-key", key)

    run.attempt(action, lasts_s=6)
    for former in set(key.parent.glob("key-????????")) - {key}:
        former.unlink()


def recover(run):
    """The control plane's directory is lost, with the fleet running or down."""
    stop = run.chance.choice((("down",), ("kill", "control")))

    def action():
        run.fleet.boreal(*stop)
        shutil.rmtree(run.fleet.directory / "control")
        run.fleet.boreal("recover")
        run.fleet.await_services()

    run.attempt(action, lasts_s=0)


def _restart(fleet, *options):
    fleet.boreal("down")
    fleet.boreal("up", *options)
    fleet.await_services()


def stop_and_start(run):
    run.attempt(lambda: _restart(run.fleet), lasts_s=0)


def sweep(run):
    """Garbage collection passes two snapshots. One is dropped, and the other is then restored."""
    fleet, source = run.fleet, run.cluster
    source.release()  # an integration's slot or a secondary would hold the WAL
    if source.described().get("BacktrackWindow"):  # so would the window of an earlier backtrack
        source.aws("modify_db_cluster", BacktrackWindow=0, ApplyImmediately=True)
    _restart(fleet, "--history-size=0", "--retain-log-mib=16")
    source.boreal("wait")
    reconnecting(run.accept_differences)
    kind = MysqlCluster if run.engine == MYSQL else LocalCluster
    local = kind(directory_of(fleet.directory, source.name))
    source.boreal("dsn")  # updates the saved password, which changes when a global cluster ends
    dropped, kept = run.new_name(), run.new_name()
    fleet.boreal("snapshot", dropped, f"--from={source.name}")
    run.statements()
    fleet.boreal("snapshot", kept, f"--from={source.name}")
    run.statements_to_undo()
    space.collect_garbage(local)

    def action():
        fleet.drop(dropped)
        copy = run.new_cluster()
        fleet.boreal("restore", copy.name, f"--snapshot={kept}", "--pause-after=never")
        return copy

    run.attempt(action, lasts_s=3, keeps=None)
    space.await_sweeps(local)
    _restart(fleet, "--history-size=512MB", "--retain-log-mib=256")
