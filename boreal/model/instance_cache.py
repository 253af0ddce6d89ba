"""The files in which an instance holds rows in plain text, and their deletion when it has stopped.

An encrypted cluster's agent leaves a marker in its directory, so that the files are also deleted
after the agent was killed, when only the directory is left to say that the cluster is encrypted.
"""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import Final

from boreal.names import CACHE_RECORD
from boreal.system.files import write_atomic

_MARKER: Final = "encrypted-volume"
_PGDATA: Final = "pgdata"
_DIRECTORIES: Final = ("kept", "initdb", "upgrade", "mysql", "run")
"""The directories besides PGDATA that hold pages, WAL, binlogs, relay logs or temporary files."""
_KEPT_IN_PGDATA: Final = frozenset({"pg_stat", "autoprewarm.blocks", "postmaster.pid"})
"""What the next start needs and storage lacks: the statistics, the numbers of the cached blocks,
and the pid by which a killed server's shared memory is found.
"""
_STATEMENTS: Final = "pg_stat/pg_stat_statements.stat"
"""The one file of statistics with users' text: some statements keep their literals there."""


def is_marked_encrypted(instance_dir: Path) -> bool:
    """Whether the instance has served an encrypted volume."""
    return (instance_dir / _MARKER).exists()


def mark_encrypted(instance_dir: Path) -> None:
    """Record durably that the instance serves an encrypted volume. Raises OSError."""
    if not is_marked_encrypted(instance_dir):
        write_atomic(instance_dir / _MARKER, "")


def delete_cache(instance_dir: Path) -> None:
    """Delete the cached pages, the WAL and the temporary files of an instance that does not run.

    Its next start gets everything from storage. Raises OSError.
    """
    (instance_dir / CACHE_RECORD).unlink(missing_ok=True)  # first: the rest must not be reused
    pgdata = instance_dir / _PGDATA
    paths = [each for each in pgdata.glob("*") if each.name not in _KEPT_IN_PGDATA]
    paths += (instance_dir / name for name in _DIRECTORIES)
    paths += (each / _STATEMENTS for each in (pgdata, instance_dir))
    for path in paths:
        if path.is_dir() and not path.is_symlink():
            shutil.rmtree(path)
        else:
            path.unlink(missing_ok=True)
