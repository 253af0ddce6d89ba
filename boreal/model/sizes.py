"""Numbers of bytes as short text, for tables and pages."""

from __future__ import annotations


def size(size_bytes: int | None) -> str:
    """Format a size in a unit that needs few digits, such as `512 KiB`; `-` for None."""
    if size_bytes is None:
        return "-"
    for unit in ("B", "KiB", "MiB"):
        if size_bytes < 10_000:
            return f"{size_bytes} {unit}"
        size_bytes //= 1024
    return f"{size_bytes} GiB"
