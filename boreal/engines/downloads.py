"""Where downloaded database servers are: in a per-user cache, or in the container image."""

from __future__ import annotations

import os
import sys
from pathlib import Path

from boreal.engines import POSTGRES, majors
from boreal.engines.versions import is_version, release_of


def image_home(engine: str, version: str) -> Path:
    """The directory of one of the container image's additional builds of an engine, which
    `boreal.local.install_builds` adds. It need not exist.
    """
    return image_builds() / engine / version


def image_versions(engine: str) -> list[str]:
    """The versions of an engine that the container image has besides the one named `bundled`,
    oldest first. Every image has the default PostgreSQL.
    """
    names = {each.name for each in image_builds().glob(f"{engine}/*")}
    if engine == POSTGRES:
        names.add(majors.DEFAULT.bundled)
    return sorted(filter(is_version, names), key=release_of)


def image_builds() -> Path:
    """The directory of the container image's additional builds, with a subdirectory for each
    engine.
    """
    return Path(os.environ.get("BOREAL_BUILDS_DIR") or Path(sys.prefix, "builds"))


def cached_download(name: str) -> Path:
    """The directory of the installation `name` in the per-user download cache. It need
    not exist.
    """
    cache = Path(os.environ.get("XDG_CACHE_HOME", ""))
    if not cache.is_absolute():
        # The servers' account cannot enter /root, so each of root's clusters would need a copy.
        cache = Path("/var/cache") if os.geteuid() == 0 else Path.home() / ".cache"
    return cache / "boreal" / f"{name}-{os.uname().machine}"
