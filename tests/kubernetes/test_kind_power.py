"""Goal: a node's power loss costs no acknowledged commit, and service resumes without the node.

Method: a PostgreSQL and a MySQL cluster each have a ledger client and a prober, which connect
through the writer's Service. The stalls are printed, not asserted.
"""

import time
from collections import Counter
from contextlib import ExitStack
from datetime import UTC, datetime

import pytest

from lab.sessions import engine_of
from tests.kubernetes import kind
from tests.kubernetes.prober import Prober
from tests.support.waiting import until

pytestmark = [pytest.mark.kubernetes, pytest.mark.timeout(1800)]

MYSQL_CLUSTER = "power"


@pytest.fixture(scope="module")
def clusters(dsn):
    """The connection string of each cluster, by name."""
    with kind.applied(MYSQL_CLUSTER, {"engine": "mysql", "instances": 2}) as mysql:
        kind.query(mysql, "select 1")
        wait_healthy()
        yield {"main": dsn, MYSQL_CLUSTER: mysql}


def wait_healthy():
    kind.wait_healthy()
    until(lambda: kind.is_healthy(MYSQL_CLUSTER, 2), "MySQL's writer and reader")


def describe_pods(node, clusters):
    statuses = [kind.status(name) for name in clusters]
    roles = {each["writer"]: " (writer)" for each in statuses}
    roles[statuses[0]["control"]["host"]] = " (leader)"
    return ", ".join(pod + roles.get(pod, "") for pod, at in kind.placement().items() if at == node)


def cut_power(node, clusters):
    print(f"\n{node} runs {describe_pods(node, clusters)}")
    with ExitStack() as writing, ExitStack() as outage:
        ledgers = {
            engine_of(dsn): writing.enter_context(kind.ledger(dsn)) for dsn in clusters.values()
        }
        probers = {engine_of(dsn): outage.enter_context(Prober(dsn)) for dsn in clusters.values()}
        print(f"  power off at {datetime.now(UTC).time()} UTC")
        cut_s = time.monotonic()
        with kind.powered_off(node):
            for ledger in ledgers.values():
                ledger.progress(5)
            writable_s = time.monotonic()
            until(
                lambda: all(each.is_steady(writable_s) for each in probers.values()), "connections"
            )
            outage.close()
            for engine, prober in probers.items():
                ledgers[engine].progress()
                stall_s = ledgers[engine].longest_stall_s(cut_s)
                print(
                    f"  {engine}: longest write stall {stall_s:.1f} s,"
                    f" new connections back after {prober.outage_s():.1f} s"
                )
                for error, count in Counter(prober.errors()).items():
                    print(f"    {count} failed: {error}")
            boot_s = time.monotonic()
        wait_healthy()
    for engine, ledger in ledgers.items():
        print(
            f"  {engine}: none of {len(ledger.commits)} commits lost;"
            f" longest stall while the node rejoined {ledger.longest_stall_s(boot_s):.1f} s"
        )


@pytest.mark.parametrize("index", range(3), ids=["worker1", "worker2", "worker3"])
def test_a_node_loses_power(clusters, index):
    cut_power(kind.workers()[index], clusters)


def test_the_writers_and_the_leader_lose_power_together(clusters):
    nodes = kind.placement()
    instances = {
        cluster: {nodes[row["name"]]: row["name"] for row in kind.status(cluster)["compute"]}
        for cluster in clusters
    }

    def move_leader():
        leader = kind.status()["control"]["host"]
        if all(nodes[leader] in by_node for by_node in instances.values()):
            return nodes[leader]
        kind.kubectl("delete", "pod", leader)
        kind.wait_healthy()
        return None

    node = until(move_leader, "a leader on a node with an instance of each cluster")
    for cluster, by_node in instances.items():
        if kind.status(cluster)["writer"] != by_node[node]:
            kind.boreal("failover", f"--cluster={cluster}", f"--target={by_node[node]}")
    wait_healthy()
    pods = describe_pods(node, clusters)
    assert (pods.count("(writer)"), pods.count("(leader)")) == (2, 1), pods
    cut_power(node, clusters)
