"""Goal: the role and the slot of an integration survive what users do to a PostgreSQL cluster.

Method: one integration lives through a role's grants and a killed writer, with TLS required.
tests/integration/warehouse/postgres has the cases that need no fleet.
"""

from __future__ import annotations

import psycopg
import pytest

from tests.e2e.zero_etl.replicated import kill_writer, replicated
from tests.support.waiting import until

_SLOTS = "select slot_name, restart_lsn from pg_replication_slots where slot_type = 'logical'"


@pytest.fixture
def source(postgres):
    yield postgres
    postgres.query("grant connect on database postgres to public")


def test_it_continues_after_a_restart(source, account):
    source.query("create table t (id int primary key); insert into t values (1)")
    with replicated(account, source, "pg-source") as warehouse:
        warehouse.catch_up()
        source.query("grant rds_iam to boreal_integration")
        source.query("revoke connect on database postgres from public")
        with pytest.raises(psycopg.OperationalError, match="password authentication failed"):
            source.connect(user="boreal_integration")

        kill_writer(source)
        source.query("insert into t values (2)")
        warehouse.catch_up()
        assert warehouse.sql("select id from t order by id") == [(1,), (2,)]
    until(lambda: not source.query(_SLOTS), "the slot to be gone")
