"""Goal: a database under pgbench moves in from each version with all rows, and a short stall.

Method: pgbench writes to a source whose user is no superuser, during the copy, a switchover and
a crash of the new cluster; for the physical method, a restart of the replicator and a crash of the
instance. The stall, from pgbench's end to the first commit there, is printed.
$BOREAL_IMPORT_MB is the size, and $BOREAL_IMPORT_TPS limits pgbench's rate; 0: no limit.
"""

from __future__ import annotations

import os
import subprocess
import time

import pytest

from boreal.engines.postgres.installation import client_program
from boreal.local.cluster import directory_of
from tests.e2e.imports.postgres_source import contents, import_json, imported, running_source
from tests.e2e.local import LocalCluster
from tests.support.seeds import sample
from tests.support.waiting import until

pytestmark = pytest.mark.long

SIZE_MB = int(os.environ.get("BOREAL_IMPORT_MB", "15"))
TPS = int(os.environ.get("BOREAL_IMPORT_TPS", "100"))
"""Without a limit, four clients can outrun the one apply worker on the same cores."""
MB_PER_SCALE = 15
LIMIT_S = 300 + SIZE_MB
LITTLE_LAG_BYTES = 256 * 1024
AMCHECK = """
create extension amcheck;
select bt_index_parent_check(indexrelid, true) from pg_index
where indrelid::regclass::text ~ '^pgbench_'
"""
DAMAGED_ROWS = "select * from pg_stat_user_tables, verify_heapam(relid)"


@pytest.mark.timeout(3 * LIMIT_S)
@pytest.mark.parametrize(
    ("major", "method"),
    [*((major, "logical") for major in sample("majors", (13, 15, 16, 18), 2)), (17, "physical")],
)
def test_pgbench_moves_in(fleet, name, major, method):
    physical = method == "physical"
    with running_source(major, physical=physical, fsync="on", autovacuum="on") as source:
        source.server.run("create database bench owner manager")
        url, pgbench = source.url("bench", "manager"), client_program("pgbench")
        scale = max(1, round(SIZE_MB / MB_PER_SCALE))
        subprocess.run([pgbench, "-iq", f"-s{scale}", url], check=True, capture_output=True)
        with source.connect("bench", "manager") as session:
            session.execute("alter table pgbench_history add id bigserial")
        load = [pgbench, "-n", "-c4", f"-T{2 * LIMIT_S}", *([f"-R{TPS}"] if TPS else []), url]

        def is_close():
            status = import_json(fleet, name)
            print(status)
            return not status["problems"] and status["lag_bytes"] < LITTLE_LAG_BYTES

        with subprocess.Popen(load, stdout=subprocess.DEVNULL) as writes:
            try:
                said = fleet.boreal("import", name, "--from", url, "--yes", timeout_s=LIMIT_S)
                print(said)
                assert f"the method is {method}" in said
                if physical:
                    fleet.boreal("restart", "replicator")
                    fleet.boreal("import", name, "--from", url)
                    cluster = LocalCluster(directory_of(fleet.directory, name))
                    cluster.kill_pid(cluster.postmaster(), "postgres")
                else:
                    fleet.boreal("add-reader", f"--cluster={name}")
                    fleet.boreal("failover", f"--cluster={name}")
                    fleet.boreal("kill", f"--cluster={name}", "db-2")
                until(is_close, "the new cluster to catch up", timeout_s=LIMIT_S)
                if not physical:
                    print(fleet.boreal("import", name, "--verify", timeout_s=LIMIT_S))
                    until(is_close, "the new cluster to catch up again", timeout_s=LIMIT_S)
                assert writes.poll() is None, "a write to the source has failed"
            finally:
                writes.terminate()
        stopped = time.monotonic()
        print(fleet.boreal("import", name, "--finish"))
        with imported(fleet, name, "bench") as new, source.connect("bench") as old:
            new.execute("update pgbench_branches set bid = bid where bid = 1")
            print(f"PostgreSQL {major}: writes stalled for {time.monotonic() - stopped:.1f} s")
            found = contents(new)
            assert found == contents(old)
            if physical:
                new.execute(AMCHECK)
                assert new.execute(DAMAGED_ROWS).fetchall() == []
                verified = fleet.boreal("verify", f"--cluster={name}", timeout_s=LIMIT_S)
                assert " 0  pages differ" in verified
        assert found["public.pgbench_history"][0] > 0
        assert source.leftovers("bench") == []
