"""The marker file of a data directory that came from a stock server, and is not converted yet.

Such catalogs have no admin role, so the agent logs in as the source's bootstrap superuser. The
first bundle of a physical import names that role in a file. No client is admitted while the file is
there. `conversion` removes it once the catalogs show that they are Boreal's.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable
from pathlib import Path

import psycopg

from boreal.errors import EngineError
from compute_node.config import ADMIN

_FILE = "boreal_imported"
_NAME = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,62}")


def is_usable_name(name: str) -> bool:
    """Whether a role name, in double quotes, has no special meaning in pg_hba.conf and
    pg_ident.conf.
    """
    return bool(_NAME.fullmatch(name))


def mark(pgdata: Path, superuser: str) -> None:
    """Mark `pgdata` as imported and unconverted, and record the name of its bootstrap superuser."""
    (pgdata / _FILE).touch(mode=0o600)
    (pgdata / _FILE).write_text(superuser)


def unmark(pgdata: Path) -> None:
    """Record that the catalogs are converted."""
    (pgdata / _FILE).unlink(missing_ok=True)


def superuser(pgdata: Path) -> str | None:
    """The name of the source's bootstrap superuser; None if there is no mark."""
    try:
        name = (pgdata / _FILE).read_text()
    except FileNotFoundError:
        return None
    return name if is_usable_name(name) else ADMIN


async def as_admin[T](pgdata: Path, log_in: Callable[[str], Awaitable[T]]) -> T:
    """Call `log_in` with the admin role's name, and if that fails in an unconverted import, with
    the name of the source's bootstrap superuser.

    The admin role comes first: once it exists, the former name is another role's.
    """
    name = superuser(pgdata)
    try:
        return await log_in(ADMIN)
    except psycopg.OperationalError, EngineError:
        if name is None:
            raise
    return await log_in(name)
