"""Goal: PostgreSQL has stock's settings after initdb, except for Aurora's defaults and the user's.

Method: every row of pg_settings beside a stock cluster's, with a reason for each difference; the
command changes settings of a cluster of real processes, of which one restarts before the others.
"""

from __future__ import annotations

import json
from functools import partial

import psycopg
import pytest

from boreal.engines.differences.postgres_defaults import DEFAULTS
from boreal.engines.majors import DEFAULT
from boreal.errors import BadUsage
from boreal.model.settings_store import SettingsStore
from boreal.names import CONTROL, FIRST
from tests.e2e.local import LocalCluster
from tests.e2e.roles import ask_control, await_replay, settled
from tests.support.stock_postgres import stock_postgres
from tests.support.waiting import until

READERS = 1

_ALL = "select name, setting from pg_settings"
_PLACES = "where it is, and by whom it is reached"
_LOCAL = "local files are a cache; storage keeps the log and checks it"
_REPLAY = "every instance replays the volume's log"
_COUNTS = "pg_stat_statements counts from the start"
_READ_AHEAD = "pages that are hinted at are fetched from storage meanwhile"
_DIFFERENCES = {
    **dict.fromkeys(("cluster_name", "listen_addresses", "port"), _PLACES),
    **dict.fromkeys(("config_file", "data_directory", "hba_file", "ident_file"), _PLACES),
    **dict.fromkeys(("unix_socket_directories", "unix_socket_permissions"), _PLACES),
    **dict.fromkeys(("fsync", "full_page_writes", "restart_after_crash"), _LOCAL),
    **dict.fromkeys(("wal_init_zero", "wal_recycle"), _LOCAL),
    **dict.fromkeys(("checkpoint_timeout", "max_wal_size"), "bundles take the checkpoints"),
    **dict.fromkeys(("primary_conninfo", "recovery_end_command", "hot_standby_feedback"), _REPLAY),
    **dict.fromkeys(("wal_receiver_status_interval", "wal_receiver_timeout"), _REPLAY),
    "wal_retrieve_retry_interval": _REPLAY,
    **dict.fromkeys(("synchronous_standby_names", "wal_sender_timeout"), "the quorum of storage"),
    **dict.fromkeys(("effective_io_concurrency", "maintenance_io_concurrency"), _READ_AHEAD),
    "io_combine_limit": _READ_AHEAD,
    "recovery_prefetch": "it would fetch the pages whose records a reader skips",
    "boreal.skip_redo": "a reader replays only the records of pages that it holds",
    "wal_level": "it follows rds.logical_replication",
    "max_standby_streaming_delay": "as Aurora has it",
    **{each.name: "Aurora's default" for each in DEFAULTS},
    "max_connections": "Aurora's formula",
    "dynamic_shared_memory_type": "nothing is left in /dev/shm by what was killed",
    **dict.fromkeys(("shared_buffers", "wal_buffers"), "the machine's memory"),
    **dict.fromkeys(("shared_memory_size", "shared_memory_size_in_huge_pages"), "the same"),
    **{
        f"{each}_buffers": "they follow shared_buffers"
        for each in ("commit_timestamp", "subtransaction", "transaction")
    },
    **dict.fromkeys(("tcp_keepalives_idle", "tcp_keepalives_interval"), "lost clients hold locks"),
    "tcp_keepalives_count": "the same",
    "application_name": "who asks",
    **dict.fromkeys(("rds.extensions", "rds.force_ssl"), "Aurora's, by our module"),
    "rds.logical_replication": "the same",
    "shared_preload_libraries": "our module; pg_stat_statements as Aurora has it; pg_prewarm",
    **{
        f"pg_prewarm.{each}": "an instance is warm again soon after a restart"
        for each in ("autoprewarm", "autoprewarm_interval")
    },
    **{f"pg_stat_statements.{each}": _COUNTS for each in ("max", "save", "track")},
    **{f"pg_stat_statements.track_{each}": _COUNTS for each in ("planning", "utility")},
    "superuser_reserved_connections": "Boreal's own sessions",
    "rds.global_db_rpo": "Aurora has it",
    "boreal.scale_down_delay": "serverless instances",
    "boreal.storage_eviction_limit": "storage nodes that lag",
    "ssl": "the shim offers TLS",
    "boreal.like_aurora": "the opt-out from Aurora's refusals",
    "krb_server_keyfile": "where the PostgreSQL lies that runs",
}


