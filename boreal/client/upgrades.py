"""What the control plane and its clients both need to know of minor upgrades. Pure."""

from __future__ import annotations

from typing import Final

from boreal.engines.versions import is_version
from boreal.rpc.generated.catalog_pb2 import EngineBuild, Upgrade

UNDER_WAY: Final = frozenset(
    {Upgrade.CHECKING, Upgrade.APPLYING, Upgrade.AT_NEXT_START, Upgrade.ROLLING_BACK}
)
BUSY: Final = UNDER_WAY - {Upgrade.AT_NEXT_START}
"""The stages that end by themselves."""


def title(build: EngineBuild) -> str:
    """Its name in a message."""
    return build.source if is_version(build.source) else f"{build.version} in {build.source}"
