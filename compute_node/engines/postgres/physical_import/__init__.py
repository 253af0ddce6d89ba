"""A running stock PostgreSQL as the source of a replica volume. This runs in the replicator.

Start reading at `source.py`.
"""