def _shows(cluster: LocalCluster, instance: str, setting: str, value: str) -> bool:
    return cluster.query(f"show {setting}", cluster.dsn_of(instance), across_restarts=True) == [
        (value,)
    ]


def test_every_difference_to_stock_has_a_reason(cluster: LocalCluster) -> None:
    assert cluster.query("show work_mem") == [("17MB",)]  # from `up`, in conftest.py
    cluster.boreal("settings", "--reset=work_mem")
    assert cluster.query("show work_mem") == [("4MB",)]
    with stock_postgres(defaults={}, postgres=DEFAULT.bundled) as stock:
        there = dict(stock.run(_ALL))
    here = dict(cluster.query(_ALL))
    different = {name for name in {*here, *there} if here.get(name) != there.get(name)}
    asked_for = {name for name in here if name.startswith(("hnsw.", "ivfflat."))}
    of_aurora = {name for name in here if name.startswith(("rds.", "aurora", "apg_"))}
    assert different - _DIFFERENCES.keys() - of_aurora == asked_for != set()
    assert cluster.query("select to_tsvector('running dogs') @@ to_tsquery('dog')") == [(True,)]


def test_every_instance_has_a_setting_when_the_command_returns(cluster: LocalCluster) -> None:
    cluster.boreal("settings", "work_mem=19MB")
    for name in cluster.instances:
        assert _shows(cluster, name, "work_mem", "19MB"), name
    refused = cluster.boreal("settings", "work_mem=20MB", "jit=perhaps", check=False)
    assert 'parameter "jit" requires a Boolean value' in refused
    assert cluster.query("show work_mem") == [("19MB",)]


def test_a_setting_of_one_instance_holds_for_it_alone(cluster: LocalCluster) -> None:
    """As the AWS API stores the values of the instance's parameter group."""
    reader, writer = cluster.reader_names()[0], cluster.writer_name()

    def give(values):
        def change(spec):
            (own,) = (each.settings.values for each in spec.instances if each.name == reader)
            own.clear()
            own.update(values)

        ask_control(cluster, lambda control: control.catalog.update(FIRST, change))

    with pytest.raises(BadUsage, match="requires a Boolean value"):
        ask_control(cluster, lambda x: x.check_instance_settings(reader, {"jit": "perhaps"}))
    with pytest.raises(BadUsage, match="only be set for a whole cluster"):
        give({"rds.force_ssl": "0"})
    give({"temp_buffers": "9MB"})
    said = cluster.boreal("settings", "--json", "temp_buffers=7MB")
    assert [each["overridden_on"] for each in json.loads(said) if each["value"] == "7MB"] == [
        [reader]
    ]
    assert _shows(cluster, reader, "temp_buffers", "9MB")
    assert _shows(cluster, writer, "temp_buffers", "7MB")
    give({})
    cluster.boreal("settings", "--reset=temp_buffers")
    assert _shows(cluster, reader, "temp_buffers", "8MB")


def test_force_ssl_refuses_plain_connections(cluster: LocalCluster) -> None:
    def is_refused(dsn: str) -> bool:
        try:
            psycopg.connect(dsn, sslmode="disable").close()
        except psycopg.OperationalError as error:
            return "no encryption" in str(error)
        return False

    cluster.boreal("settings", "rds.force_ssl=0")
    assert not is_refused(cluster.dsn)
    cluster.boreal("settings", "--reset=RDS.force_ssl")
    for dsn in (cluster.dsn, cluster.reader_dsn, *map(cluster.dsn_of, cluster.instances)):
        assert is_refused(dsn)
        assert cluster.query("show rds.force_ssl", dsn) == [("on",)]


