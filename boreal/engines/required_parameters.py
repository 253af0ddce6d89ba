"""The cluster parameters that Aurora requires for zero-ETL and blue/green deployments. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from boreal.engines import MYSQL, POSTGRES
from boreal.engines.mysql import binlog

_ONLY_IN_GROUPS: Final = {
    "aurora_enhanced_binlog": "1",
    "binlog_backup": "0",
    "binlog_replication_globaldb": "0",
}
"""The required parameters that are no settings of the server, so only a group has them."""
FOR_INTEGRATION: Final = {
    POSTGRES: {
        "rds.logical_replication": "1",
        "aurora.enhanced_logical_replication": "1",
        "aurora.logical_replication_backup": "0",
        "aurora.logical_replication_globaldb": "0",
    },
    MYSQL: {
        **_ONLY_IN_GROUPS,
        "binlog_format": "ROW",
        "binlog_row_metadata": "FULL",
    },
}
"""The cluster parameters that Aurora requires of an integration's source, by engine.

See https://docs.aws.amazon.com/AmazonRDS/latest/AuroraUserGuide/zero-etl.setting-up.html
"""
_FLAGS: Final = {
    **dict.fromkeys(("1", "on", "true", "yes"), "1"),
    **dict.fromkeys(("0", "off", "false", "no"), "0"),
}


def for_blue_green(engine: str, values: Mapping[str, str]) -> dict[str, str]:
    """The parameters that the blue cluster of a deployment needs, given its present `values`."""
    if engine != MYSQL:
        return {"rds.logical_replication": "1"}
    return {"binlog_format": values["binlog_format"] if binlog.is_enabled(values) else "ROW"}


def for_integration(engine: str, _values: Mapping[str, str]) -> dict[str, str]:
    """The server's settings that an integration's source needs, whatever its present values."""
    return {x: y for x, y in FOR_INTEGRATION[engine].items() if x not in _ONLY_IN_GROUPS}


def lacking(required: Mapping[str, str], values: Mapping[str, str]) -> dict[str, str]:
    """The `required` parameters whose `values` are missing or differ."""
    return {
        name: wanted
        for name, wanted in required.items()
        if _normalized(values.get(name, "")) != _normalized(wanted)
    }


def _normalized(value: str) -> str:
    return _FLAGS.get(value.lower(), value.upper())
