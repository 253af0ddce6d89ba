"""Checks for `boreal up` that an installation is not newer than the versions that redo was tested
with.
"""

from __future__ import annotations

from pathlib import Path

from boreal.engines import MYSQL, POSTGRES
from boreal.engines.mysql import installation as mysql
from boreal.engines.postgres import installation as postgres
from boreal.engines.versions import check_major, check_tested, is_version, untested
from boreal.errors import BadUsage
from boreal.operations.reporter import Reporter


def default_postgres() -> str:
    """The system's PostgreSQL if it is usable and of a tested version, else the bundled one."""
    try:
        installation = postgres.resolve(None)
    except BadUsage:
        return postgres.BUNDLED
    return (
        postgres.BUNDLED if untested(POSTGRES, _version(POSTGRES, installation)) else installation
    )


def check_installation(
    engine: str, installation: str, former: str | None, reporter: Reporter, *, allow: bool
) -> None:
    """Raise BadUsage if a newly chosen installation is untested, unless that is allowed.

    `former` is the one that the fleet has. That gets only a notice, so that a package manager's
    update does not keep the fleet from starting.
    """
    try:
        version = _version(engine, installation)
    except BadUsage:
        if installation == former:
            return  # no cluster may need it; an instance that does says why it cannot start
        raise
    if installation != former and not allow:
        check_tested(engine, version)
    elif risk := untested(engine, version):
        reporter.notice(f"{risk}. `boreal up --{engine} bundled` changes to the tested one")


def _version(engine: str, installation: str) -> str:
    """The version of an installation, without a download. Empty for the bundled one."""
    if installation == postgres.BUNDLED:
        return ""
    if is_version(installation):
        check_major(engine, installation)
        return installation
    home = Path(installation)
    return mysql.locate(home).version if engine == MYSQL else postgres.locate(home).version
