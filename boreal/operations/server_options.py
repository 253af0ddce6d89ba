"""What a user chooses about a new cluster's database server."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class ServerOptions:
    """The engine, version, locale and mode of a new cluster. None stands for the default."""

    engine: str | None = None
    engine_version: str | None = None
    """A major version, a version of that major, or a build with PostGIS."""
    locale: str | None = None
    """The locale of the cluster's databases."""
    like_aurora: bool | None = None
    """Whether the cluster refuses what Aurora refuses. With `boreal up` it also applies to an
    existing first cluster, and becomes the default of later ones.
    """
