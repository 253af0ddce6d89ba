"""Goal: on both engines, commits survive faults, and earlier states can be brought back.

Method: the `boreal` command on a fleet of real processes, with clients that record each commit.
"""

from lab.workloads.ledger_run import LedgerRun
from tests.e2e.backups.helpers import await_restorable, now_us, time_text
from tests.e2e.clones import created
from tests.e2e.disks import whole
from tests.e2e.roles import settled


def test_no_commit_is_lost_with_a_zone_and_then_the_writer(postgres, cluster):
    if len(cluster.instances) == 1:
        cluster.boreal("add-reader")
    writer = settled(cluster).writer
    whole(cluster)  # an earlier test has killed another zone
    with LedgerRun(cluster.dsn, clients=2) as clients:
        clients.progress(10)
        for node in ("sn-3", "sn-4"):
            postgres.boreal("kill", node)
        clients.progress(10)
        assert clients.errors == []
        cluster.boreal("kill", writer)
        clients.progress(10, other_than=writer)
    assert settled(cluster).writer != writer
    assert clients.violations() == []
    postgres.boreal("up")
    whole(cluster)
    cluster.boreal("verify")


def test_a_clone_a_backup_and_a_backtrack_have_the_earlier_state(postgres, cluster):
    name = cluster.config.name
    source = f"--from={name or 'main'}"
    await_restorable(postgres, name=name)
    cluster.query("create table history (id int primary key)")
    cluster.query("insert into history values (1)")
    before_us = now_us()
    before = f"--to={time_text(before_us)}"

    longest_name = "copy".ljust(31, "y")
    with created(postgres, longest_name, source, "--retention=0", verb="clone") as clone:
        cluster.query("update history set id = 2")
        clone.query("insert into history values (3)")
        assert clone.query("select id from history order by id") == [(1,), (3,)]
        assert cluster.query("select id from history") == [(2,)]

    await_restorable(postgres, name=name)
    options = (source, before, f"--archive={postgres.config.fleet.local_archive}", "--retention=0")
    with created(postgres, "restored", *options, verb="restore") as restored:
        assert restored.query("select id from history") == [(1,)]

    cluster.boreal("backtrack", before)
    assert cluster.query("select id from history") == [(1,)]
    settled(cluster)
