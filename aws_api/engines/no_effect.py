"""Parameters that groups accept without effect: Boreal fixes their value, or only Aurora has what
they tune. Pure.

A group stores them, so that one written for AWS works. PostgreSQL gets those that it can show
(extension/aurora_parameters.c); MySQL never gets them. One that would restrict access takes only
the values that do not.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

from aws_api.engines import stored_only
from aws_api.engines.interface import Parameter
from boreal.engines import MYSQL, POSTGRES
from boreal.engines.formulas import is_formula
from boreal.engines.mysql.settings import reason_for
from boreal.engines.postgres.settings import PLANNER_FEATURES
from boreal.errors import BadUsage

_RANGE: Final = re.compile(r"(-?[0-9]+)-([0-9]+)")
_INT_MAX: Final = 2**31 - 1
_LOG_LEVELS: Final = "debug5,debug4,debug3,debug2,debug1,info,notice,error,log,fatal,panic"
_FLAGS: Final = {"off": "0", "false": "0", "on": "1", "true": "1"}

FIXED_IN_MYSQL: Final = {
    "sync_binlog": "1",
    "default_storage_engine": "InnoDB",
    "replica_skip_errors": "OFF",
}
"""The MySQL settings whose values Boreal fixes on a writer, under RDS's names. A parameter group
accepts no other values for them.
"""


def _data_type(allowed: str) -> str:
    if _RANGE.search(allowed):
        return "integer"
    return "boolean" if re.fullmatch(r",?[01](,[01])?", allowed) else "string"


def _table(*rows: tuple[str, str], is_static: bool = True) -> dict[str, Parameter]:
    """Build parameters that have no effect, from rows of a name and its allowed values.

    The values are separated by commas, and the first is the default, which may be empty. MIN-MAX is
    a range. Without allowed values, any text is accepted.
    """
    return {
        name: Parameter(
            name=name,
            description="Accepted, so that groups written for Aurora work. It changes nothing.",
            data_type=_data_type(allowed),
            allowed=found[0] if (found := _RANGE.search(allowed)) else allowed.removeprefix(","),
            default=allowed.partition(",")[0],
            is_static=is_static,
            is_modifiable=True,
        )
        for name, allowed in rows
    }


def _stored(dynamic: Mapping[str, str], static: Mapping[str, str]) -> dict[str, Parameter]:
    """Build parameters from their names, which are grouped by their allowed values."""

    def rows(groups: Mapping[str, str]) -> list[tuple[str, str]]:
        return [(name, allowed) for allowed, names in groups.items() for name in names.split()]

    return _table(*rows(dynamic), is_static=False) | _table(*rows(static))


STORED_IN_POSTGRES: Final = _stored(stored_only.POSTGRES_DYNAMIC, stored_only.POSTGRES_STATIC)
"""The parameters without effect that Boreal's extension does not define."""
PARAMETERS: Final[Mapping[str, Mapping[str, Parameter]]] = {
    POSTGRES: _table(
        ("aurora.enhanced_logical_replication", "0,1"),
        ("aurora.logical_replication_backup", "0,1"),
        ("aurora.logical_replication_globaldb", "0,1"),
        ("rds.enable_plan_management", "0,1"),
        ("apg_plan_mgmt.max_databases", f"10,10-{_INT_MAX}"),
        ("apg_plan_mgmt.max_plans", f"10000,10-{_INT_MAX}"),
        ("apg_plan_mgmt.plan_retention_period", f"32,1-{_INT_MAX}"),
        ("rds.logical_wal_cache", f"2048,0-{_INT_MAX}"),
        ("rds.pg_stat_ramdisk_size", "0,0-1024"),
        ("rds.rds_superuser_reserved_connections", "2,0-8388607"),
        ("rds.babelfish_status", "off"),
    )
    | _table(
        ("apg_ccm_enabled", "0,1"),
        *((each, "0,1") for each in PLANNER_FEATURES),
        ("apg_plan_mgmt.capture_plan_baselines", "off,manual,automatic"),
        ("apg_plan_mgmt.unapproved_plan_execution_threshold", f"0,0-{_INT_MAX}"),
        ("apg_plan_mgmt.use_plan_baselines", "0,1"),
        ("aurora_compute_plan_id", "0,1"),
        ("log_filename", ",".join(f"postgresql.log.%Y-%m-%d{x}" for x in ("-%H%M", "-%H", ""))),
        ("log_rotation_age", "60,1-1440"),
        ("log_rotation_size", "100000,0-2097151"),  # public groups go below the guide's 50000
        ("rds.adaptive_autovacuum", "1,0"),
        ("rds.enable_memory_management", "1,0"),
        ("rds.force_admin_logging_level", f"disabled,warning,{_LOG_LEVELS}"),
        ("rds.force_autovacuum_logging_level", f"warning,disabled,{_LOG_LEVELS}"),
        ("rds.log_retention_period", "4320,1440-10080"),
        is_static=False,
    )
    | STORED_IN_POSTGRES,
    MYSQL: _table(*FIXED_IN_MYSQL.items())
    | _table(
        ("aurora_binlog_read_buffer_size", "5242880,8192-536870912"),
        ("aurora_binlog_replication_max_yield_seconds", "0,0-36000"),
        ("aurora_binlog_use_large_read_buffer", "1,0"),
        ("aurora_disable_hash_join", "0,1"),
        ("aurora_enable_repl_bin_log_filtering", "1,0"),
        ("aurora_enable_replica_log_compression", "1,0"),
        ("aurora_enable_staggered_replica_restart", "0,1"),
        ("aurora_enable_zdr", "1,0"),
        ("aurora_lab_mode", "0,1"),
        ("aurora_parallel_query", "0,1"),
        ("server_audit_logging", "0,1"),
        ("server_audit_logs_upload", "0,1"),
        ("innodb_flush_log_at_trx_commit", "1,0,2"),  # every commit is durable
        is_static=False,
    )
    | _stored(stored_only.MYSQL_DYNAMIC, stored_only.MYSQL_STATIC),
}
"""The parameters that are accepted but have no effect, by the engine's name in the catalog."""

