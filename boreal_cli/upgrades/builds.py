"""Carries out `boreal engines`: lists, adds and removes a fleet's engine builds."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Mapping, Sequence
from pathlib import Path
from types import MappingProxyType
from typing import Any

from boreal.client.control import Place, connect, of_control_plane
from boreal.engines import POSTGRES, majors
from boreal.engines.downloads import image_home
from boreal.engines.postgres.build_choices import DEFAULTS_VARIABLE, default_source
from boreal.engines.versions import POSTGIS, check_tested, is_version, release_of
from boreal.errors import BadUsage
from boreal.local import builds
from boreal.local.cluster import ClusterConfig
from boreal.operations.printable import printable
from boreal.rpc.generated.catalog_pb2 import CatalogListing
from boreal_cli.table import Column, Line, table

_COLUMNS = (Column("engine"), Column("version"), Column("from"), Column("clusters", wraps=True))


def source_of(typed: str) -> str:
    """The `EngineBuild.source` for a version or a directory as a user typed it."""
    return typed if not typed or is_version(typed) else os.path.abspath(typed)  # noqa: PTH100


async def change(
    place: Place, action: str | None, typed: str, *, allow_untested: bool = False
) -> CatalogListing:
    """Add or remove an engine build, unless `action` is None; return the catalog's listing."""
    source = source_of(typed)
    async with connect(place) as control:
        listing = await of_control_plane(control.catalog.listing(), place)
        if action == "remove":
            return await control.catalog.change_builds(remove=source)
        if action is None:
            return listing
        if isinstance(place, ClusterConfig):
            # Here the user sees the progress of a download; in the control plane's log, not.
            engine = builds.engine_of(source)
            if not allow_untested:
                check_tested(engine, source)
            await asyncio.to_thread(builds.inspect, engine, source, place.fleet.engine_dir)
        return await control.catalog.change_builds(add=source, allow_untested=allow_untested)


async def fetch(place: Place, to: str, *, allow_major: bool) -> None:
    """Download the build that a local fleet's upgrade needs, so that the user sees the progress."""
    if not (isinstance(place, ClusterConfig) and is_version(to)):
        return
    later = majors.MAJORS.get(release_of(to)[0]) if allow_major else None
    if to.endswith(POSTGIS):
        await change(place, "add", to)
    elif later and (to == later.bundled or (to == str(later.number) and not _runs_postgis(place))):
        await asyncio.to_thread(builds.inspect, POSTGRES, later.bundled, place.fleet.engine_dir)


def _runs_postgis(config: ClusterConfig) -> bool:
    return any(each.build.endswith(POSTGIS) for each in config.compute)


def choices_directory(place: Place, source: str) -> Path:
    """The directory of the file with the operator's choices about PostgreSQL builds, such as
    defaults.

    Raises BadUsage for a remote fleet, or if the build `source` is not PostgreSQL's.
    """
    if not isinstance(place, ClusterConfig):
        raise BadUsage(
            "that can be set only on the machine of a local fleet. In containers, set "
            f"${DEFAULTS_VARIABLE} or build an image: see `boreal docs extensions`"
        )
    if builds.engine_of(source) != POSTGRES:
        raise BadUsage("that is for builds of PostgreSQL; `boreal up --mysql` chooses MySQL's")
    return place.fleet.engine_dir


def chosen_defaults(place: Place) -> dict[int, str]:
    """The sources of the default builds that were chosen for a local fleet, by major version."""
    if not isinstance(place, ClusterConfig):
        return {}
    sources = {n: default_source(place.fleet.engine_dir, x) for n, x in majors.MAJORS.items()}
    return {number: source for number, source in sources.items() if source}


def to_json(
    listing: CatalogListing, chosen: Mapping[int, str] = MappingProxyType({})
) -> list[dict[str, Any]]:
    """The fleet's engine builds in the stable JSON form.

    `chosen` has the source of each major version's chosen default build.
    """
    first = {each.engine: each for each in reversed(listing.builds)}
    sources = {majors.DEFAULT.number: majors.DEFAULT.bundled}
    if original := first.pop(POSTGRES, None):
        sources[majors.ORIGINAL.number] = original.source
    defaults = {*(sources | dict(chosen)).values(), *(each.source for each in first.values())}
    specs = [each.spec for each in listing.entries]
    # A cluster keeps its build when the fleet's default changes with a newer Boreal.
    rows = [*listing.builds]
    for spec in specs:
        if spec.build.version and spec.build not in rows:
            rows.append(spec.build)
    return [
        {
            "engine": build.engine,
            "version": build.version,
            "source": build.source,
            "default": build.source in defaults,
            "clusters": [spec.name for spec in specs if spec.build == build],
        }
        for build in rows
    ]


def to_lines(found: Sequence[dict[str, Any]], width: int) -> list[Line]:
    """A table of the engine builds for the terminal."""
    rows = [
        (
            each["engine"],
            (each["source"] if is_version(each["source"]) else each["version"])
            + (" (default)" if each["default"] else ""),
            _origin(each["engine"], each["source"]),
            ", ".join(each["clusters"]),
        )
        for each in found
    ]
    return table(_COLUMNS, rows, width)


def _origin(engine: str, source: str) -> str:
    if not is_version(source):
        return printable(source)
    home = image_home(engine, source)
    return str(home.readlink()) if home.is_symlink() else "conda-forge"
