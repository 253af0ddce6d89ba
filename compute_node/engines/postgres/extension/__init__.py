"""Installation of Boreal's extension, which PostgreSQL loads by `shared_preload_libraries`.

It gives `rds_superuser` and `rds_replication` the privileges that no GRANT can give (event
triggers, publications of all tables, logical replication) without a path to superuser. It also
implements IAM logins, the `rds.*` parameters, prewarming, index prefetch, the release of shared
buffers, the skipping of redo and the source of zero-ETL. Each C file opens with a description of
its part.
"""

from __future__ import annotations

from pathlib import Path

from boreal.engines.majors import ORIGINAL, Major
from boreal.system import libraries

SOCKET_VARIABLE = "BOREAL_LOGIN_SOCKET"
"""The environment variable that names the socket on which the agent checks IAM tokens."""
LOG_VARIABLE = "BOREAL_LOG_DIRECTORY"
"""The environment variable that names the directory to which the extension copies the log."""


def install(into: Path, major: Major = ORIGINAL) -> Path:
    """Copy the extension into a directory that PostgreSQL's account can read; return the copy."""
    return libraries.install(f"boreal_module_{major.number}", into)
