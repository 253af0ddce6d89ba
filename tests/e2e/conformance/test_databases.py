"""The system databases are Aurora's: `rdsadmin` is listed and closed."""

from __future__ import annotations

import psycopg
import pytest
from psycopg import errors

from tests.e2e.conformance.clusters import MASTER, PASSWORD

OWNERS = """select datname, pg_get_userbyid(datdba), datallowconn, datacl::text from pg_database
    where datname in ('postgres', 'rdsadmin', 'template0', 'template1') order by 1"""


@pytest.mark.conforms
def test_the_databases_have_the_owners_and_privileges_of_auroras(aurora):
    assert aurora.query(OWNERS) == [
        ("postgres", MASTER, True, None),
        ("rdsadmin", "rdsadmin", True, "{rdsadmin=CTc/rdsadmin}"),
        ("template0", "rdsadmin", False, "{=c/rdsadmin,rdsadmin=CTc/rdsadmin}"),
        ("template1", MASTER, True, f"{{=c/{MASTER},{MASTER}=CTc/{MASTER}}}"),
    ]


@pytest.mark.parametrize("reader", [False, True])
@pytest.mark.conforms
def test_a_login_to_rdsadmin_is_rejected(aurora, reader):
    rejected = r'pg_hba.conf rejects connection for host .* database "rdsadmin", SSL encryption'
    with pytest.raises(psycopg.OperationalError, match=rejected):
        aurora.connect(dbname="rdsadmin", reader=reader)


def test_with_the_opt_out_rdsadmin_is_a_name_like_any_other(plain):
    plain.query("create database rdsadmin")
    plain.connect(dbname="rdsadmin").close()
    plain.query("drop database rdsadmin")


@pytest.mark.conforms
def test_only_a_monitoring_role_gets_the_size_of_rdsadmin(aurora):
    sizes = "select min(pg_database_size(oid)) > 0 from pg_database"
    assert aurora.query(sizes) == [(True,)]
    aurora.query(f"create role sizer login password '{PASSWORD}'")
    with (
        aurora.connect(user="sizer") as session,
        pytest.raises(errors.InsufficientPrivilege, match="denied for database rdsadmin"),
    ):
        session.execute(sizes)


@pytest.mark.parametrize(
    ("statement", "error"),
    [
        ("drop database rdsadmin", errors.InsufficientPrivilege),
        ("alter database rdsadmin rename to mine", errors.InsufficientPrivilege),
        ("alter database rdsadmin allow_connections false", errors.InsufficientPrivilege),
        ("alter database rdsadmin owner to current_user", errors.InsufficientPrivilege),
        ("create database mine template rdsadmin", errors.InsufficientPrivilege),
        ("drop database template1", errors.WrongObjectType),
        ("alter database template1 is_template false", errors.ObjectInUse),
        ("alter database template1 is_template default", errors.ObjectInUse),
        ("alter database template1 allow_connections false", errors.ObjectInUse),
        ("alter database template1 rename to mine", errors.ObjectInUse),
    ],
)
def test_the_master_user_cannot_remove_a_system_database(aurora, statement, error):
    with pytest.raises(error):
        aurora.query(statement)


def test_the_master_user_can_change_template1(aurora):
    with aurora.connect(dbname="template1") as session, session.transaction(force_rollback=True):
        session.execute("create table inherited (id int)")
        session.execute("alter database template1 is_template true connection limit 5")
