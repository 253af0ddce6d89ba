"""What the tests of major upgrades and of blue/green deployments share."""

from __future__ import annotations

import json
from contextlib import contextmanager

from lab.workloads.ledger_run import LedgerRun
from tests.support.waiting import until


def major_of(cluster, dsn=None):
    ((number,),) = cluster.query("show server_version_num", dsn, across_restarts=True)
    return int(number) // 10_000


@contextmanager
def writing(cluster):
    """Clients commit before and after the block, and nothing of it may be lost."""
    with LedgerRun(cluster.dsn, clients=2, rate=20, timeout_s=5) as ledger:
        ledger.progress()
        yield ledger
        ledger.progress(3)
    violations = ledger.violations(one_history=False)
    assert not violations, violations


def deployment(cluster):
    (found,) = json.loads(cluster.boreal("blue-green list", "--json"))
    return found


def kill(fleet, cluster, victim):
    """kill -9 of the control plane, which is then started again, or of the cluster's writer."""
    if victim == "control":
        fleet.boreal("kill", "control")
        fleet.boreal("restart", "control")
    else:
        cluster.boreal("kill", "db-1", check=False)  # it may be between two runs


def changed(read, last):
    """Wait until `read` returns something else than `last`, and return that."""
    return until(lambda: [now] if (now := read()) != last else None, "the next step")[0]
