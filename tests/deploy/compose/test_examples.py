"""Goal: the examples of docs/compose-stack.md do what it says.

Method: they are read from the page, and run in bash. A `make compose-up` or `make compose-down`
that the fixture runs is left out.
"""

import json
import re

import pytest

from tests.deploy.compose.stack import await_containers, whole
from tests.deploy.manual import example, run_commands
from tests.support.ports import free_ports
from tests.support.waiting import until


def capacities(cluster, name):
    shown = json.loads(cluster.boreal("capacity", f"--cluster={name}", "--json"))
    return [each["capacity_acu"] or 0 for each in shown["instances"]]


def test_the_first_commands(running):
    _up, *commands, _down = example("boreal status --watch")
    said = run_commands(running.cluster, commands, {" --watch": ""})
    assert f"writer {running.cluster.writer()}" in said


@pytest.mark.long
def test_a_clone_without_the_runtime(running):
    cluster, (port,) = running.cluster, free_ports(1)
    clone, delete = example("make compose-clone")
    said = run_commands(cluster, [clone], {"54330": str(port)})
    try:
        (dsn,) = re.findall(r"^postgresql://\S+", said, re.MULTILINE)
        assert cluster.query("select count(*) > 0 from lab_background", dsn) == [(True,)]
    finally:
        run_commands(cluster, [delete])
    assert "dev" not in cluster.boreal("clusters")


@pytest.mark.long
def test_serverless_instances(running):
    cluster = running.cluster
    run_commands(cluster, example("BOREAL_CAPACITY=0.5:16"))
    until(lambda: min(capacities(cluster, "main")) >= 1, "the new minimum")
    cluster.boreal("capacity", "none")


@pytest.mark.long
@pytest.mark.expects("restart", "failover")
def test_zero_etl(running):
    assert "lab_background" in run_commands(running.cluster, example("boreal integration create"))
    running.cluster.boreal("integration", "drop", "--yes")


@pytest.mark.long
def test_break_it(running):
    run_commands(running.cluster, example("docker kill sn-3 sn-4"))
    running.progress()
    whole(running.cluster)


@pytest.mark.long
def test_a_clone_gets_a_serverless_reader(cluster):
    _up, *commands, drop = example("--db-instance-identifier dev-reader")
    run_commands(cluster, commands)
    until(lambda: list(map(bool, capacities(cluster, "dev"))) == [True, True], "two capacities")
    run_commands(cluster, [drop])
    await_containers(cluster)


@pytest.mark.long
def test_backups(cluster):
    *commands, restore = example("boreal backups retention")
    cluster.query("create table restored as select 1 as n")
    ((moment,),) = cluster.query("select (now() + '1 s')::timestamp(0)::text || ' UTC'")
    run_commands(cluster, commands)
    until(lambda: cluster.query(f"select now() > '{moment}'") == [(True,)], moment)
    cluster.query("drop table restored")
    said = run_commands(cluster, [restore], {"10 minutes ago": moment})  # the stack is younger
    port = int(re.findall(r":(\d+)/postgres", said)[0])
    assert cluster.query("select n from restored", cluster.dsn_at(port)) == [(1,)]
    cluster.boreal("drop", "shop", "--yes")
    cluster.boreal("backups", "retention", "0")
    await_containers(cluster)
