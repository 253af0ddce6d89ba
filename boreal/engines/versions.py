"""The engines' version numbers. Pure."""

from __future__ import annotations

import re
from typing import Final

from boreal.engines import MYSQL, POSTGRES
from boreal.errors import BadUsage
from boreal.names import ENGINE_TITLES

_NUMBER: Final = re.compile(r"[0-9]{1,4}(\.[0-9]{1,4}){0,2}")
_MAJOR: Final = {POSTGRES: (16,), MYSQL: (8, 4)}
TESTED: Final = {POSTGRES: "16.14", MYSQL: "8.4.2"}
"""The newest versions whose own recovery the tests have compared Boreal's redo with."""


def is_version(name: str) -> bool:
    """Whether an installation's name means conda-forge's build of that version."""
    return _NUMBER.fullmatch(name) is not None


def version_of(reported: str) -> str:
    """A server's version without the packager's suffix; empty if it has none."""
    found = _NUMBER.match(reported)
    return found[0] if found else ""


def release_of(version: str) -> tuple[int, ...]:
    """The numbers of a version, for comparisons."""
    return tuple(int(part) for part in version_of(version).split(".") if part)


def check_major(engine: str, name: str, *, exact: bool = False) -> None:
    """Raise BadUsage if `name` is a version, and not of the major version that Boreal runs.

    With `exact`, also if it names no minor version.
    """
    major = _MAJOR[engine]
    if is_version(name) and release_of(name)[: len(major)] != major:
        title, own = ENGINE_TITLES[engine], ".".join(map(str, major))
        raise BadUsage(
            f"{title} {name} is another major version, and Boreal runs only {own}: its storage "
            "nodes decode and replay the WAL themselves, and that format changes between major "
            f"versions. To move to {name}, replicate logically to a server outside of Boreal"
        )
    if exact and len(release_of(name)) != len(major) + 1:
        raise BadUsage(f"{name} is no minor version of {ENGINE_TITLES[engine]}")


def untested(engine: str, version: str) -> str:
    """The risk of running a minor version that is newer than `TESTED`; empty for any other."""
    release, major = release_of(version), _MAJOR[engine]
    if release[: len(major)] != major or release <= release_of(TESTED[engine]):
        return ""
    return (
        f"{ENGINE_TITLES[engine]} {version_of(version)} is newer than {TESTED[engine]}, the last "
        "version that Boreal's redo was tested with. A minor release can change the WAL, and the "
        "storage nodes could then build wrong pages"
    )


def check_tested(engine: str, version: str) -> None:
    """Raise BadUsage if `version` is `untested`. A directory's name passes."""
    if risk := untested(engine, version):
        raise BadUsage(
            f"{risk}. Use {TESTED[engine]} or a newer Boreal, or accept the risk with "
            "--allow-untested-version"
        )
