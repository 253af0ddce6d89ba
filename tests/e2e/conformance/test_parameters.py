"""A server runs with the parameters that the AWS API reports.

Method: every parameter that a group describes is compared with the server's pg_settings.
"""

from __future__ import annotations

import psycopg
import pytest

from boreal.engines import formulas
from boreal.engines.differences.postgres_defaults import DEFAULTS
from boreal.system.memory import memory_limit_bytes
from tests.e2e import rds as calls
from tests.support.waiting import until

_SETTINGS = "select lower(name), setting, vartype from pg_settings"
_FLAGS = {"0": "off", "1": "on"}
_PRELOADED_BY_A_GROUP = ("auto_explain.", "cron.", "pg_hint_plan.", "pg_partman_bgw.", "pgaudit.")
_CREATE_SLOT = "select 1 from pg_create_logical_replication_slot('changes', 'pgoutput')"
_SLOTS = "select slot_name from pg_replication_slots where slot_type = 'logical'"


def _values(parameters):
    return {x["ParameterName"]: x["ParameterValue"] for x in parameters if "ParameterValue" in x}


def _reported(rds, group):
    pages = rds.get_paginator("describe_db_cluster_parameters").paginate(
        DBClusterParameterGroupName=group
    )
    return _values(pages.search("Parameters"))


def _as_shown(name, value, kind):
    """The value of a group's parameter as pg_settings has it on a db.r6g.large."""
    if kind == "bool":
        return _FLAGS.get(value, value)
    if not formulas.is_formula(value):
        return value
    number = formulas.evaluate(value, memory_bytes=16 << 30, cpus=2)
    return str(min(number, memory_limit_bytes() >> 20) if name == "max_connections" else number)


def _mismatches(cluster, reported):
    """The reported and the actual value of each parameter for which they differ."""
    with cluster.connect() as session:
        session.execute("begin")  # rolled back: the extensions only define their settings
        session.execute("create extension if not exists pg_trgm")
        session.execute("create extension if not exists vector")
        session.execute("do $$ begin perform show_trgm('a'), '[1]'::vector; end $$")
        rows = session.execute(_SETTINGS).fetchall()
        session.execute("rollback")
    actual = {name: value for name, value, _ in rows}
    kinds = {name: kind for name, _, kind in rows}
    # The first library is Boreal's own, as rdsutils is on Aurora.
    actual["shared_preload_libraries"] = ",".join(
        actual["shared_preload_libraries"].split(", ")[1:]
    )
    return {
        name: (value, actual.get(name))
        for name, value in reported.items()
        if _as_shown(name, value, kinds.get(name)) != actual.get(name)
        and not name.startswith(_PRELOADED_BY_A_GROUP)
    }


@pytest.mark.parametrize("mode", [pytest.param("aurora", marks=pytest.mark.conforms), "plain"])
def test_the_server_has_every_value_of_the_default_group(request, clusters, major, mode):
    cluster, rds = request.getfixturevalue(mode), clusters.rds
    family = {"DBParameterGroupFamily": f"aurora-postgresql{major}"}
    group = f"default.aurora-postgresql{major}"
    reported = _reported(rds, group)
    opt_out = {"boreal.like_aurora": ("1", "off")} if mode == "plain" else {}
    assert _mismatches(cluster, reported) == opt_out
    auroras = {(x.name, x.value) for x in DEFAULTS if x.from_major <= major}
    assert auroras <= reported.items()
    assert {"max_connections", "max_prepared_transactions", "wal_level"} <= reported.keys()

    pages = rds.get_paginator("describe_db_parameters").paginate(DBParameterGroupName=group)
    of_instances = _values(pages.search("Parameters"))
    assert of_instances.items() < reported.items()
    assert {"max_connections", "rds.force_ssl"} & of_instances.keys() == {"max_connections"}
    for call, expected in (
        ("describe_engine_default_cluster_parameters", reported),
        ("describe_engine_default_parameters", of_instances),
    ):
        pages = rds.get_paginator(call).paginate(**family, MaxRecords=100)
        assert _values(pages.search("EngineDefaults.Parameters")) == expected


@pytest.mark.parametrize("mode", [pytest.param("aurora", marks=pytest.mark.conforms), "plain"])
@pytest.mark.usefixtures("major")
def test_aurora_has_neither_logical_decoding_nor_prepared_transactions(request, mode):
    cluster = request.getfixturevalue(mode)
    temporary_slot = "select 1 from pg_create_logical_replication_slot('t', 'pgoutput', true)"
    two_phases = ("begin", "prepare transaction 'by default'", "commit prepared 'by default'")
    for statements in ((temporary_slot,), two_phases):
        with (
            cluster.connect() as session,
            pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState),
        ):
            list(map(session.execute, statements))


