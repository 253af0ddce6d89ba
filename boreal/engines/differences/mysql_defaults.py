"""The defaults of Aurora MySQL's parameters, where they are not MySQL's.

Those that follow from Boreal's storage, such as `innodb_buffer_pool_size` and `innodb_fill_factor`,
are left out.
"""

from __future__ import annotations

from typing import Final

from boreal.engines.differences.model import GITHUB, GUIDE, Default

_COMPARISON: Final = GUIDE + "AuroraMySQL.Compare-v3-v84.html"
_LISTING: Final = (
    GITHUB
    + "gtopcu/aws-templates/blob/5a1c1a57ae08837e799c1c8166a0d0cf91485663/_DB/mySQL/mySQL.sql"
)
"""The URL of a published SHOW GLOBAL VARIABLES output of Aurora MySQL version 3."""
_LISTED: Final = {
    "binlog_row_metadata": "MINIMAL",
    "enforce_gtid_consistency": "OFF",
    "gtid_mode": "OFF_PERMISSIVE",
    "log_bin_trust_function_creators": "0",
    "read_buffer_size": "262144",
    "read_rnd_buffer_size": "524288",
}

DEFAULTS: Final[tuple[Default, ...]] = (
    *(Default(name=name, value=value, source=_LISTING) for name, value in _LISTED.items()),
    Default(
        name="binlog_format", value="OFF", source=GUIDE + "USER_LogAccess.MySQL.BinaryFormat.html"
    ),
    Default(
        name="max_connections",
        value="GREATEST({log(DBInstanceClassMemory/805306368)*45},"
        "{log(DBInstanceClassMemory/8187281408)*1000})",
        source=GUIDE + "AuroraMySQL.Managing.Performance.html",
    ),
    Default(name="sql_mode", value="0", source=GITHUB + "rails/rails/pull/58350"),
    Default(name="require_secure_transport", value="1", source=_COMPARISON, only_version="8.4"),
    Default(name="temptable_max_mmap", value="1073741824", source=_COMPARISON, only_version="3"),
    Default(name="temptable_use_mmap", value="1", source=_LISTING, only_version="3"),
)
