"""TEMPORARY."""

from compute_node.engines.postgres.bundles.slot_persistence import slots_behind

__all__ = ["slots_behind"]
