"""The binlog settings that users see. The server itself always writes a binlog."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from boreal.engines.mysql.defaults import defaults_of

_FORMAT: Final = "binlog_format"
ENABLE_BINLOG: Final = (
    "Set binlog_format=ROW in the DB cluster parameter group or with `boreal settings`, "
    "then reboot the writer"
)
_SETTINGS: Final = (
    _FORMAT,
    "gtid_mode",
    "enforce_gtid_consistency",
    "log_bin_trust_function_creators",
)


def is_enabled(settings: Mapping[str, str]) -> bool:
    """Whether an Aurora cluster with these settings has a binlog."""
    return settings.get(_FORMAT, "OFF").upper() != "OFF"


def plugin_options(settings: Mapping[str, str]) -> dict[str, str]:
    """The server options that tell Boreal's plugin which binlog and GTID settings an Aurora cluster
    would have, given the user's `settings`.
    """
    values = {**defaults_of(""), **settings}
    return {f"aurora_{name}": values[name].upper() for name in _SETTINGS}
