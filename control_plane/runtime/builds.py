"""The engine builds that a runtime can start instances on."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from boreal.errors import BadUsage
from boreal.rpc.generated.catalog_pb2 import EngineBuild

_FIXED = "the instances of this fleet run the database server that they were started with"


@dataclass(frozen=True, slots=True, kw_only=True)
class Default:
    """The build of an engine that new clusters get."""

    installation: str
    """As `boreal up` was given it: a directory, or `bundled`."""
    build: EngineBuild


class Builds:
    """The interface, and the behaviour where the control plane has no say in the build."""

    in_image = False
    """Whether all agents have these builds, and switch to the one that they are assigned."""
    how_to_add = "`boreal engines add` adds one"
    """The remedy for a missing build."""

    @property
    def known(self) -> Sequence[EngineBuild]:
        """All of them, the default ones first."""
        return ()

    def default(self, engine: str) -> Default | None:  # noqa: ARG002
        """The engine's, once `Runtime.adopt` has been called."""
        return None

    def check_changeable(self) -> None:
        """Raise BadUsage, with the remedy, if clusters cannot get another build here."""
        raise BadUsage(_FIXED)

    async def add(self, source: str, *, allow_untested: bool = False) -> None:  # noqa: ARG002
        """Add the build at that `EngineBuild.source`, durably. BadUsage if it cannot be used."""
        self.check_changeable()

    def remove(self, build: EngineBuild) -> None:  # noqa: ARG002
        """Forget a build that was added; its files stay. BadUsage."""
        self.check_changeable()

    async def problem(self, target: EngineBuild, former: EngineBuild) -> str:  # noqa: ARG002
        """Why `target` cannot replace `former`; empty if it can."""
        return _FIXED
