"""Goal: Aurora's fault injection queries take effect, and only for those who may ask."""

from __future__ import annotations

from functools import partial

import pymysql
import pytest

from tests.e2e.mysql.cluster import rows
from tests.e2e.roles import await_new_life, settled
from tests.support.waiting import until

READERS = 1
RECEIVER = "select service_state from performance_schema.replication_connection_status"


def simulate(cluster, percent, fault):
    cluster.run(f"alter system simulate {percent} percent {fault} for interval 1 hour;")


@pytest.mark.long
def test_a_replica_gets_nothing_for_a_while(cluster):
    (reader,) = cluster.reader_names()
    at_reader = partial(cluster.query, dsn=cluster.dsn_of(reader))
    cluster.run("create table seen (n int primary key)")
    cluster.await_replay()
    incarnation, executed = cluster.instance_status(reader).incarnation, cluster.gtids()

    simulate(cluster, 100, f'READ REPLICA FAILURE /* whom: */ TO "{reader}"')
    assert cluster.gtids() == executed
    until(
        lambda: cluster.query_hidden(RECEIVER, cluster.dsn_of(reader)) == [("OFF",)], "the failure"
    )
    cluster.run("insert into seen values (1)")
    until(lambda: cluster.instance_status(reader).replay_lag_us > 1_200_000, "lag")
    assert at_reader("select count(*) from seen") == [(0,)]

    simulate(cluster, 0, "read replica failure to all")
    cluster.await_replay()
    assert cluster.instance_status(reader).incarnation == incarnation


@pytest.mark.long
def test_a_disk_fails_and_another_is_congested(cluster):
    def links():
        cluster.run("insert into written values ()")
        return {each.node: each for each in cluster.instance_status(cluster.writer_name()).links}

    def are_impaired():
        now = links()
        return now["sn-1"].state != "streaming" and now["sn-6"].ack_p99_us >= 300_000

    def are_well():
        return {each.state for each in links().values()} == {"streaming"}

    cluster.run("create table written (id serial primary key)")
    for percent, condition in ((100, are_impaired), (0, are_well)):
        simulate(cluster, percent, "disk failure")
        simulate(cluster, percent, "disk congestion between 400 and 500 milliseconds node 5")
        until(condition, f"the links to show {percent} %")


def test_what_makes_no_sense_or_is_not_allowed_is_refused(cluster):
    hour = "for interval 1 hour"
    for text, why in {
        "crash disk": "say CRASH",
        "crash '\u00e4'": "say CRASH",
        "crash " + "x" * 2000: "SQL syntax",
        f"simulate 101 percent disk failure {hour}": "0 to 100 percent",
        "simulate 1 percent disk failure for interval 1 week": "to 1 DAY",
        f"simulate 1 percent disk failure in disk 6 {hour}": "index is 0 to 5",
        f"simulate 1 percent disk congestion between 2 and 1 milliseconds {hour}": "least first",
        f"simulate 1 percent read replica failure to 'db-9' {hour}": "no instance db-9",
    }.items():
        with pytest.raises(pymysql.Error, match=why):
            cluster.run(f"alter system {text}")
    with (
        cluster.connect(cluster.reader_dsn) as session,
        pytest.raises(pymysql.Error, match="ask there"),
    ):
        rows(session, f"alter system simulate 1 percent disk failure {hour}")
    cluster.run("create user stranger identified by 'x'", "grant all on boreal.* to stranger")
    with (
        cluster.connect(user="stranger", password="x") as session,
        pytest.raises(pymysql.Error, match="Access denied"),
    ):
        rows(session, "alter system crash")
    cluster.run("drop user stranger", "do 'other', 1")


@pytest.mark.expects("restart")
@pytest.mark.parametrize("kind", ["", pytest.param("NODE", marks=pytest.mark.long)])
def test_a_crashed_writer_restarts_in_place(cluster, kind):
    name = cluster.writer_name()
    former = cluster.instance_status(name).incarnation
    with (
        cluster.connect(cluster.dsn_of(name)) as session,
        pytest.raises(pymysql.Error, match="2013"),
    ):
        rows(session, f"ALTER SYSTEM CRASH {kind}")
    await_new_life(cluster, name, former)
    assert settled(cluster).writer == name