RDS_NAMES: Final = {
    name.replace("-", "_"): name
    for name in (
        *("gtid-mode", "sysdate-is-now", "performance-schema-instrument"),
        "performance-schema-consumer-events-waits-current",
    )
}
"""RDS's parameter name for each MySQL setting that RDS spells with hyphens."""


def setting_name(parameter: str) -> str:
    """The name of the cluster setting that a parameter of a group sets."""
    return parameter.replace("-", "_") if parameter in RDS_NAMES.values() else parameter


def reaches_server(name: str) -> bool:
    """Whether a group's parameter is passed on to its clusters as a server setting.

    PostgreSQL takes any name with a dot. So a build that has such a parameter's library applies it.
    """
    if name in STORED_IN_POSTGRES:
        return "." in name and not name.startswith("postgis.")  # GDAL's drivers can read files
    return name not in PARAMETERS[MYSQL]


def check(engine: str, chosen: Mapping[str, str]) -> dict[str, str]:
    """Validate the `chosen` parameters that have no effect in Boreal, and return the others.

    Raises BadUsage for a value that Boreal does not allow.
    """
    for name in chosen.keys() & PARAMETERS[engine].keys():
        allowed, value = PARAMETERS[engine][name].allowed, chosen[name].lower()
        if bounds := _RANGE.fullmatch(allowed):
            least, most = map(int, bounds.groups())
            is_within = re.fullmatch(r"-?[0-9]{1,20}", value) and least <= int(value) <= most
            if not (is_within or (engine == MYSQL and is_formula(value))):
                raise BadUsage(f"{name} is an integer from {least} to {most}")
        elif allowed and not {value, _FLAGS.get(value)} & {*allowed.lower().split(",")}:
            why = f": {reason}" if engine == MYSQL and (reason := reason_for(name)) else ""
            raise BadUsage(f"with Boreal {name} can only be {allowed.replace(',', ' or ')}{why}")
    return {name: value for name, value in chosen.items() if name not in PARAMETERS[engine]}
