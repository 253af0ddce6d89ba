"""What the tests require of their cluster, by the pytest plugin's options."""

from __future__ import annotations

import asyncio
import os
from dataclasses import dataclass

from boreal.engines import MYSQL, POSTGRES, locales, majors
from boreal.engines.versions import chosen_major
from boreal.errors import BadUsage
from boreal.local.cluster import ClusterConfig
from boreal.model import aurora_versions, like_aurora
from boreal.names import ENGINE_TITLES
from boreal.operations.like_aurora import of_cluster
from boreal.system.environment import own_conninfo


@dataclass(frozen=True, slots=True, kw_only=True)
class Requirements:
    """The engine, version, locale and mode that the tests require of their cluster. None accepts
    any.
    """

    engine: str | None = None
    engine_version: str | None = None
    locale: str | None = None
    like_aurora: bool | None = None

    def accepts_default_fleet(self, first: ClusterConfig) -> bool:
        """Whether a running fleet that nobody has named may be used, given its first cluster."""
        mode = like_aurora.of_new_fleet(os.environ, asked=self.like_aurora)
        if self.engine_version or self.locale or self.engine not in {None, first.engine}:
            return False
        return mode == _is_like_aurora(first)

    def check(self, clone: ClusterConfig) -> None:
        """Raise BadUsage unless a running clone has the engine, major version, mode and locale."""
        title = ENGINE_TITLES[clone.engine]
        if self.engine not in {None, clone.engine}:
            raise _mismatch(f"--boreal-engine is {self.engine}", f"runs {title}")
        if self.engine_version and chosen_major(clone.engine, self.engine_version) != clone.major:
            found = f"runs {title} {majors.numbered(clone.major).number}"
            raise _mismatch(f"--boreal-engine-version is {self.engine_version}", found)
        asked = self.engine_version if clone.engine == MYSQL else None
        if asked and not aurora_versions.satisfies(clone.aurora_version, asked):
            found = f"has version {clone.aurora_version or aurora_versions.NEWEST} of Aurora MySQL"
            raise _mismatch(f"--boreal-engine-version is {asked}", found)
        if self.like_aurora and not _is_like_aurora(clone):
            raise _mismatch("--boreal-like-aurora is set", "is not like Aurora")
        if self.like_aurora is False and _is_like_aurora(clone):
            raise _mismatch("--boreal-no-like-aurora is set", "is like Aurora")
        if self.locale:
            found = _locale_of(clone) if clone.engine == POSTGRES else ""
            if _normalized(found) != _normalized(self.locale):
                locales.check(self.locale, clone.engine)  # it has a remedy for a missing locale
                raise _mismatch(f"--boreal-locale is {self.locale}", f"has {found}")


def _locale_of(clone: ClusterConfig) -> str:
    """The locale that a new database gets."""
    import psycopg

    query = "SELECT datcollate FROM pg_database WHERE datname = 'template1'"
    with psycopg.connect(own_conninfo(clone.dsn)) as connection:
        ((locale,),) = connection.execute(query).fetchall()
    return str(locale)


def _normalized(locale: str) -> str:
    """Normalize a locale's name for comparison: the C library takes en_US.UTF-8 and en_US.utf8 for
    the same.
    """
    return locale.replace("-", "").lower()


def _is_like_aurora(config: ClusterConfig) -> bool:
    return asyncio.run(of_cluster(config))


def _mismatch(asked: str, found: str) -> BadUsage:
    remedy = "name another one with --boreal-from"
    return BadUsage(f"{asked}, but the cluster to clone {found}; {remedy}")
