"""Parameters whose value Boreal fixes, or that only Aurora's zero-ETL requires. Pure.

A group stores them, so that one written for AWS works. They never reach a cluster.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from aws_api.engines.interface import Parameter
from boreal.engines import MYSQL, POSTGRES
from boreal.errors import BadUsage

_FLAGS: Final = {"off": "0", "false": "0", "on": "1", "true": "1"}

FIXED_IN_MYSQL: Final = {
    **dict.fromkeys(("gtid-mode", "enforce_gtid_consistency"), "ON"),
    **dict.fromkeys(("sync_binlog", "innodb_flush_log_at_trx_commit"), "1"),
    "log_bin_trust_function_creators": "1",
    "innodb_file_per_table": "1",
    "lower_case_table_names": "0",
    "default_storage_engine": "InnoDB",
    "character_set_filesystem": "binary",
    # A client chooses these at its login, and a database has its own.
    **{f"character_set_{each}": "utf8mb4" for each in ("client", "connection", "results")},
    "character_set_database": "utf8mb4",
}
"""The values in force on a writer, under RDS's names."""


def _table(*rows: tuple[str, str]) -> dict[str, Parameter]:
    """A row is a name and its allowed values, the default first."""
    return {
        name: Parameter(
            name=name,
            description="Accepted, so that groups written for Aurora work. It changes nothing.",
            data_type="boolean" if allowed[0].isdecimal() else "string",
            allowed=allowed,
            default=allowed.partition(",")[0],
            is_static=True,
            is_modifiable=True,
        )
        for name, allowed in rows
    }


PARAMETERS: Final[Mapping[str, Mapping[str, Parameter]]] = {
    POSTGRES: _table(
        ("aurora.enhanced_logical_replication", "0,1"),
        ("aurora.logical_replication_backup", "0,1"),
        ("aurora.logical_replication_globaldb", "0,1"),
    ),
    MYSQL: _table(
        ("aurora_enhanced_binlog", "0,1"),
        ("binlog_backup", "0,1"),
        ("binlog_replication_globaldb", "0,1"),
        ("binlog_format", "ROW"),
        ("binlog_row_image", "FULL"),
        ("binlog_transaction_compression", "0"),
        *FIXED_IN_MYSQL.items(),
    ),
}
"""By the catalog's name of the engine."""


def has_effect(name: str) -> bool:
    """Whether a parameter of a group is a setting of its clusters."""
    return not any(name in each for each in PARAMETERS.values())


def check(engine: str, chosen: Mapping[str, str]) -> dict[str, str]:
    """Return the others of `chosen`. Raises BadUsage for a value that does not hold in Boreal."""
    for name in chosen.keys() & PARAMETERS[engine].keys():
        allowed, value = PARAMETERS[engine][name].allowed, chosen[name].lower()
        if not {value, _FLAGS.get(value)} & {*allowed.lower().split(",")}:
            raise BadUsage(f"with Boreal {name} can only be {allowed.replace(',', ' or ')}")
    return {name: value for name, value in chosen.items() if name not in PARAMETERS[engine]}
