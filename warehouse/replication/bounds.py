"""The sizes and times that bound a stream. Sizes are those of changes in a `Spool`."""

from __future__ import annotations

from dataclasses import dataclass

_MIB = 1024 * 1024


@dataclass(frozen=True, slots=True, kw_only=True)
class Bounds:
    """Only tests pass other values."""

    batch_bytes: int = 8 * _MIB
    """A batch ends with the commit that passes this. It is also the most that is applied in one
    call, and what a source transaction keeps in memory.
    """
    copy_memory_bytes: int = _MIB // 8
    copy_spool_bytes: int = 8192 * _MIB
    """A table fails if more changes arrive during its copy."""
    open_copies: int = 256
    """One is loaded at a time. The others wait for the stream to reach their snapshots."""

    shortest_pause_s: float = 0.1
    longest_pause_s: float = 0.7
    """Between two commits, unless a batch is full."""
    idle_store_s: float = 10.0
    idle_store_bytes: int = 64 * _MIB
    """Progress without changes is stored, and so confirmed, after that time or that much log."""

    first_retry_s: float = 0.1
    longest_retry_s: float = 3.0
    longest_copy_retry_s: float = 60.0
    tolerated_s: float = 10.0
    """An interruption, such as a failover, needs attention when it lasts longer."""
    attempts: int = 5
    """Then a batch is replaced by copies of its tables, and a failing copy needs attention."""
