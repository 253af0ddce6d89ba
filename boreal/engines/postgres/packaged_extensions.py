"""The third-party extensions that are built with Boreal, as files to add to an installation.

build_support/extensions.cmake builds them for each major version, and says where they are.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

from boreal.engines.postgres import extensions
from boreal.engines.postgres.installation import Content, Installation, rewritten
from boreal.errors import BadUsage
from boreal.system import libraries

LIBRARIES: Final = (
    *("hypopg", "pg_cron", "pg_hint_plan", "pg_partman_bgw"),
    *("pg_repack", "pgaudit", "wal2json"),
)
"""The library of each extension."""
_DIRECTORY: Final = "extensions"


def files(installation: Installation, into: Path) -> dict[str, Content]:
    """The libraries, control files and scripts of the extensions that an installation does not have
    itself, by their path in the link tree (`binaries`). The libraries are copied to `into`.
    """
    major = installation.major.number
    found: dict[str, Content] = {}
    for name in LIBRARIES:
        place = f"{installation.modules}/{name}.so"
        if (installation.home / place).exists():
            continue
        found[place] = libraries.install(f"{name}_{major}", into)
        scripts = libraries.find(f"{_DIRECTORY}/{major}/{name}")
        # As text, because the server's account may be unable to read Boreal's installation.
        found |= {
            f"{installation.share}/extension/{path.name}": rewritten(path, extensions.POLICIES)
            for path in (scripts.iterdir() if scripts else ())
        }
    return found


def repack_client() -> Path:
    """pg_repack's client, which needs a libpq on its library path. Raises BadUsage if it is
    missing.
    """
    if client := libraries.find(f"{_DIRECTORY}/pg_repack"):
        return client
    raise BadUsage("this installation of Boreal lacks pg_repack. Install Boreal again")
