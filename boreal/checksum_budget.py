"""Which tables are compared by checksum while writes stall for a cut-over. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from itertools import accumulate
from typing import Final, TypeVar

_QUERY_BYTES: Final = 128 * 2**10
"""Reading this much takes about as long as the queries for an empty table."""

Table = TypeVar("Table")


def split_smallest(
    sizes_bytes: Mapping[Table, int], budget_bytes: int
) -> tuple[list[Table], list[Table]]:
    """The smallest tables, as many as the budget covers, and the other tables."""
    tables = sorted(sizes_bytes, key=sizes_bytes.__getitem__)
    totals = accumulate(max(sizes_bytes[table], _QUERY_BYTES) for table in tables)
    covered = sum(total <= budget_bytes for total in totals)
    return tables[:covered], tables[covered:]
