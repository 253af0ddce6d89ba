"""The deletion protection of a local fleet's clusters, also while the fleet is stopped."""

from __future__ import annotations

from typing import Final

from boreal.errors import BadUsage
from boreal.local import stored_catalog
from boreal.local.cluster import where_option
from boreal.local.fleet import FleetConfig

_CLUSTER: Final = """
    SELECT json_extract(json, '$.name') FROM spec
    WHERE json_extract(json, '$.deletion_protection')
        AND json_extract(json, '$.snapshot') IS NULL AND json_extract(json, '$.deleting') IS NULL
"""
_GLOBAL_CLUSTERS: Final = """
    SELECT json_extract(json, '$.record.name') FROM membership
    WHERE json_extract(json, '$.record.deletion_protection')
        AND json_extract(json, '$.record.primary') = :region
        AND json_extract(json, '$.stage') != 'alone'
    UNION
    SELECT json_extract(value, '$.name') FROM region, json_each(region.json, '$.empty_clusters')
    WHERE json_extract(value, '$.deletion_protection')
"""
"""Selects the protected global clusters that have their primary here, or no member at all."""
_KINDS: Final = (
    (_CLUSTER, "modify-db-cluster --db-cluster-identifier"),
    (_GLOBAL_CLUSTERS, "modify-global-cluster --global-cluster-identifier"),
)


def check_unprotected(fleet: FleetConfig) -> None:
    """Raise BadUsage if a cluster or a global cluster of the fleet has deletion protection."""
    protected = [(x, call) for query, call in _KINDS for x in stored_catalog.select(fleet, query)]
    if protected:
        names, where = ", ".join(name for name, _ in protected), where_option(fleet.directory)
        commands = (f"aws rds {call} {name} --no-deletion-protection" for name, call in protected)
        raise BadUsage(
            f"nothing was deleted, because deletion protection is on for {names}. Turn it off "
            f'first, while the fleet runs:\n  eval "$(boreal aws-env{where})"\n  '
            + "\n  ".join(commands)
        )
