"""What a fleet's operator has chosen about the builds of PostgreSQL.

The choices are a file in the engine directory, so no caller of an API can make them. A container
image can have such a file too, beside its builds. BOREAL_DEFAULT_BUILDS overrides the default
builds of both files.
"""

from __future__ import annotations

import json
import os
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Final

from boreal.concurrency import locks
from boreal.engines import majors
from boreal.engines.downloads import image_builds
from boreal.engines.postgres import installation
from boreal.engines.postgres.extensions import POLICIES
from boreal.engines.versions import is_version
from boreal.errors import BadUsage
from boreal.system import cached_files
from boreal.system.files import make_public_directory

DEFAULTS_VARIABLE: Final = "BOREAL_DEFAULT_BUILDS"
"""The environment variable that lists default builds, separated by spaces. Each is the default of
its major version.
"""
_FILE: Final = "choices.json"
_FORMAT: Final = 1
_LOCK_S: Final = 30.0


@dataclass(frozen=True, slots=True, kw_only=True)
class _Choices:
    """The content of choices.json: the default builds, and the extensions that were allowed."""

    format: int = _FORMAT
    defaults: dict[str, str] = field(default_factory=dict)
    """The default build of each major version, as an `EngineBuild.source`."""
    allowed_extensions: dict[str, list[str]] = field(default_factory=dict)
    """The extensions that the operator has allowed, by the real path of their build."""


def default_source(engine_dir: Path, major: majors.Major) -> str:
    """The build that was chosen for new clusters of a major version; empty if none was. Raises
    BadUsage.
    """
    named = (each for each in from_environment() if majors.of_version(version_at(each)) is major)
    stored = _read(image_builds()).defaults | _read(engine_dir).defaults
    return next(named, "") or stored.get(str(major.number), "")


def from_environment() -> list[str]:
    """The default builds that BOREAL_DEFAULT_BUILDS names, as versions or absolute paths."""
    names = os.environ.get(DEFAULTS_VARIABLE, "").split()
    return [name if is_version(name) else str(Path(name).absolute()) for name in names]


def version_at(source: str) -> str:
    """The version of a build that is named by its version or directory. Never downloads; raises
    BadUsage.
    """
    return source if is_version(source) else installation.locate(Path(source)).version


def set_default(engine_dir: Path, source: str) -> None:
    """Make a build the default of its major version, and download it if necessary. Raises
    BadUsage.
    """
    major = installation.obtain(source, engine_dir).major
    with _editing(engine_dir) as choices:
        choices.defaults[str(major.number)] = source


def allowed_extensions(engine_dir: Path, installed: installation.Installation) -> list[str]:
    """The build's extensions that the master user may create although Boreal does not know them."""
    home, files = str(installed.home.resolve()), map(_read, (image_builds(), engine_dir))
    return [name for choices in files for name in choices.allowed_extensions.get(home, ())]


def allow_extensions(engine_dir: Path, source: str, names: Collection[str]) -> None:
    """Let the master user create the named extensions of a build.

    Raises BadUsage if one is not installed, or is known to be unsafe.
    """
    installed = installation.obtain(source, engine_dir)
    directory = installed.home / installed.share / "extension"
    present = {path.stem for path in directory.glob("*.control")}
    for name in names:
        if name not in present:
            raise BadUsage(f"{source} has no extension {name[:80]!r}; install it in {directory}")
        if name in POLICIES and not POLICIES[name].trusted:
            raise BadUsage(f"{name} cannot be allowed: it {POLICIES[name].why}")
    with _editing(engine_dir) as choices:
        allowed = choices.allowed_extensions.setdefault(str(installed.home.resolve()), [])
        allowed += sorted({*names} - {*allowed})


def forget(engine_dir: Path, source: str) -> None:
    """Remove a build from the operator's default builds, and forget which extensions were allowed
    for it.
    """
    with _editing(engine_dir) as choices:
        choices.allowed_extensions.pop(str(installation.home_of(source).resolve()), None)
        for major in [major for major, chosen in choices.defaults.items() if chosen == source]:
            del choices.defaults[major]


def _read(engine_dir: Path) -> _Choices:
    path = engine_dir / _FILE
    try:
        content = json.loads(path.read_text())
        if content["format"] != _FORMAT:
            raise BadUsage(f"a newer Boreal wrote {path}; use that")
        return _Choices(**content)
    except FileNotFoundError:
        return _Choices()
    except (ValueError, KeyError, TypeError) as error:
        raise BadUsage(
            f"{path} is damaged. Delete it, and repeat `boreal engines default` and "
            "`boreal engines add --allow-extension`"
        ) from error


@contextmanager
def _editing(engine_dir: Path) -> Iterator[_Choices]:
    make_public_directory(engine_dir)
    busy = BadUsage("another command is changing the fleet's builds; try again")
    with locks.held(engine_dir / "choices.lock", within_s=_LOCK_S, otherwise=lambda _: busy):
        yield (choices := _read(engine_dir))
        cached_files.ensure_file(engine_dir / _FILE, json.dumps(asdict(choices), indent=2).encode())
