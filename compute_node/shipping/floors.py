"""TEMPORARY."""

from compute_node.shipping.gc_horizons import GcHorizons

__all__ = ["GcHorizons"]
