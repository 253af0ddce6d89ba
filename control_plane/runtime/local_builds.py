"""The engine builds of a local fleet: those of `boreal up`, and those that users added."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Sequence
from pathlib import Path
from subprocess import SubprocessError
from typing import Final

from google.protobuf import json_format

from boreal.engines import MYSQL, POSTGRES, majors
from boreal.engines.versions import check_tested
from boreal.errors import BadUsage, BorealError
from boreal.local import builds
from boreal.local.cluster import ClusterConfig
from boreal.local.fleet import ENGINE
from boreal.observability import logs
from boreal.rpc.generated.catalog_pb2 import EngineBuild
from boreal.system.files import make_public_directory, write_atomic
from control_plane.runtime.builds import Builds, Default, bundled_build

_MOST_ADDED: Final = 50
_OF_DEFAULT_MAJOR: Final = bundled_build(majors.DEFAULT.number)

_log = logs.Log()


class LocalBuilds(Builds):
    """The engine builds of a local fleet. Those that users add are listed in
    `engine/builds.json`.
    """

    def __init__(self, fleet: Path) -> None:
        self._engine_dir = fleet / ENGINE
        self._file = self._engine_dir / "builds.json"
        self._added = _read(self._file)
        self._defaults: dict[str, Default] = {}
        self._inspected: dict[str, tuple[str, int]] = {}

    @property
    def known(self) -> Sequence[EngineBuild]:
        """The default builds, followed by those that users have added."""
        defaults = (each.build for each in self._defaults.values() if each.build.version)
        added = (x for x in self._added if not (self._is_default(x) or x == _OF_DEFAULT_MAJOR))
        return [*defaults, _OF_DEFAULT_MAJOR, *added]

    def default(self, engine: str) -> Default | None:
        """Return the engine's default build, as `refresh` found it; None before that."""
        return self._defaults.get(engine)

    async def refresh(self, config: ClusterConfig) -> None:
        """Inspect the default builds again if `boreal up` or a package manager has changed them."""
        for engine, chosen in ((POSTGRES, config.fleet.postgres), (MYSQL, config.fleet.mysql)):
            state = chosen, _changed_ns(chosen)
            if self._inspected.get(engine) != state:
                build = await self._default_build(engine, chosen)
                self._defaults[engine] = Default(installation=chosen, build=build)
                self._inspected[engine] = state

    def option_for(self, engine: str, source: str) -> str:
        """Return the value of `InstanceEntry.build` for a build's source; empty for the default."""
        return "" if self._is_default(EngineBuild(engine=engine, source=source)) else source

    def check_changeable(self) -> None:
        """Raise nothing, because a local fleet's clusters can always change their build."""

    async def add(self, source: str, *, allow_untested: bool = False) -> None:
        """Inspect the build at `source`, downloading it if needed, and add it to the list.

        Raises BadUsage if it is unusable, or is untested without `allow_untested`.
        """
        engine = builds.engine_of(source)
        if not allow_untested:
            check_tested(engine, source)  # before a download
        build = await asyncio.to_thread(builds.inspect, engine, source, self._engine_dir)
        if not allow_untested:
            check_tested(engine, build.version)
        others = [each for each in self._added if each.source != source]
        if len(others) >= _MOST_ADDED:
            raise BadUsage(f"a fleet has at most {_MOST_ADDED} added builds; remove some")
        self._save([*others, build])

    def remove(self, build: EngineBuild) -> None:
        """Remove a build from the list; its files stay. Raises BadUsage for the default build."""
        if self._is_default(build):
            raise BadUsage(
                f"{build.source} is the default build; `boreal up --{build.engine}` changes that"
            )
        if build == _OF_DEFAULT_MAJOR:
            raise BadUsage(f"{build.source} comes with Boreal; only added builds can be removed")
        builds.forget_choices(build, self._engine_dir)
        self._save([each for each in self._added if each != build])

    async def problem(self, target: EngineBuild, former: EngineBuild) -> str:
        """Say why `target` cannot replace `former`; empty if it can."""
        if self._is_default(former):  # as its instances name it: `bundled` may need no download
            installation = self._defaults[former.engine].installation
            former = EngineBuild(engine=former.engine, version=former.version, source=installation)
        try:
            await asyncio.to_thread(builds.check, target, former, self._engine_dir)
        except (BorealError, OSError, SubprocessError) as error:
            return str(error)
        return ""

    async def _default_build(self, engine: str, chosen: str) -> EngineBuild:
        if chosen == builds.BUNDLED:  # it may not have been downloaded
            version = builds.BUNDLED_VERSIONS[engine]
            return EngineBuild(engine=engine, version=version, source=version)
        try:
            return await asyncio.to_thread(builds.inspect, engine, chosen, self._engine_dir)
        except BadUsage:  # instances say why when they start
            return EngineBuild(engine=engine, source=chosen)

    def _is_default(self, build: EngineBuild) -> bool:
        default = self._defaults.get(build.engine)
        return default is not None and default.build.source == build.source

    def _save(self, added: list[EngineBuild]) -> None:
        make_public_directory(self._engine_dir)
        text = json.dumps([json_format.MessageToDict(each) for each in added], indent=2)
        write_atomic(self._file, text + "\n")
        self._added = added


def _changed_ns(chosen: str) -> int:
    """Return when an installation's `bin` directory last changed; 0 if bundled or missing.

    A package manager renames new programs into that directory.
    """
    try:
        return 0 if chosen == builds.BUNDLED else Path(chosen, "bin").stat().st_ctime_ns
    except OSError:
        return 0


def _read(file: Path) -> list[EngineBuild]:
    """Read the list of added builds; log a damaged file and treat it as empty.

    Clusters record their builds themselves, so a damaged list must not keep them down.
    """
    try:
        return [json_format.ParseDict(each, EngineBuild()) for each in json.loads(file.read_text())]
    except FileNotFoundError:
        return []
    except (OSError, ValueError, TypeError, json_format.ParseError) as error:
        _log.error("the added builds are unknown; add them again", file=str(file), why=str(error))
        return []
