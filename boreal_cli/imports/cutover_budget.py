"""Which tables the cut-over compares while writes stall, and the comparison of the others.

Those are read afterwards, in snapshots that both servers took during the stall. The cluster takes
writes by then, so a table that differs can be reported but not copied again.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from typing import TypeVar

from boreal.checksum_budget import split_smallest
from boreal.errors import BorealError, Failed
from boreal_cli.imports.source import Job, note

UNCONFIRMED = "unconfirmed"
"""A key of `Job.notes`: not empty from the cut-over until `compare_deferred` has succeeded."""
BUDGET_BYTES = 128 * 2**20

Table = TypeVar("Table")


def split_by_budget(sizes_bytes: Mapping[Table, int]) -> tuple[list[Table], list[Table]]:
    """The smallest tables, as many as the budget covers, and the other tables."""
    return split_smallest(sizes_bytes, BUDGET_BYTES)


def compare_deferred(
    job: Job, tables: Mapping[str, Table], is_equal: Callable[[Table], bool]
) -> None:
    """Compare the tables beyond the budget, given by name. Failed unless all are equal."""
    if not tables:
        return
    began = time.monotonic()
    job.reporter.notice(f"{job.name} takes writes now; comparing the other {len(tables):,} tables")
    remedy = (
        f"{job.name} no longer follows the source. Repeat --finish to keep it as it is, or --abort "
        "and import again, with --verify before --finish"
    )
    differing, failures = [], []
    for name, table in tables.items():
        try:
            if not is_equal(table):
                differing.append(name)
        except BorealError as error:
            failures.append((name, error.message))
    problems = [note("these tables differ from the source's", differing)] if differing else []
    if failures:
        problems.append(note(f"{failures[0][1]}; not compared", [name for name, _ in failures]))
    if problems:
        raise Failed(". ".join((*map(str, problems), remedy)))
    job.remember({UNCONFIRMED: ""})
    text = f"checksums of the other {len(tables):,} tables are equal"
    job.reporter.phase(text, time.monotonic() - began)


def report_earlier_cutover(job: Job) -> None:
    """Say what a repeated `--finish` cannot make up for."""
    job.reporter.notice("an earlier --finish has cut over; later writes are not here")
    if job.notes.get(UNCONFIRMED):
        job.reporter.notice("WARNING: it found tables that differ, or did NOT compare all of them")
