"""Goal: with two endpoint pods a cluster pauses only when neither has a session, and no connection
through either is rejected, whenever it comes.

Method: the shared installation (installation.py). Clients connect to single pods, and never retry.
"""

import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import psycopg
import pytest

from boreal.errors import NotNow
from boreal.rpc.generated.catalog_pb2 import ClusterSpec, ClusterState
from tests.support.waiting import until


def connect(k8s, pod):
    password = (k8s.secrets / "master-password").read_text().strip()
    login = {"user": "boreal", "password": password, "dbname": "postgres"}
    host = k8s.node.address(f"pod/{pod}")
    return psycopg.connect(host=host, port=5432, autocommit=True, **login)


def listens(k8s, pod):
    with socket.socket() as probe:
        return probe.connect_ex((k8s.node.address(f"pod/{pod}"), 5432)) == 0


def await_entry(k8s, done):
    """A watch, because polling would miss the moment before the pods stop."""

    async def watch(catalog):
        return await catalog.wait((await catalog.get("main")).spec, done, "main")

    return k8s.catalog(watch)


def await_pause(k8s):
    await_entry(k8s, lambda entry: entry.state.phase == ClusterState.PAUSED)
    assert not k8s.pods("db-")


@pytest.fixture
def endpoints(k8s):
    """The names of two endpoint pods of `main`. The test may set its auto-pause."""
    k8s.kubectl("scale", "deployment/endpoints", "--replicas=2")
    k8s.kubectl("rollout", "status", "deployment/endpoints")
    yield list(k8s.pods("endpoints-"))
    k8s.update("main", lambda spec: spec.ClearField("pause_after_s"))
    k8s.kubectl("scale", "deployment/endpoints", "statefulset/db", "--replicas=1")
    k8s.wait_serving("main", "db-1")


@pytest.mark.expects("restart", "failover")
@pytest.mark.long
def test_main_pauses_and_resumes_behind_two_endpoint_pods(k8s, endpoints):
    def next_value(pod):
        with connect(k8s, pod) as connection:
            return connection.execute("select nextval('paused')").fetchone()[0]

    with connect(k8s, endpoints[0]) as session:
        session.execute("create sequence paused")
        before = k8s.update("main", lambda spec: setattr(spec, "pause_after_s", 1)).spec
        with pytest.raises(NotNow, match="connections still reach db-1"):
            k8s.update("main", lambda spec: setattr(spec, "power", ClusterSpec.PAUSED))
        k8s.node.kill(endpoints[1])  # it comes back, and knows of no session
        until(lambda: listens(k8s, endpoints[1]), "the restart")
        session.execute("select pg_sleep(3)")
        assert k8s.entries()["main"].spec.generation == before.generation

    # One of the two did not make this pause, and the instance has yet to get its signal.
    await_entry(k8s, lambda entry: entry.spec.power == ClusterSpec.PAUSED)
    with ThreadPoolExecutor() as threads:
        assert sorted(threads.map(next_value, endpoints)) == [1, 2]

    with closing(connect(k8s, endpoints[0])):
        k8s.node.held.add(endpoints[0])
        k8s.node.kill(endpoints[0])  # it stays down
        await_pause(k8s)
    k8s.node.held.clear()
    # The fixture then resumes it by `kubectl scale`.
