"""Goal: a reader that skips redo shows no stale page and none from the future, also once promoted.

Method: the lab's versions workload on every instance of a cluster with small caches, across a kill
and a switchover; then its checkers, amcheck and `boreal verify`. This is the experiment
`cold-readers`, except that each phase lasts until enough has happened, not for a fixed time.
"""

from __future__ import annotations

from contextlib import ExitStack

import pytest

from lab.checkers import EXPECTATIONS
from lab.history import Outcome
from lab.result import VerdictStatus
from lab.server_crashes import crashes
from lab.sessions import once_applied, retrying
from lab.workloads.clients import Clients, final_reads
from lab.workloads.versions import Versions
from tests.e2e.local import local_cluster
from tests.e2e.roles import await_new_life, await_replay, settled
from tests.support.waiting import TIMEOUT_S, until

pytestmark = [pytest.mark.long, pytest.mark.safety]

_SMALL = ("--readers=1", "--cache-size=16MB", "--setting=shared_buffers=2MB")


def _await_operations(everyone, more):
    goals = [(each, each.progress.get(Outcome.OK, 0) + more) for each in everyone]
    until(
        lambda: all(each.progress.get(Outcome.OK, 0) >= goal for each, goal in goals),
        f"{more} more operations on each instance",
    )


def test_reads_on_cold_instances_across_promotions():
    workload, history = Versions(name="versions", options={"megabytes": 32}, seed=1), []
    with local_cluster(*_SMALL) as cluster:
        dsns = {name: cluster.dsn_of(name) for name in cluster.instances}
        retrying(cluster.dsn, workload.prepare, TIMEOUT_S)
        await_replay(cluster)
        everyone = [
            Clients(workload, dsn, clients=2, rate=150, timeout_s=TIMEOUT_S)
            for dsn in dsns.values()
        ]
        with ExitStack() as running:
            for clients in everyone:
                clients.start()
                running.callback(lambda clients=clients: history.extend(clients.stop()))
            _await_operations(everyone, 300)
            cluster.boreal("failover")
            settled(cluster)
            _await_operations(everyone, 200)
            writer = cluster.writer_name()
            life = cluster.instance_status(writer).incarnation
            cluster.boreal("kill", writer)
            await_new_life(cluster, writer, life)
            settled(cluster)
            _await_operations(everyone, 200)
        history += final_reads(workload, cluster.dsn, dsns)
        for name in ("pages-are-current", "redo-is-skipped"):
            verdict = EXPECTATIONS[name].judge(history)
            assert verdict.holds is VerdictStatus.PASSED, verdict
        retrying(cluster.dsn, lambda session: session.prepare_checks())
        checked = once_applied(cluster.dsn, dsns, lambda session: session.corruption())
        assert checked == dict.fromkeys(dsns, (3, []))
        cluster.boreal("verify")
        assert crashes(cluster.directory) == set()
