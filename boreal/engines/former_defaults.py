"""Migrates the settings of a cluster or backup whose spec lacks `aurora_defaults`. Pure.

Up to release 1.2, a cluster without `--like-aurora` had other defaults than Aurora's. They become
explicit settings, which its clones, backups and secondaries inherit. These values describe stored
data, so they never change.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Final

from boreal.engines import MYSQL, POSTGRES
from boreal.model import like_aurora

_ALWAYS: Final = {
    POSTGRES: {like_aurora.SETTING: "0", "rds.logical_replication": "1"},
    MYSQL: {
        like_aurora.SETTING: "0",
        "binlog_format": "ROW",
        "enforce_gtid_consistency": "ON",
        "gtid_mode": "ON",
        "log_bin_trust_function_creators": "1",
    },
}
"""The values that held whatever the user had chosen, by engine."""
_UNLESS_CHOSEN: Final = {
    POSTGRES: {
        "autovacuum_analyze_scale_factor": "0.1",
        "autovacuum_max_workers": "3",
        "autovacuum_naptime": "60",
        "autovacuum_vacuum_cost_delay": "2",
        "autovacuum_vacuum_cost_limit": "-1",
        "autovacuum_vacuum_scale_factor": "0.2",
        "autovacuum_work_mem": "-1",
        "effective_cache_size": "524288",
        "idle_in_transaction_session_timeout": "0",
        "log_autovacuum_min_duration": "600000",
        "maintenance_work_mem": "65536",
        "max_parallel_workers": "8",
        "max_prepared_transactions": "100",
        "max_replication_slots": "10",
        "max_stack_depth": "2048",
        "max_worker_processes": "8",
        "rds.force_ssl": "0",
        "track_activity_query_size": "1024",
        "track_functions": "none",
        "track_io_timing": "0",
        "vacuum_cost_page_miss": "2",
        "vacuum_failsafe_age": "1600000000",
        "vacuum_multixact_failsafe_age": "1600000000",
    },
    MYSQL: {
        "binlog_row_metadata": "FULL",
        "max_connections": "LEAST(GREATEST({DBInstanceClassMemory/12582880},151),5000)",
        "read_buffer_size": "131072",
        "read_rnd_buffer_size": "262144",
        "require_secure_transport": "0",
        "sql_mode": "ONLY_FULL_GROUP_BY,STRICT_TRANS_TABLES,NO_ZERO_IN_DATE,NO_ZERO_DATE,"
        "ERROR_FOR_DIVISION_BY_ZERO,NO_ENGINE_SUBSTITUTION",
        "temptable_max_mmap": "0",
        "temptable_use_mmap": "0",
    },
}


def migrated(
    engine: str, settings: Mapping[str, str], of_instances: Collection[str] = ()
) -> dict[str, str]:
    """Return `settings` with the former defaults added.

    `of_instances` names the instances' own settings, which a cluster's setting would override.
    """
    defaults = _UNLESS_CHOSEN[engine or POSTGRES]
    unset = {name: value for name, value in defaults.items() if name not in of_instances}
    return {**unset, **settings, **_ALWAYS[engine or POSTGRES]}


def displaced(engine: str, settings: Mapping[str, str], own: Collection[str]) -> set[str]:
    """The migrated defaults among a cluster's `settings` for which an instance has `own` values.

    As defaults they must not override an instance's `--setting`, such as rds.force_ssl=1. The
    migration cannot know those, and leaves no mark that clones and backups would inherit. So a
    migrated cluster is recognized by having most of the migration's values.
    """
    defaults = _UNLESS_CHOSEN[engine or POSTGRES]
    found = {name for name, _ in defaults.items() & settings.items()}
    return found & {name.lower() for name in own} if 2 * len(found) > len(defaults) else set()


def among(engine: str, settings: Mapping[str, str]) -> set[str]:
    """The names of those `settings` that have the value which the migration writes."""
    return {name for name, _ in migrated(engine, {}).items() & settings.items()}
