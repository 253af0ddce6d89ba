"""The time zone tables of a new volume, from the time zone database of the package `pytz`.

MySQL reads only the version 1 block of a zone's file (RFC 8536). The `tzdata` of PyPI, of conda and
of some systems leaves that block empty, and every zone would then be UTC.
"""

from __future__ import annotations

import re
import subprocess
from importlib import metadata, resources

from boreal.engines.mysql.binaries import MysqlBinaries
from boreal.errors import BadUsage

_PACKAGE = "pytz"
_TOOL = "mysql_tzinfo_to_sql"
_TIMEOUT_S = 120.0
_NEW_ZONE = "INSERT INTO time_zone (Use_leap_seconds) VALUES ('N');\n"
_ANY_NEW_ZONE = re.compile(r"INSERT INTO time_zone \(.*\n")
_NAME = re.compile(r"INSERT INTO time_zone_name .* VALUES \('([\w/+-]+)', @time_zone_id\);\n")


def bootstrap_sql(binaries: MysqlBinaries) -> list[str]:
    """Statements that load the named time zones. Blocks.

    Raises BadUsage if the installation of MySQL lacks the program that converts them.
    """
    if not binaries.tool(_TOOL).exists():
        raise BadUsage(
            f"a new cluster's time zones need {binaries.tool(_TOOL)}, which is missing. Install "
            "the package of your MySQL that has it, or use the bundled MySQL"
        )
    script = subprocess.run(
        [str(binaries.tool(_TOOL)), str(resources.files(_PACKAGE) / "zoneinfo")],
        env=binaries.environment(),
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=_TIMEOUT_S,
        check=True,
    ).stdout
    statements = ["USE mysql", "START TRANSACTION"]
    for rules, names in _zones(script).items():
        zone = f"{_NEW_ZONE}SET @time_zone_id = LAST_INSERT_ID();\n{''.join(names)}{rules}"
        statements += [" ".join(each.split()) for each in zone.split(";\n") if each]
    return [*statements, "COMMIT"]


def version() -> str:
    """The release of the time zone database."""
    return metadata.version(_PACKAGE)


def _zones(script: str) -> dict[str, list[str]]:
    """Group the zones in the SQL `script` of `mysql_tzinfo_to_sql`, many of which are aliases.

    Returns a map from the SQL of each distinct set of rules to the statements that insert its
    names.
    """
    zones: dict[str, list[str]] = {}
    for zone in _ANY_NEW_ZONE.split(script.removesuffix("COMMIT;\n"))[1:]:
        if name := _NAME.search(zone):
            zones.setdefault(zone[name.end() :], []).append(name[0])
    return zones
