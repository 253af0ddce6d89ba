"""Which tables the cut-over compares again, although nothing suggests that they differ. Pure.

The copy and `--verify` compare all tables while the source takes writes. During the cut-over it
takes none, so the amount that is read without a reason is limited.
"""

from __future__ import annotations

from collections.abc import Mapping
from itertools import accumulate
from typing import TypeVar

from boreal_cli.imports.source import Finding, note

BUDGET_BYTES = 128 * 2**20
_QUERY_BYTES = 128 * 2**10
"""Reading this much takes about as long as the queries for an empty table."""

Table = TypeVar("Table")


def split_by_budget(sizes_bytes: Mapping[Table, int]) -> tuple[list[Table], list[Table]]:
    """The smallest tables, as many as the budget covers, and the other tables."""
    tables = sorted(sizes_bytes, key=sizes_bytes.__getitem__)
    totals = accumulate(max(sizes_bytes[table], _QUERY_BYTES) for table in tables)
    covered = sum(total <= BUDGET_BYTES for total in totals)
    return tables[:covered], tables[covered:]


def not_compared_again(names: list[str]) -> Finding:
    """What the user is told about the tables beyond the budget."""
    return note("equal at the copy or the last --verify, and too large to compare again now", names)
