"""The engines' version numbers. Pure."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from boreal.engines import MYSQL, POSTGRES, majors
from boreal.errors import BadUsage
from boreal.model import aurora_versions
from boreal.names import ENGINE_TITLES

if TYPE_CHECKING:
    from boreal.rpc.generated.catalog_pb2 import ClusterSpec

_NUMBER: Final = re.compile(r"[0-9]{1,4}(\.[0-9]{1,4}){0,2}")
POSTGIS: Final = "+postgis"
"""The suffix that turns a version of PostgreSQL into the name of its build with PostGIS."""
_TESTED: Final = {
    POSTGRES: tuple(each.tested for each in majors.MAJORS.values()),
    MYSQL: ("8.4.2",),
}
"""The newest version of each major against whose own recovery Boreal's redo was tested, by
engine.
"""
_MAJOR_PARTS: Final = {POSTGRES: 1, MYSQL: 2}


def is_version(name: str) -> bool:
    """Whether an installation's name is a version, which stands for conda-forge's build of it."""
    number = name.removesuffix(POSTGIS)
    return _NUMBER.fullmatch(number) is not None and (number == name or number.count(".") == 1)


def version_of(reported: str) -> str:
    """A server's version without the packager's suffix; empty if it has none."""
    found = _NUMBER.match(reported)
    return found[0] if found else ""


def release_of(version: str) -> tuple[int, ...]:
    """The numbers of a version, for comparisons."""
    return tuple(int(part) for part in version_of(version).split(".") if part)


def major_of(engine: str, version: str) -> tuple[int, ...]:
    """The numbers of a version that name its major version."""
    return release_of(version)[: _MAJOR_PARTS[engine]]


def tested(engine: str, version: str) -> str:
    """The newest minor version, within the major of `version`, with which Boreal's redo was tested;
    empty if Boreal does not run that major.
    """
    major = major_of(engine, version)
    return next((each for each in _TESTED[engine] if major_of(engine, each) == major), "")


def check_major(engine: str, name: str, *, exact: bool = False) -> None:
    """Raise BadUsage if `name` is a version, and not of a major version that Boreal runs.

    With `exact`, also if it names no minor version, or one that is too old.
    """
    if is_version(name) and not tested(engine, name):
        own = ", ".join(each.rpartition(".")[0] for each in _TESTED[engine])
        raise BadUsage(
            f"{ENGINE_TITLES[engine]} {name} is another major version, and Boreal runs only {own}: "
            "its storage nodes decode and replay the WAL themselves, and that format changes "
            f"between major versions. To move to {name}, replicate logically to a server outside "
            "of Boreal"
        )
    if exact and len(release_of(name)) != _MAJOR_PARTS[engine] + 1:
        raise BadUsage(f"{name} is no minor version of {ENGINE_TITLES[engine]}")
    if exact and engine == POSTGRES:
        check_oldest(name)


def check_oldest(version: str) -> None:
    """Raise BadUsage if Boreal's extension cannot be loaded into this version of PostgreSQL."""
    major = majors.of_version(version)
    if release_of(version) < release_of(major.oldest):
        raise BadUsage(
            f"PostgreSQL {version_of(version)} lacks functions that Boreal's extension calls. The "
            f"oldest version that has them is {major.oldest}. Update it, or use {major.bundled}, "
            "which Boreal downloads"
        )


def untested(engine: str, version: str) -> str:
    """A warning about a minor version that is newer than the last tested one; empty for any
    other.
    """
    newest = tested(engine, version)
    if not newest or release_of(version) <= release_of(newest):
        return ""
    return (
        f"{ENGINE_TITLES[engine]} {version_of(version)} is newer than {newest}, the last "
        "version that Boreal's redo was tested with. A minor release can change the WAL, and the "
        "storage nodes could then build wrong pages"
    )


def check_tested(engine: str, version: str) -> None:
    """Raise BadUsage if `version` is newer than the last one with which Boreal's redo was tested.
    An installation that is named by its directory passes.
    """
    if risk := untested(engine, version):
        raise BadUsage(
            f"{risk}. Use {tested(engine, version)} or a newer Boreal, or accept the risk with "
            "--allow-untested-version"
        )


def chosen_major(engine: str | None, version: str | None) -> int:
    """The `ClusterSpec.major` for a user's --engine-version, or that of a new, empty cluster if it
    is empty. Raises BadUsage.
    """
    if not version:
        return 0 if engine == MYSQL else majors.stored(majors.DEFAULT)
    if chosen_aurora_version(engine, version):
        return 0
    if not is_version(version) or (engine == MYSQL and version.endswith(POSTGIS)):
        newest = majors.MAJORS[max(majors.MAJORS)]
        raise BadUsage(
            f"{version[:80]!r} is no version, such as {newest.number} or {newest.bundled}{POSTGIS}"
        )
    check_tested(POSTGRES, chosen_build(version))
    if engine == MYSQL:
        check_major(MYSQL, version)
        return 0
    return majors.stored(majors.of_version(version))


def chosen_aurora_version(engine: str | None, version: str | None) -> str:
    """The version of Aurora MySQL that --engine-version names; else empty."""
    return aurora_versions.parse(version) if engine == MYSQL and version else ""


def chosen_build(version: str | None) -> str:
    """The special build that --engine-version names, such as 16.10+postgis; empty for a plain
    version, which names a major.
    """
    return version if version and version.endswith(POSTGIS) and is_version(version) else ""


def ask_for_build(spec: ClusterSpec, version: str | None) -> None:
    """Set a cluster spec's build to the PostGIS build that `version` names, if the spec has no
    build yet and is of the same major version.
    """
    source = chosen_build(version)
    if source and not spec.build.version and chosen_major(spec.engine, source) == spec.major:
        spec.build.source = source
