"""No command turns logical replication off, and so drops a slot, without the user's consent.

Method: a fleet with a slot, which exists only while rds.logical_replication is on.
"""

from __future__ import annotations

from tests.e2e.local import local_cluster
from tests.support.waiting import until

OFF = "rds.logical_replication=0"


def test_only_consent_or_the_lack_of_slots_lets_it_be_turned_off():
    with local_cluster("--setting=rds.logical_replication=1") as cluster:
        cluster.query("select pg_create_logical_replication_slot('orders', 'pgoutput')")
        cluster.boreal("down")
        for command in (("up", f"--setting={OFF}"), ("settings", OFF)):
            assert "again: orders" in " ".join(cluster.boreal(*command, check=False).split())
        assert ("orders",) in cluster.query("select slot_name from pg_replication_slots")
        assert "after a restart" not in cluster.boreal("settings")

        assert "after a restart" in cluster.boreal("settings", OFF, "--yes")
        cluster.boreal("settings", "rds.logical_replication=1")
        cluster.query("select pg_drop_replication_slot('orders')")
        until(lambda: not cluster.instance_status("db-1").logical_slots, "the slot's end")
        cluster.boreal("up", f"--setting={OFF}")
        assert "after a restart" in cluster.boreal("settings")
