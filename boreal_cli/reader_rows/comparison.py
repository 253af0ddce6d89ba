"""Compares a table on the writer and on a reader while clients write to it.

The two snapshots are moments apart, so the rows that change in between make their buckets differ.
Those are other buckets, or other amounts, in each round. A wrong row makes its bucket differ in
every round by the same amount. So a bucket that is equal once is right.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from enum import Enum, auto
from typing import Final

from boreal.errors import NotNow, UnknownOutcome
from boreal.load_aware_timeout import LoadAwareTimeout
from boreal_cli.reader_rows.instance import Checksums, Instance, Table

_ROUNDS: Final = 8
_CATCH_UP_S: Final = 90.0
"""Longer than a reader stays behind before it starts over."""
_POLL_S: Final = 0.01

_Difference = tuple[int, int]
"""A bucket, and by how much the writer's sum exceeds the reader's."""


class Verdict(Enum):
    """The result for one table on one reader."""

    EQUAL = auto()
    DIFFERENT = auto()
    CHANGING = auto()
    """It was locked, or some buckets were changed in every round."""


async def compare_table(writer: Instance, reader: Instance, table: Table) -> Verdict:
    """Raises as `Instance` and `catch_up` do, except NotNow."""
    seen: Counter[_Difference] = Counter()  # only of the buckets that were never equal
    for _ in range(_ROUNDS):
        repeated = {each for each, rounds in seen.items() if rounds > 1}
        try:
            position = await writer.position() if seen else None
            is_aligned = bool(repeated) and await writer.align(reader, table)
            found = await _differences(writer, reader, table, position)
        except NotNow:
            continue
        if is_aligned and repeated & found:
            return Verdict.DIFFERENT
        unsettled = {bucket for bucket, _ in found} & {bucket for bucket, _ in seen or found}
        seen = Counter(each for each in (*seen.elements(), *found) if each[0] in unsettled)
        if not seen:
            return Verdict.EQUAL
    return Verdict.DIFFERENT if _ROUNDS in seen.values() else Verdict.CHANGING


async def catch_up(reader: Instance, position: str) -> None:
    """Wait for the reader to replay up to a position of the writer. Raises UnknownOutcome."""
    timeout = LoadAwareTimeout(_CATCH_UP_S)
    while not await reader.has_replayed(position):
        if timeout.is_over():
            raise UnknownOutcome("it does not catch up; `boreal status` shows its lag")
        await asyncio.sleep(_POLL_S)


async def _differences(
    writer: Instance, reader: Instance, table: Table, position: str | None
) -> set[_Difference]:
    async def of_reader() -> Checksums:
        if position is not None:
            await catch_up(reader, position)
        return await reader.checksums(table)

    # Both sessions must be idle again before an error is raised.
    ours, theirs = await asyncio.gather(
        writer.checksums(table), of_reader(), return_exceptions=True
    )
    if isinstance(ours, BaseException):
        raise ours
    if isinstance(theirs, BaseException):
        raise theirs
    amounts = {bucket: ours.get(bucket, 0) - theirs.get(bucket, 0) for bucket in {*ours, *theirs}}
    return {(bucket, amount) for bucket, amount in amounts.items() if amount}
