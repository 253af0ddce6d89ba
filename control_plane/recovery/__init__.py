"""Copies of the catalog on the storage nodes: they reveal a missing or older one, and replace it.

docs/internals/catalog.md has the design, and docs/recovery.md is the manual.

Start reading at `copy_service.py`.
"""
