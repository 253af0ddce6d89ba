"""Runs the comparison of tables (`boreal.comparison`) for `--verify` and `--finish`."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Mapping
from contextlib import aclosing

from boreal.comparison.all_tables import Progress, compare_tables
from boreal.comparison.server import Pair, Table
from boreal.comparison.table import Result, Verdict
from boreal.errors import Failed
from boreal.operations.printable import printable
from boreal.operations.reporter import Reporter
from data_import.source import Job

BASELINE = "baseline"
"""A key of `Job.notes`: the servers' state at the last comparison that left all tables equal."""
_WATCH_S = 0.1
_PROGRESS_S = 5.0
_CANCEL_S = 2.0


def compare(
    pair: Pair,
    sizes_bytes: Mapping[Table, int],
    reporter: Reporter,
    watch: Callable[[], None] = lambda: None,
) -> dict[Table, Verdict]:
    """Compare the tables, reporting progress; close `pair`, and return each table's verdict.

    `watch` is called several times a second, and may raise to end the comparison. Raises Failed if
    a table is missing or cannot be read, Unreachable, or UnknownOutcome if the replica stays
    behind.
    """
    if not sizes_bytes:
        return {}
    began = time.monotonic()
    results = asyncio.run(_compare(pair, sizes_bytes, reporter, watch))
    for table, result in results.items():
        if result.definitions is None and result.verdict is not Verdict.CHANGING:
            remedy = "Undo its renaming, or use --abort and import again"
            raise Failed(printable(f"the source or the new cluster lacks {table}. {remedy}"))
    reporter.phase(f"compared the checksums of {len(results):,} tables", time.monotonic() - began)
    return {table: result.verdict for table, result in results.items()}


async def _compare(
    pair: Pair, sizes_bytes: Mapping[Table, int], reporter: Reporter, watch: Callable[[], None]
) -> dict[Table, Result]:
    current, shown_at = "waiting for the new cluster to catch up", time.monotonic()

    def advance(progress: Progress) -> None:
        nonlocal current
        current = printable(str(progress))

    async with aclosing(pair):
        comparing = asyncio.create_task(compare_tables(pair, sizes_bytes, advance))
        try:
            while not (await asyncio.wait({comparing}, timeout=_WATCH_S))[0]:
                watch()
                if current and time.monotonic() - shown_at > _PROGRESS_S:
                    reporter.notice(current)
                    current, shown_at = "", time.monotonic()
            return comparing.result()
        finally:
            while comparing.cancel():  # after the first time, psycopg waits for the server
                await asyncio.wait({comparing}, timeout=_CANCEL_S)


def report_still_equal(reporter: Reporter, tables: int) -> None:
    """Tell the user how many tables are known to be still equal, so that the cut-over does not
    compare them again.
    """
    if tables:
        reporter.notice(f"{tables:,} tables were equal, and cannot have diverged since")


def report_earlier_cutover(job: Job) -> None:
    """Tell the user that an earlier `--finish` has cut over, so later writes are missing."""
    job.reporter.notice("an earlier --finish has cut over; later writes are not here")
