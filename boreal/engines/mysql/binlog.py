"""The binlog's file names, and its settings as users see them. The server always writes one."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import Final

from boreal.engines.mysql.defaults import defaults_of

_BASE_NAME, _FORMER_BASE_NAME = "mysql-bin-changelog", "binlog"
FILE_NAME: Final = re.compile(rf"(?:{_BASE_NAME}|{_FORMER_BASE_NAME})\.([0-9]{{6,10}})")
"""The name of a binlog, with its sequence number as the group. The shim's names.c agrees."""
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


def base_name(files: Iterable[str]) -> str:
    """The name before the dot of the binlogs in a data directory with these `files`.

    It is Aurora's, unless release 1.2 or an earlier one began the binlog. That volume keeps its
    name, because binlog clients have stored it with their positions.
    """
    is_former = any(name.startswith(f"{_FORMER_BASE_NAME}.") for name in files)
    return _FORMER_BASE_NAME if is_former else _BASE_NAME


def is_enabled(settings: Mapping[str, str]) -> bool:
    """Whether an Aurora cluster with these settings has a binlog."""
    return settings.get(_FORMAT, "OFF").upper() != "OFF"


def plugin_options(settings: Mapping[str, str]) -> dict[str, str]:
    """The server options that tell Boreal's plugin which binlog and GTID settings an Aurora cluster
    would have, given the user's `settings`.
    """
    values = {**defaults_of(""), **settings}
    if values[_FORMAT].upper() == "STATEMENT":  # stored before it was refused
        values[_FORMAT] = "ROW"
    return {f"aurora_{name}": values[name].upper() for name in _SETTINGS}
