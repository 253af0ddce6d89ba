"""Goal: on Kubernetes no machine's loss stops Boreal, and clusters come and go by kubectl alone.

Method: kind's machines are containers, which are killed and started again while clients write down
every acknowledged commit (bench.ledger). `make kubernetes` prints how long writes stood still.
"""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from bench.ledger import SCHEMA, LedgerClient, longest_gap_s, lost
from tests.cluster.local import BOREAL, until
from tests.deploy.composed import REPOSITORY
from tests.deploy.docker_engine import docker, run
from tests.kubernetes.kind import (
    MACHINES,
    applied,
    apply,
    aws_account,
    boreal,
    kind_cluster,
    kubectl,
    main_dsn,
    names,
    query,
    whole,
)

pytestmark = [pytest.mark.kubernetes, pytest.mark.timeout(1800)]

_AWAY_S = 120.0
_WHOLE_S = 300.0


@pytest.fixture(scope="module")
def dsn() -> Iterator[str]:
    with kind_cluster():
        query(main_dsn(), "drop table if exists ledger")
        query(main_dsn(), SCHEMA)
        yield main_dsn()


@pytest.fixture
def client(dsn: str, request: pytest.FixtureRequest) -> Iterator[LedgerClient]:
    """Writes all the while. In the end everything that was acknowledged must be there."""
    number = abs(hash(request.node.name)) % 10_000
    with LedgerClient(dsn, number, patience_s=8, pause_s=0.01) as client:
        until(lambda: len(client.acks) > 10, _AWAY_S, "the first commits")
        yield client
    rows = query(dsn, f"select client, number from ledger where client = {number}")
    assert not lost(client.acks, {(int(a), int(b)) for a, b in rows})
    gap_s = longest_gap_s(client.acks, client.acks[0].acked_s)
    print(f"\n{request.node.name}: writes stood still for {gap_s:.1f} s at the most")


def progress(client: LedgerClient) -> None:
    """A commit is acknowledged that had not been asked for before."""
    count = len(client.acks)
    until(lambda: len(client.acks) > count + 1, _AWAY_S, "a commit")


def test_a_clone_comes_and_goes(dsn: str) -> None:
    query(dsn, "create table if not exists cloned as select 42 as n")
    with applied("dev", {"from": {"cluster": "main"}}) as clone:
        assert query(clone, "select n from cloned") == [(42,)]
        query(clone, "drop table cloned")
        assert query(dsn, "select n from cloned") == [(42,)]
        until(lambda: "Serving" in kubectl("get", "boreal"), _AWAY_S, "its state to be told")
    kinds = ("statefulsets", "deployments", "services", "pods")
    for kind in kinds:
        gone = lambda kind=kind: not [name for name in names(kind) if name.startswith("dev-")]  # noqa: E731
        until(gone, _AWAY_S, f"its {kind} to end")
    assert "dev" not in boreal("clusters").split()


def test_a_new_cluster_rests_and_wakes(dsn: str) -> None:
    with applied("second", {"instances": 2, "settings": {"work_mem": "7MB"}}) as second:
        query(second, "create table own as select 1 as n")
        assert query(second, "show work_mem") == [("7MB",)]
        kubectl("scale", "borealcluster/second", "--replicas=0")
        until(lambda: "Resting" in kubectl("get", "boreal"), _AWAY_S, "it to rest")
        until(lambda: not _instances("second"), _AWAY_S, "its instances to end")
        kubectl("scale", "borealcluster/second", "--replicas=1")
        assert query(second, "select n from own") == [(1,)]


def _instances(cluster: str) -> set[str]:
    return {name for name in names("pods") if name.startswith(f"{cluster}-db-")}


def test_awss_tools_work(dsn: str) -> None:
    with aws_account() as account:

        def described() -> dict[str, Any] | None:
            (found,) = account.aws("rds describe-db-clusters")["DBClusters"]
            return found if len(found["DBClusterMembers"]) == 3 else None

        found = until(described, _AWAY_S, "all instances to be known")
        assert found["Endpoint"] == "boreal-writer.boreal.svc"
        answer = account.aws(
            f"rds-data execute-statement --resource-arn {found['DBClusterArn']} "
            f"--secret-arn '{found['MasterUserSecret']['SecretArn']}' --sql 'select 1'"
        )
        assert answer["records"] == [[{"longValue": 1}]]


def test_what_makes_no_sense_is_refused(dsn: str) -> None:
    with pytest.raises(subprocess.CalledProcessError):
        apply("main", {})
    apply("late", {"from": {"cluster": "main", "at": "soon"}})
    until(lambda: "no moment" in kubectl("get", "boreal", "--output=yaml"), _AWAY_S, "the reason")
    kubectl("delete", "borealcluster", "late", "--timeout=60s")


@pytest.mark.parametrize("machine", MACHINES)
def test_a_machine_dies_and_comes_back(client: LedgerClient, machine: str) -> None:
    until(whole, _WHOLE_S, "everything to be whole")
    progress(client)
    docker("kill", machine)
    try:
        progress(client)
    finally:
        docker("start", machine)
    until(whole, _WHOLE_S, "everything to be whole again")


def test_a_machine_never_comes_back(client: LedgerClient) -> None:
    until(whole, _WHOLE_S, "everything to be whole")
    kubectl("set", "env", "deployment/operator", "BOREAL_REPLACE_AFTER=15s")
    machine = MACHINES[-1]
    docker("kill", machine)
    try:
        kubectl("delete", "node", machine)
        progress(client)
        until(whole, _WHOLE_S, "everything to be whole elsewhere")
        # Some builds of etcd have no option to join the others.
        joins = "initial-cluster-state" in kubectl("exec", "etcd-0", "--", "etcd", "--help")
        for workload in ("sn", "control", *(("etcd",) if joins else ())):
            kubectl("rollout", "status", f"statefulset/{workload}", "--timeout=170s")
    finally:
        docker("start", machine)
        kubectl("set", "env", "deployment/operator", "BOREAL_REPLACE_AFTER=1h")


def test_instances_are_updated_one_by_one(client: LedgerClient) -> None:
    kubectl("rollout", "restart", "statefulset/db")
    kubectl("rollout", "status", "statefulset/db", "--timeout=600s", timeout_s=620)
    progress(client)


def test_an_experiment_is_run_against_it(dsn: str, tmp_path: Path) -> None:
    until(whole, _WHOLE_S, "the cluster to be whole")
    file = REPOSITORY / "tests/lab/in-containers.yaml"
    options = ("--against=kubernetes", f"--report={tmp_path}/report.html")
    told = run(
        [BOREAL, "experiment", "run", str(file), *options],
        timeout_s=_WHOLE_S,
        environment={"XDG_STATE_HOME": str(tmp_path)},
    )
    assert "4 of 4 faults hit" in told
