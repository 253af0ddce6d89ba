"""Aurora's parameters are in pg_settings, and rds.allowed_extensions has its effect.

Uses a bootstrapped PostgreSQL with the extension.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress

import psycopg
import pytest

from aws_api.engines.no_effect import PARAMETERS, STORED_IN_POSTGRES
from boreal.engines import POSTGRES
from compute_node.config import MASTER
from tests.support.prepared_postgres import PreparedPostgres, prepared_postgres
from tests.support.waiting import until

_CHOSEN = {
    "rds.log_retention_period": "1440",
    "rds.adaptive_autovacuum": "0",
    "boreal.apg_ccm_enabled": "1",
}
_SHOWN = """select current_setting('rds.log_retention_period'),
    current_setting('rds.adaptive_autovacuum'), current_setting('apg_ccm_enabled')"""


@pytest.fixture(scope="module")
def postgres() -> Iterator[PreparedPostgres]:
    with prepared_postgres(_CHOSEN) as server:
        yield server


def test_the_parameters_of_a_group_are_settings(postgres: PreparedPostgres) -> None:
    with postgres.connect(user=MASTER) as master:
        names = {name for (name,) in master.execute("select name from pg_settings")}
        assert PARAMETERS[POSTGRES].keys() - names <= STORED_IN_POSTGRES.keys()
        assert master.execute(_SHOWN).fetchone() == ("1440", "off", "on")


def test_a_session_sets_only_those_that_it_can_set_on_aurora(postgres: PreparedPostgres) -> None:
    with postgres.connect(user=MASTER) as master:
        master.execute("set apg_plan_mgmt.use_plan_baselines = on")
        with pytest.raises(psycopg.errors.CantChangeRuntimeParam):
            master.execute("set rds.log_retention_period = '3 days'")


def test_only_the_allowed_extensions_can_be_created(postgres: PreparedPostgres) -> None:
    def allow(names: str) -> None:
        with postgres.connect() as admin:
            admin.execute(f"alter system set rds.allowed_extensions = '{names}'".encode())
            admin.execute("select pg_reload_conf()")
        shown = "show rds.allowed_extensions"
        until(lambda: master.execute(shown).fetchone() == (names,), "the reload")

    with pytest.raises(psycopg.OperationalError, match="cannot be changed now"):
        postgres.connect(user=MASTER, options="-c rds.allowed_extensions=*")
    with postgres.connect(user=MASTER) as master:
        allow("citext, earthdistance")
        with pytest.raises(psycopg.errors.CantChangeRuntimeParam):
            master.execute("set rds.allowed_extensions = '*'")
        master.execute("create extension citext")
        for name, refused in (("hstore", "hstore"), ("earthdistance cascade", "cube")):
            with pytest.raises(psycopg.errors.InsufficientPrivilege, match=f'"{refused}"'):
                master.execute(f"create extension {name}".encode())
        allow("hstore")
        master.execute("create extension hstore; drop extension citext")


def test_an_md5_password_logs_in_unless_only_scram_is_accepted(postgres: PreparedPostgres) -> None:
    def can_log_in(user: str) -> bool:
        with suppress(psycopg.OperationalError), postgres.connect(user=user, password="secret"):
            return True
        return False

    with postgres.connect() as admin:
        admin.execute("create role recent login password 'secret'")
        admin.execute("set password_encryption = md5; create role former login password 'secret'")
        postgres.let_in("local all recent,former md5")
        assert can_log_in("former")
        admin.execute("alter system set rds.accepted_password_auth_method = scram")
        admin.execute("select pg_reload_conf()")
    until(lambda: not can_log_in("former"), "the reload")
    assert can_log_in("recent")
