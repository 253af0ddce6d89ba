"""Goal: on real kubelets an idle cluster loses its pods, and a connection brings them back.

Method: a BorealCluster with a minimum capacity of 0, and a client that does not retry.
"""

import psycopg
import pytest

from tests.kubernetes.kind import applied, apply, kubectl, names, query
from tests.support.waiting import until

pytestmark = pytest.mark.kubernetes


def test_a_clone_pauses_and_resumes(dsn: str) -> None:
    spec = {"from": {"cluster": "main"}, "capacity": {"min": 0, "max": 2}}
    with applied("idle", spec) as clone:
        query(clone, "create unlogged table kept as select 1")
        apply("idle", spec | {"pauseAfterSeconds": 3})
        until(lambda: "Paused" in kubectl("get", "borealcluster/idle"), "the pause")
        until(lambda: "idle-db-1-0" not in names("pods"), "its pod to end")
        kubectl("wait", "--for=condition=Ready", "borealcluster/idle")
        with psycopg.connect(clone) as connection:
            assert connection.execute("table kept").fetchall() == [(1,)]
