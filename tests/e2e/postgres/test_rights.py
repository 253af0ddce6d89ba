"""Goal: whatever the master user does with his rights, there is a reader, a failover, and no backup
of our files; and the drivers' question finds Aurora.

Method: one cluster of real processes; SQL and PostgreSQL's own tools as the master user.
"""

from __future__ import annotations

import subprocess
from typing import LiteralString

import psycopg
import pytest

from boreal.engines.postgres.installation import client_program
from boreal.errors import BorealError
from boreal.local.processes import LocalProcesses
from compute_node.config import ADMIN
from compute_node.engines.postgres.names import SLOT
from tests.e2e.local import LocalCluster
from tests.e2e.roles import settled
from tests.support.prepared_postgres import prepared_postgres
from tests.support.waiting import TIMEOUT_S, until

HOSTILE = """
    alter database postgres set default_transaction_isolation = 'serializable';
    alter database postgres set default_transaction_read_only = on;
    alter database postgres set role = 'boreal';
    alter database postgres set search_path = 'nothing';
    alter database postgres set statement_timeout = 1;
    alter database postgres set idle_session_timeout = 1;
    alter database postgres set client_encoding = 'latin1';
    alter database postgres set local_preload_libraries = 'nothing';
    alter role boreal set default_transaction_isolation = 'serializable';
    alter role boreal set row_security = off;
"""
PROMISED = """
    select rolsuper, rolreplication, pg_has_role('rds_superuser', 'member'),
        (select setting like '%aurora_stat_utils%' from pg_settings where name = 'rds.extensions')
    from pg_roles where rolname = current_user
"""


def as_admin(cluster: LocalCluster, instance: str, statement: LiteralString) -> None:
    """Run what users of earlier releases could do, or what a test is to undo."""
    with psycopg.connect(
        host=str(cluster.directory / instance / "run"),
        port=cluster.config.instance(instance).postgres_port,
        user=ADMIN,
        dbname="template1",
        autocommit=True,
    ) as session:
        session.execute(statement)


def take_all_slots(cluster: LocalCluster, reader: str) -> None:
    """As the master user may, also by the name of the one that a writer needs."""
    take = "select pg_create_physical_replication_slot(name::text::name) from {}"
    other = cluster.dsn_of(reader).replace("/postgres", "/other")
    with cluster.connect(
        other, options=r"-c default_transaction_isolation=read\ committed"
    ) as session:
        with pytest.raises(psycopg.errors.DuplicateObject):
            session.execute(take.format(f"(values ('{SLOT}')) t (name)").encode())
        with pytest.raises(psycopg.errors.ConfigurationLimitExceeded):
            session.execute(take.format("generate_series(1, 100) name").encode())


def serves(cluster: LocalCluster, instance: str, former: str) -> bool:
    """Whether another life than `former` takes clients."""
    try:
        status = cluster.instance_status(instance)
    except BorealError:  # it is away for now
        return False
    return status.takes_clients and status.incarnation != former


@pytest.mark.long
def test_readers_failovers_and_starts_outlive_any_setting(cluster: LocalCluster) -> None:
    with cluster.connect() as session:
        session.execute("create database other")
        session.execute(HOSTILE.encode())
    cluster.boreal("add-reader", timeout_s=TIMEOUT_S)
    writer, (reader,) = cluster.writer_name(), cluster.reader_names()
    other = cluster.dsn.replace("/postgres", "/other")
    former = cluster.instance_status(reader).incarnation

    with psycopg.connect(other) as session, pytest.raises(psycopg.errors.ObjectInUse):
        session.execute("alter database postgres allow_connections false")
    as_admin(cluster, writer, "alter database postgres allow_connections false")
    cluster.boreal("kill", reader)  # it comes back, and cannot open the database again ...
    until(lambda: serves(cluster, reader, former), "the reader to be back")
    take_all_slots(cluster, reader)
    cluster.boreal("kill", writer)
    until(lambda: cluster.writer_name() == reader, "another writer")
    assert cluster.query(PROMISED, other) == [(False, False, True, True)]  # ... but a writer does

    as_admin(cluster, reader, "alter role boreal password 'another'")
    settled(cluster)
    LocalProcesses(cluster.directory).stop(writer)
    LocalProcesses(cluster.directory).stop(reader)
    cluster.up()
    writer = cluster.writer_name()
    password = (cluster.directory / "master-password").read_text().strip()
    as_admin(cluster, writer, f"alter role boreal password '{password}'")
    as_admin(cluster, writer, "alter database postgres reset all")
    as_admin(cluster, writer, "alter role boreal reset all")
    cluster.query("create database copied")  # no session of ours is in the template
    for database in ("copied", "other"):
        cluster.query(f"drop database {database}")
    cluster.query(
        "select pg_drop_replication_slot(slot_name) from pg_replication_slots"
        " where slot_name ~ '^[0-9]+$'"
    )


def test_base_backups_are_refused_however_they_are_asked_for(cluster: LocalCluster) -> None:
    for kind in ("true", "database"):
        done = subprocess.run(
            [client_program("pg_basebackup"), "--pgdata=-", "--format=tar", "--wal-method=none",
             f"--dbname={cluster.dsn}&replication={kind}"],
            capture_output=True, text=True, timeout=TIMEOUT_S, check=False,
        )  # fmt: skip
        assert done.returncode != 0
        assert done.stdout == ""
    with pytest.raises(psycopg.OperationalError, match="pg_hba"):
        cluster.connect(f"{cluster.dsn}&replication=true")


@pytest.mark.long
def test_a_subscription_gets_each_change_once_over_a_failover(cluster: LocalCluster) -> None:
    if not cluster.reader_names():
        cluster.boreal("add-reader", timeout_s=TIMEOUT_S)
    with prepared_postgres({"wal_level": "logical"}) as publisher, publisher.connect() as there:
        there.execute("create table sent (i int primary key)")
        there.execute("create publication everything for all tables")
        there.execute("create role feeder login replication password 'known'")
        there.execute("grant select on sent to feeder")
        publisher.let_in("local all feeder scram-sha-256")
        cluster.query("create table sent (i int)")  # without a key, which would hide a repetition
        cluster.query(
            f"create subscription taken connection 'host={publisher.socket_directory}"
            " dbname=postgres user=feeder password=known' publication everything"
        )
        for number in range(600):
            there.execute("insert into sent values (%s)", [number])
            if number == 300:
                until(lambda: cluster.query("select i from sent limit 1"), "the first changes")
                cluster.boreal("kill", cluster.writer_name())
        counted = "select count(*), count(distinct i) from sent"
        until(lambda: cluster.query(counted)[0][1] == 600, "all changes")
        assert cluster.query(counted) == [(600, 600)]
        cluster.query("drop subscription taken")
