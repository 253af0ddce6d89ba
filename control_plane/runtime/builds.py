"""The engine builds that a runtime can start instances on."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from boreal.errors import BadUsage
from boreal.rpc.generated.catalog_pb2 import EngineBuild

_IN_THE_IMAGE = (
    "the instances of this fleet run the database server of their container image, or the one that "
    "they were started with. To upgrade, deploy an image with the newer version; see "
    "docs/upgrades.md"
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Default:
    """The build of an engine that new clusters get."""

    installation: str
    """As `boreal up` was given it: a directory, or `bundled`."""
    build: EngineBuild


class Builds:
    """The interface, and the behaviour where the control plane has no say in the build."""

    @property
    def known(self) -> Sequence[EngineBuild]:
        """All of them, the default ones first."""
        return ()

    def default(self, engine: str) -> Default | None:  # noqa: ARG002
        """The engine's, once `Runtime.adopt` has been called."""
        return None

    def check_changeable(self) -> None:
        """Raise BadUsage, with the remedy, if clusters cannot get another build here."""
        raise BadUsage(_IN_THE_IMAGE)

    async def add(self, source: str, *, allow_untested: bool = False) -> None:  # noqa: ARG002
        """Add the build at that `EngineBuild.source`, durably. BadUsage if it cannot be used."""
        self.check_changeable()

    def remove(self, build: EngineBuild) -> None:  # noqa: ARG002
        """Forget a build that was added; its files stay. BadUsage."""
        self.check_changeable()

    async def problem(self, target: EngineBuild, former: EngineBuild) -> str:  # noqa: ARG002
        """Why `target` cannot replace `former`; empty if it can."""
        return _IN_THE_IMAGE
