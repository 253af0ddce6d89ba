"""The cluster parameters that Aurora requires for zero-ETL and blue/green deployments. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from boreal.engines import MYSQL, POSTGRES
from boreal.engines.mysql import binlog
from boreal.model import like_aurora

_FOR_INTEGRATION: Final = {
    POSTGRES: {"rds.logical_replication": "1"},
    MYSQL: {"binlog_format": "ROW", "binlog_row_metadata": "FULL"},
}
_FOR_INTEGRATION_ON_AURORA: Final = {
    POSTGRES: {
        "aurora.enhanced_logical_replication": "1",
        "aurora.logical_replication_backup": "0",
        "aurora.logical_replication_globaldb": "0",
    },
    MYSQL: {
        "aurora_enhanced_binlog": "1",
        "binlog_backup": "0",
        "binlog_replication_globaldb": "0",
    },
}
"""The parameters that Aurora also requires of an integration's source, and that have no effect in
Boreal.

See https://docs.aws.amazon.com/AmazonRDS/latest/AuroraUserGuide/zero-etl.setting-up.html
"""
_DEFAULTS_FOR_INTEGRATION: Final = {
    "binlog_row_image": "FULL",
    "binlog_transaction_compression": "0",
}
"""The parameters of a MySQL group that Aurora requires to keep their defaults."""
_FLAGS: Final = {
    **dict.fromkeys(("1", "on", "true", "yes"), "1"),
    **dict.fromkeys(("0", "off", "false", "no"), "0"),
}


def for_blue_green(engine: str, values: Mapping[str, str]) -> dict[str, str]:
    """The parameters that the blue cluster of a deployment needs, given its present `values`."""
    if engine != MYSQL:
        return {"rds.logical_replication": "1"}
    return {"binlog_format": values["binlog_format"] if binlog.is_enabled(values) else "ROW"}


def for_integration(engine: str, values: Mapping[str, str]) -> dict[str, str]:
    """The parameters that an integration's source needs, given its present `values`."""
    if not like_aurora.is_on(values):
        return dict(_FOR_INTEGRATION[engine])
    defaults = {name: x for name, x in _DEFAULTS_FOR_INTEGRATION.items() if name in values}
    return _FOR_INTEGRATION[engine] | _FOR_INTEGRATION_ON_AURORA[engine] | defaults


def lacking(required: Mapping[str, str], values: Mapping[str, str]) -> dict[str, str]:
    """The `required` parameters whose `values` are missing or differ."""
    return {
        name: wanted
        for name, wanted in required.items()
        if _normalized(values.get(name, "")) != _normalized(wanted)
    }


def _normalized(value: str) -> str:
    return _FLAGS.get(value.lower(), value.upper())
