"""PostgreSQL's programs in the version that a source needs."""

from __future__ import annotations

from pathlib import Path

from boreal.engines.downloads import cached_download
from boreal.engines.majors import MAJORS, ORIGINAL
from boreal.engines.postgres.installation import MAJOR_VERSION, SYSTEM, client_program, of_version


def home_of(major: int) -> Path:
    """Return the installation directory, the parent of `bin`, of exactly this major version.

    It has the server, and is the bundled one, the system's, or one from conda-forge. Raises
    BadUsage if the download fails.
    """
    system = SYSTEM.with_name(str(major))
    if major != MAJOR_VERSION and (system / "bin" / "postgres").exists():
        return system
    if major in MAJORS:
        return of_version(MAJORS[major].bundled).home
    from boreal.installation import conda  # slow to import, and seldom needed

    home = cached_download(f"postgresql-{major}")
    conda.install([f"postgresql {major}.*"], home, remedy=f"Or install it in {system}")
    return home


def client_for(name: str, major: int) -> Path:
    """A pg_dump or pg_restore that is new enough for that major version."""
    if major <= MAJOR_VERSION:
        return client_program(name, ORIGINAL)
    return home_of(major) / "bin" / name
