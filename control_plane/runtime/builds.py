"""The engine builds that a runtime can start instances on."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from boreal.client.upgrades import has_postgis
from boreal.engines import POSTGRES, majors
from boreal.engines.versions import release_of
from boreal.errors import BadUsage
from boreal.local.builds import BUNDLED as BUNDLED  # noqa: PLC0414 - the catalog uses it too
from boreal.local.builds import chosen_postgres
from boreal.rpc.generated.catalog_pb2 import ClusterSpec, EngineBuild

_FIXED = "the instances of this fleet run the database server that they were started with"


@dataclass(frozen=True, slots=True, kw_only=True)
class Default:
    """The build of an engine that new clusters get."""

    installation: str
    """The installation as `boreal up` was given it: a directory, or `bundled`."""
    build: EngineBuild


def bundled_build(major: int) -> EngineBuild:
    """The build that Boreal downloads for a major version of PostgreSQL."""
    version = majors.numbered(major).bundled
    return EngineBuild(engine=POSTGRES, version=version, source=version)


def has_major_of(spec: ClusterSpec, build: EngineBuild) -> bool:
    """Whether the build has the cluster's engine and major version, and so can open its volume."""
    if build.engine != spec.engine:
        return False
    own = (majors.numbered(spec.major).number,)
    return spec.engine != POSTGRES or release_of(build.version)[:1] == own


class Builds:
    """The engine builds of a fleet. This base class has none, and allows no change of build."""

    in_image = False
    """Whether all agents have these builds, and switch to the one that they are assigned."""
    how_to_add = "`boreal engines add` adds one"
    """The advice in error messages about a missing build."""
    _engine_dir: Path
    """The directory of the engines' files. Only subclasses that have a `default` set it."""

    @property
    def known(self) -> Sequence[EngineBuild]:
        """The fleet's builds, the default ones first."""
        return ()

    @property
    def targets(self) -> Sequence[EngineBuild]:
        """The builds that an upgrade can name: the known ones, and downloadable later majors."""
        later = (bundled_build(each) for each in majors.MAJORS if each > majors.ORIGINAL.number)
        return [*self.known, *(x for x in later if not (self.in_image or x in self.known))]

    def default(self, engine: str) -> Default | None:  # noqa: ARG002
        """Return the engine's default build, or None. It is known once `Runtime.adopt` has run."""
        return None

    def default_for(self, spec: ClusterSpec) -> Default | None:
        """Return the build that a new cluster with this spec gets, or None.

        The fleet's installation is a PostgreSQL 16, so other major versions get a bundled build.
        """
        default = self.default(spec.engine)
        if default and not spec.build.version and (chosen := self._chosen_for(spec)):
            installation = BUNDLED if spec.major else default.installation
            return Default(installation=installation, build=chosen)
        if default is None or not spec.major:
            return default
        bundled = bundled_build(spec.major)
        # An image may have another minor version only, or only one with PostGIS.
        own = [each for each in self.known if has_major_of(spec, each)] if self.in_image else []
        build = max(own, key=lambda x: (not has_postgis(x), release_of(x.version)), default=bundled)
        return Default(installation=BUNDLED, build=build)

    def _chosen_for(self, spec: ClusterSpec) -> EngineBuild | None:
        """Return the build that a new cluster asks for, else the operator's choice for its major.

        Raises BadUsage if the container image lacks it.
        """
        if spec.engine != POSTGRES:
            return None
        build = chosen_postgres(self._engine_dir, spec.major, spec.build.source)
        if build and self.in_image and build not in self.known:
            raise BadUsage(f"the container image has no build {build.source}. {self.how_to_add}")
        return build

    def check_major(self, spec: ClusterSpec) -> None:
        """Raise BadUsage if no instance could run the major version of a new cluster."""
        if (
            self.in_image
            and spec.major
            and not spec.snapshot
            and not any(has_major_of(spec, each) for each in self.known)
        ):
            raise BadUsage(
                f"the container image has no PostgreSQL {spec.major}. Deploy one from `make image "
                f"ENGINE_VERSIONS={bundled_build(spec.major).version}`"
            )

    def check_changeable(self) -> None:
        """Raise BadUsage, with the remedy, if clusters cannot get another build here."""
        raise BadUsage(_FIXED)

    async def add(self, source: str, *, allow_untested: bool = False) -> None:  # noqa: ARG002
        """Add the build at this `EngineBuild.source`, durably. Raises BadUsage if it is
        unusable.
        """
        self.check_changeable()

    def remove(self, build: EngineBuild) -> None:  # noqa: ARG002
        """Forget a build that was added; its files stay. Raises BadUsage if that is not allowed."""
        self.check_changeable()

    async def problem(self, target: EngineBuild, former: EngineBuild) -> str:  # noqa: ARG002
        """Why a cluster cannot move from the engine build `former` to `target`; empty if it can."""
        return _FIXED
