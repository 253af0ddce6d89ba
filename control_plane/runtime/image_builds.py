"""The engine builds of a fleet in containers: those of the control plane's own image."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from pathlib import Path
from subprocess import SubprocessError

from boreal.engines.downloads import image_versions
from boreal.engines.versions import version_of
from boreal.errors import BadUsage, BorealError
from boreal.local import builds
from boreal.rpc.generated.catalog_pb2 import EngineBuild
from control_plane.runtime.builds import Builds, Default


class ImageBuilds(Builds):
    """The builds in the container image: bundled, or added by `boreal.local.install_builds`.

    It downloads nothing.
    """

    in_image = True
    how_to_add = (
        'To add one, deploy an image from `make image ENGINE_VERSIONS="VERSION ..."`; see '
        "`boreal docs upgrades`"
    )

    def __init__(self, engine_dir: Path) -> None:
        self._engine_dir = engine_dir
        bundled = builds.BUNDLED_VERSIONS
        added = ((engine, version) for engine in bundled for version in image_versions(engine))
        self._known = [
            EngineBuild(engine=engine, version=version_of(version), source=version)
            for engine, version in (*bundled.items(), *added)
        ]

    @property
    def known(self) -> Sequence[EngineBuild]:
        """The image's builds, the bundled ones first."""
        return self._known

    def default(self, engine: str) -> Default | None:
        """Return the engine's bundled build as the default."""
        build = next((each for each in self._known if each.engine == engine), None)
        return Default(installation=builds.BUNDLED, build=build) if build else None

    def check_changeable(self) -> None:
        """Raise nothing, because clusters can move between the image's builds."""

    async def add(self, source: str, *, allow_untested: bool = False) -> None:  # noqa: ARG002
        """Do nothing if the image has the build already; otherwise raise BadUsage."""
        if all(each.source != source for each in self._known):
            raise BadUsage(f"the container image has no build {source[:200]!r}. {self.how_to_add}")

    def remove(self, build: EngineBuild) -> None:
        """Raise BadUsage, because a build cannot be removed from the container image."""
        raise BadUsage(
            f"{build.version} is part of the container image, which has the bundled builds and "
            'those of `make image ENGINE_VERSIONS="VERSION ..."`. Deploy another image'
        )

    async def problem(self, target: EngineBuild, former: EngineBuild) -> str:
        """Say why `target` cannot replace `former` in this image; empty if it can."""
        for build in (target, former):
            if build not in self._known:
                return f"the container image no longer has {build.version}. {self.how_to_add}"
        try:
            await asyncio.to_thread(builds.check, target, former, self._engine_dir)
        except (BorealError, OSError, SubprocessError) as error:
            return str(error)
        return ""
