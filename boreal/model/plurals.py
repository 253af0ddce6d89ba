"""Counts as English text."""

from __future__ import annotations


def counted(count: int, noun: str) -> str:
    """Format a count with its noun in the singular or plural: `1 row`, `2,000 rows`."""
    return f"{count:,} {noun}{'' if count == 1 else 's'}"