@pytest.mark.conforms
def test_aurora_needs_tls_from_version_17(aurora):
    if aurora.major < 17:
        aurora.connect(sslmode="disable").close()
    else:
        with pytest.raises(psycopg.OperationalError, match="no encryption"):
            aurora.connect(sslmode="disable")


def _set(rds, group, values):
    rds.modify_db_cluster_parameter_group(
        DBClusterParameterGroupName=group,
        Parameters=[
            {"ParameterName": name, "ParameterValue": value, "ApplyMethod": "pending-reboot"}
            for name, value in values.items()
        ],
    )


def _await_setting(cluster, name, value, *, reader=False):
    query = f"select current_setting('{name}'), pg_is_in_recovery()"
    until(
        lambda: cluster.query(query, reader=reader, across_restarts=True) == [(value, reader)],
        f"{name} to be {value}",
    )


def _writer_of(cluster):
    members = calls.available(cluster.rds, cluster.name)["DBClusterMembers"]
    return next(each["DBInstanceIdentifier"] for each in members if each["IsClusterWriter"])


def _reboot_with(cluster, logical_replication, wal_level):
    """Change the parameter and reboot only the writer. The reader must follow by itself."""
    _set(cluster.rds, cluster.name, {"rds.logical_replication": logical_replication})
    cluster.rds.reboot_db_instance(DBInstanceIdentifier=_writer_of(cluster))
    _await_setting(cluster, "wal_level", wal_level)
    _await_setting(cluster, "wal_level", wal_level, reader=True)


def _with_own_group(clusters, name, major, **options):
    clusters.rds.create_db_cluster_parameter_group(
        DBClusterParameterGroupName=name,
        DBParameterGroupFamily=f"aurora-postgresql{major}",
        Description="for one test",
    )
    return clusters.postgres(name, major=major, DBClusterParameterGroupName=name, **options)


@pytest.mark.expects("restart", "failover")
def test_a_slot_lasts_only_while_logical_replication_is_on(clusters, major):
    """A slot that outlived a writer with wal_level = replica would skip that writer's changes."""
    rds = clusters.rds
    cluster = _with_own_group(clusters, f"decoding{major}", major, readers=1)
    chosen = {"track_functions": "all", "apg_ccm_enabled": "1", "rds.log_retention_period": "1440"}
    _set(rds, cluster.name, chosen)
    _reboot_with(cluster, "1", "logical")
    reported = _reported(rds, cluster.name)
    assert chosen.items() <= reported.items()
    assert _mismatches(cluster, reported) == {}

    cluster.query(_CREATE_SLOT)
    former = _writer_of(cluster)
    rds.failover_db_cluster(DBClusterIdentifier=cluster.name)
    until(lambda: _writer_of(cluster) != former, "the failover")
    assert cluster.query(_SLOTS, across_restarts=True) == [("changes",)]

    _reboot_with(cluster, "0", "replica")
    assert cluster.query(_SLOTS) == []
    _reboot_with(cluster, "1", "logical")
    assert cluster.query(_SLOTS) == []
    calls.deleted(rds, cluster.name)


@pytest.mark.long
@pytest.mark.expects("restart", "failover")
def test_max_connections_follows_a_change_of_class(clusters, major):
    name = f"resized{major}"
    cluster = _with_own_group(clusters, name, major, readers=1)

    def resize(instance, instance_class):
        cluster.rds.modify_db_instance(
            DBInstanceIdentifier=instance, DBInstanceClass=instance_class, ApplyImmediately=True
        )
        calls.available(cluster.rds, name)

    writer = _writer_of(cluster)
    (reader,) = {f"{name}-1", f"{name}-2"} - {writer}
    resize(reader, "db.t4g.medium")
    _await_setting(cluster, "max_connections", "450", reader=True)
    resize(reader, "db.r6g.xlarge")
    _await_setting(cluster, "max_connections", "3604", reader=True)
    cluster.rds.failover_db_cluster(DBClusterIdentifier=name)
    _await_setting(cluster, "max_connections", "3604")
    _await_setting(cluster, "max_connections", "1802", reader=True)

    _set(cluster.rds, name, {"max_connections": "120"})
    cluster.rds.reboot_db_instance(DBInstanceIdentifier=_writer_of(cluster))
    _await_setting(cluster, "max_connections", "120")
    assert cluster.query("show superuser_reserved_connections") == [("10",)]
    calls.deleted(cluster.rds, name)
