"""Goal: `kubectl exec deploy/aws -- boreal` has SQL, logs and verify, under the network policies.

Method: real kubelets (kind.py), with `main` and a further MySQL cluster.
"""

import subprocess

import pytest

from tests.kubernetes import kind
from tests.support.waiting import until

pytestmark = [pytest.mark.kubernetes, pytest.mark.usefixtures("dsn")]

_BOREAL = ("exec", "deploy/aws", "--", "boreal")


def boreal(*words):
    return kind.kubectl(*_BOREAL, *words)


def test_sql_and_verify_on_main():
    kind.wait_healthy()
    assert f":{kind.password()}@boreal-writer.boreal.svc:5432/" in boreal("dsn")
    assert boreal("psql", "--reader", "-Atc", "select 7").strip() == "7"
    assert "2  readers compared" in boreal("verify")


def test_logs_are_those_of_the_pod():
    assert '"process": "sn-2' in boreal("logs", "sn-2", "--lines=1")
    assert "control plane serves" in boreal("logs", "control", "--lines=1000000")
    # The end of kubectl would not end the command in the pod.
    follow = ("exec", "deploy/aws", "--", "timeout", "120", "boreal", "logs", "db-1", "-fn1")
    with subprocess.Popen([*kind.KUBECTL, *follow], stdout=subprocess.PIPE, text=True) as following:
        try:
            assert following.stdout.readline()
            boreal("psql", "--instance=db-1", "-c", "do $$ begin raise log 'followed'; end $$")
            assert any("followed" in line for line in following.stdout)
        finally:
            following.terminate()


def test_a_further_mysql_cluster():
    with kind.applied("verbs", {"engine": "mysql", "instances": 2}):
        until(lambda: kind.is_healthy("verbs", 2), "both instances to serve")
        boreal("mysql", "--cluster=verbs", "-e", "create table items (n int primary key)")
        assert "1  readers compared" in boreal("verify", "--cluster=verbs")
        assert '"process": "verbs-db-2"' in boreal("logs", "--cluster=verbs", "db-2")
