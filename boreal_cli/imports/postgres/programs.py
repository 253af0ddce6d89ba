"""PostgreSQL's programs in the version that a source needs."""

from __future__ import annotations

from pathlib import Path

from boreal.engines.downloads import cached_download
from boreal.engines.postgres.installation import MAJOR_VERSION, SYSTEM, bundled, client_program


def home_of(major: int) -> Path:
    """The parent of `bin` of exactly this major version, with the server.

    It is the bundled one, the system's, or one from conda-forge. BadUsage if the download fails.
    """
    if major == MAJOR_VERSION:
        return bundled().home
    system = SYSTEM.with_name(str(major))
    if (system / "bin" / "postgres").exists():
        return system
    from boreal import conda  # slow to import, and seldom needed

    home = cached_download(f"postgresql-{major}")
    conda.install([f"postgresql {major}.*"], home, remedy=f"Or install it in {system}")
    return home


def client_for(name: str, major: int) -> Path:
    """A pg_dump or pg_restore that is new enough for that major version."""
    return client_program(name) if major <= MAJOR_VERSION else home_of(major) / "bin" / name
