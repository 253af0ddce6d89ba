"""Goal: the role and the slot of an integration survive what users do to a PostgreSQL cluster.

Method: one integration lives through enforced TLS, a role's grants, a killed writer and the loss of
its slot. tests/integration/warehouse/postgres has the cases that need no fleet.
"""

from __future__ import annotations

import psycopg
import pytest

from tests.e2e.zero_etl.replicated import replicated
from tests.support.waiting import until

pytestmark = pytest.mark.zero_etl

_SLOTS = "select slot_name, restart_lsn from pg_replication_slots where slot_type = 'logical'"


def test_it_continues_after_a_restart_and_starts_again_without_its_slot(create, account):
    source = create("pg-source", "--from=main", verb="clone")
    source.boreal("settings", "rds.force_ssl=1")
    source.query("create table t (id int primary key); insert into t values (1)")
    with replicated(account, source, "pg-source") as warehouse:
        warehouse.catch_up()
        source.query("grant rds_iam to boreal_integration")
        source.query("revoke connect on database postgres from public")
        with pytest.raises(psycopg.OperationalError, match="password authentication failed"):
            source.connect(user="boreal_integration")

        source.boreal("kill", source.writer_name())
        source.query("insert into t values (2) on conflict do nothing")
        warehouse.catch_up()
        assert warehouse.sql("select id from t order by id") == [(1,), (2,)]

        ((slot, _),) = source.query(_SLOTS)
        until(lambda: _drop_slot(source, slot), "the slot to be dropped")
        source.query("insert into t values (3)")
        warehouse.catch_up()
        assert warehouse.sql("select id from t order by id") == [(1,), (2,), (3,)]
    until(lambda: not source.query(_SLOTS), "the slot to be gone")


def _drop_slot(source, slot):
    statement = (
        "select pg_terminate_backend(active_pid, 5000), pg_drop_replication_slot(slot_name)"
        " from pg_replication_slots where slot_name = %s"
    )
    try:
        with source.connect() as session:
            return session.execute(statement, (slot,)).fetchall()
    except psycopg.errors.ObjectInUse:
        return None
