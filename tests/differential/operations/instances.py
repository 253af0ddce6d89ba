"""Operations on a cluster's instances."""

from contextlib import closing

from tests.differential.background import refused_writes
from tests.differential.fleets import eventually
from tests.differential.scripts import ADMIN
from tests.differential.sessions import reconnecting


def fail_over(run):
    cluster = run.cluster

    def action():
        cluster.await_available()
        if run.step.aws:
            cluster.aws("failover_db_cluster")
            cluster.await_available()
        else:
            cluster.boreal("failover")

    epoch = cluster.json("status")["volume"]["epoch"]
    with refused_writes("the READ_ONLY proxy", run.proxy.reader):
        run.attempt(action, lasts_s=2)
    has_moved = cluster.json("status")["volume"]["epoch"] > epoch
    assert has_moved or run.step.kill, "the writer is the same"


def replace_readers(run):
    cluster = run.cluster

    def action():
        cluster.await_available()
        if run.step.aws:
            former = cluster.members(writer=False)
            cluster.add_instance(run.new_name())
            cluster.await_available()
            for name in former:
                run.fleet.rds.delete_db_instance(DBInstanceIdentifier=name)
        else:
            former = [x["name"] for x in cluster.json("status")["compute"] if x["role"] == "reader"]
            cluster.boreal("add-reader")
            for name in former:
                cluster.boreal("remove-reader", name)
        cluster.await_available()

    run.attempt(action, lasts_s=4)


def pause(run):
    """Auto-pause; by AWS's calls a stop, because their shortest idle time is five minutes."""
    cluster = run.cluster

    def stop_and_start():
        if cluster.described()["Status"] not in {"stopping", "stopped"}:
            cluster.await_available()
            cluster.aws("stop_db_cluster")
        eventually(lambda: cluster.described()["Status"] == "stopped", "the stop")
        cluster.aws("start_db_cluster")
        cluster.await_available()

    def pause_and_resume():
        run.proxy.detach()  # its target never pauses
        cluster.boreal("capacity", "0:8", "--pause-after=1s")
        eventually(lambda: not run.fleet.entries()[cluster.name]["instances_alive"], "the pause")
        cluster.boreal("capacity", "4:8", "--pause-after=never")
        reconnecting(lambda: run.writer.rows("select 1"))
        run.proxy.attach(cluster, run.writer)

    if not run.step.aws:
        cluster.delete_integration()  # its source never pauses
        for server in (run.writer, cluster.reader()):
            _end_pooled_sessions(server)
    run.attempt(stop_and_start if run.step.aws else pause_and_resume, lasts_s=6, keeps=None)


def _end_pooled_sessions(server):
    """The proxy and the Data API would keep theirs for a minute."""
    statements = server.run_script("session-terminations")
    with closing(server.connect(ADMIN)) as session:
        for (statement,) in statements:
            session.run(statement)
