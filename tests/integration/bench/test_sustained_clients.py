"""Goal: the sustained clients outlast a freeze, and report every error.

Method: one stock PostgreSQL, which is both the writer and the reader.
"""

from __future__ import annotations

from contextlib import ExitStack
from pathlib import Path
from tempfile import gettempdir

import psutil
import pytest

from bench.postgres import query
from bench.sustained.clients import Clients
from bench.sustained.measurement import Freezer
from bench.sustained.plan import SCALE_BYTES, Phase, Step
from bench.sustained.workloads import Pgbench
from bench.systems import StockAlone
from bench.workspace import make_workspace
from boreal.engines.postgres.binaries import find_binaries
from boreal.errors import ProcessFailed

pytestmark = pytest.mark.long

STEP = Step(phase=Phase.NEW_READERS, clients=2, readers=1, seconds=1, slices=2)


@pytest.fixture(scope="module")
def loaded():
    with make_workspace(Path(gettempdir())) as workspace:
        engine = find_binaries(workspace)
        server, workload = StockAlone(engine, workspace / "stock"), Pgbench(engine, SCALE_BYTES)
        try:
            server.start()
            workload.fill(server.target)
            yield server, workload
        finally:
            server.stop()


def test_every_commit_is_logged_across_freezes(loaded):
    server, workload = loaded
    query(server.target, "truncate pgbench_history")
    freezer, (tree,) = Freezer(), server.trees()
    freezer.groups = {"writer": [tree]}
    with ExitStack() as stack:
        stack.callback(freezer.thaw)
        clients = Clients(stack, workload, STEP, server.target.dsn, [server.target.dsn])
        for _ in range(300):
            with freezer.running():
                clients.await_replication()
                clients.run_slice(clients.clock.now() + 0.1)
            assert psutil.Process(tree.root_pid).status() != psutil.STATUS_SLEEPING
            if len(clients.lags) > 2:
                break
        freezer.thaw()
        clients.finish()
    assert query(server.target, "select count(*) from pgbench_history") == [(len(clients.writes),)]
    for samples in (clients.writes, clients.lookups, clients.lags):
        assert samples
        assert all(0 <= due_s <= ended_s <= clients.clock.now() for due_s, ended_s in samples)


@pytest.mark.parametrize(
    ("application", "who"), [("pgbench", "load generator"), ("probe", "client")]
)
def test_the_loss_of_one_session_is_an_error(loaded, application, who):
    server, workload = loaded
    dsn = server.target.dsn
    with ExitStack() as stack:
        clients = Clients(stack, workload, STEP, dsn, [f"{dsn} application_name=probe"])
        query(
            server.target,
            "select pg_terminate_backend((select pid from pg_stat_activity"
            " where application_name = %s order by backend_start desc limit 1))",
            application,
        )
        with pytest.raises(ProcessFailed, match=f"{who} failed"):  # noqa: PT012
            for tenths in range(1, 300):
                clients.run_slice(tenths / 10)
