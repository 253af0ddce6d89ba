"""Imports from a running PostgreSQL: `oneshot` copies it, and `live` also follows its changes."""
