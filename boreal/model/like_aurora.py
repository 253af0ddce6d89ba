"""Decides whether a new cluster has Aurora's refusals and defaults. Pure."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Mapping

    from boreal.rpc.generated.catalog_pb2 import ClusterSpec, FleetSpec

VARIABLE: Final = "BOREAL_LIKE_AURORA"
_OFF: Final = frozenset({"0", "false", "no", "off"})


def of_new_fleet(environment: Mapping[str, str], *, asked: bool | None) -> bool:
    """Whether a new fleet is like Aurora: as `asked`, else unless the environment opts out."""
    return environment.get(VARIABLE, "").lower() not in _OFF if asked is None else asked


def of_new_cluster(spec: ClusterSpec, fleet: FleetSpec) -> bool:
    """Whether a new cluster is like Aurora: as its spec asks, else by the fleet's default.

    That default is not for a copy, whose spec must have the mode of its source.
    """
    is_copy = spec.HasField("origin") and not spec.origin.physical_import
    return spec.like_aurora if is_copy or spec.HasField("like_aurora") else not fleet.no_like_aurora