def test_a_restart_is_pending_while_it_would_change_something(cluster: LocalCluster) -> None:
    def pending(*changes: str) -> set[str]:
        cluster.boreal("settings", *changes)
        return set(ask_control(cluster, lambda control: control.pending_restart()))

    ((connections,),) = cluster.query("show max_connections")
    assert pending(f"max_connections={int(connections):#x}") == set()
    assert pending("--reset=max_connections", "--reset=shared_preload_libraries") == {
        *cluster.instances
    }
    assert pending("shared_preload_libraries=vector") == set()


def test_a_value_below_the_minimum_is_stored_and_listed_as_not_in_force(cluster) -> None:
    for _ in range(2):  # as Terraform may send a stored value again
        cluster.boreal("settings", "max_wal_senders=5")
    until(lambda: "can only be raised" in cluster.boreal("settings", "--json"), "the report")
    assert "can only be raised" not in cluster.boreal("settings", "--reset=max_wal_senders")


@pytest.mark.long
def test_bad_settings_are_left_out_by_either_route(cluster: LocalCluster) -> None:
    """Stored by a release that did not check them, or given to the instance itself."""
    good = {"app.path": "C:\\new\\", "work_mem": "{DBInstanceVCPU*0+2048}"}
    bad = {"app.settings.jwt_secret": "abc", "include": "/nowhere", "jit": "perhaps"}
    reader = cluster.reader_names()[0]
    SettingsStore(cluster.directory / CONTROL).change({**bad, **good})
    cluster.boreal("restart", CONTROL)
    given = ("SYNCHRONOUS_standby_names=", "fsync=on", "max_locks_per_transaction=0200")
    cluster.restart_with(reader, *(f"--setting={each}" for each in given))
    expected = {"app.path": good["app.path"], "work_mem": "2MB", "max_locks_per_transaction": "128"}
    expected |= {"synchronous_standby_names": "boreal_storage", "fsync": "off"}
    for name, value in expected.items():
        until(partial(_shows, cluster, reader, name, value), name)
    listed = json.loads(cluster.boreal("settings", "--json"))
    assert {each["name"] for each in listed if "problem" in each} == bad.keys()
    assert "Boolean" in cluster.boreal("settings", "jit=perhaps", check=False)
    assert "one dot" in cluster.boreal("settings", "a.b.c=1", check=False)
    cluster.boreal("settings", *(f"--reset={name}" for name in (*bad, *good)))
    cluster.boreal("restart", reader)


@pytest.mark.long
def test_what_waits_for_a_restart_comes_one_by_one(cluster: LocalCluster) -> None:
    """The writer allows for more than its reader does: that one starts over by itself."""
    ((present,),) = cluster.query("show max_connections")
    for name in cluster.instances:  # the test before may have restarted one
        until(partial(_shows, cluster, name, "max_connections", present), name)
    more = str(int(present) + 30)
    reader, writer = cluster.reader_names()[0], cluster.writer_name()
    first = json.loads(cluster.boreal("settings", "--json", f"max_connections={more}"))
    assert [each for each in first if each["name"] == "max_connections"] == [
        {"name": "max_connections", "value": more, "awaiting_restart": sorted((reader, writer))}
    ]
    cluster.boreal("add-reader")
    added = cluster.instances[-1]
    cluster.boreal("failover", f"--target={added}")
    for name in cluster.instances:
        has = partial(_shows, cluster, name, "max_connections", more)
        until(has, f"{name} to have it")
    cluster.query("create table written as select 2 as n")
    settled(cluster)
    await_replay(cluster)
    assert cluster.query("select n from written", cluster.reader_dsn) == [(2,)]
    assert "at least 20" in cluster.boreal("settings", "max_connections=19", check=False)
