"""Detects a missing or outdated catalog, and restores it, from copies on the storage nodes.

docs/internals/catalog.md has the design, and docs/durability.md is the manual.

Start reading at `copy_service.py`.
"""
