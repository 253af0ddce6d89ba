"""The record of the tests marked `long`, in long.txt, and the slices that follow from it.

A line describes one test with all its parameters. Its columns are the fields of `Record`.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping
from typing import NamedTuple
from xml.etree.ElementTree import Element

from tests.durations import TESTS, elapsed_s, name_of, shared_fixtures_s
from tests.suites import suite_of

FILE = TESTS / "long.txt"
NEVER = "-"
UNCOMMITTED = "+"
"""Follows a commit if the checkout had changes that were not committed."""
_HEADER = (
    "# Test, seconds, seconds of shared fixtures, last result, commit and time of the last pass.\n"
    "# `make long` writes this file; see tests/long_results.py.\n"
)
_SUITE_START_S = 10


class Record(NamedTuple):
    """What is known about a test. The defaults are those of a test that has never run."""

    seconds: float = 20
    fixtures_s: float = 0
    """The time of the shared fixtures that it was the first to need."""
    result: str = NEVER
    commit: str = NEVER
    passed_at: str = NEVER
    """In UTC, as 2027-01-31T12:00."""


def parse(text: str) -> dict[str, Record]:
    rows = (line.split() for line in text.splitlines() if line and not line.startswith("#"))
    return {name: Record(float(own), float(shared), *rest) for name, own, shared, *rest in rows}


def to_text(records: Mapping[str, Record]) -> str:
    lines = ("{} {:.0f} {:.0f} {} {} {}\n".format(name, *records[name]) for name in sorted(records))
    return _HEADER + "".join(lines)


def with_results(
    records: Mapping[str, Record],
    cases: Iterable[Element],
    *,
    case_counts: Mapping[str, int],
    commit: str,
    now: str,
) -> dict[str, Record]:
    """`records`, updated from the cases of a junit report.

    A test has passed only if as many of its cases have as `case_counts` says. One that was
    interrupted or skipped keeps its record, and one that failed keeps its last pass.
    """
    tests = defaultdict(list)
    for case in cases:
        tests[name_of(case)].append(case)
    updated = dict(records)
    for name in tests.keys() & case_counts.keys():
        tags = {child.tag for case in tests[name] for child in case}
        if tags & {"failure", "error"}:
            updated[name] = records.get(name, Record())._replace(result="failed")
        elif "skipped" not in tags and len(tests[name]) == case_counts[name]:
            shared_s = sum(map(shared_fixtures_s, tests[name]))
            own_s = sum(float(case.get("time", 0)) for case in tests[name]) - shared_s
            updated[name] = Record(max(0, own_s), shared_s, "passed", commit, now)
    return updated


def not_passed(records: Mapping[str, Record], commits: Collection[str]) -> dict[str, Record]:
    """The tests that failed last, or whose last pass was on none of these commits."""
    return {
        name: record
        for name, record in records.items()
        if record.result != "passed" or record.commit not in commits
    }


def stalest(records: Mapping[str, Record], budget_s: float, jobs: int) -> dict[str, Record]:
    """The tests that fit into the budget: those that failed, then those longest without a pass.

    The stalest test is always chosen, or one that exceeds the budget by itself would never run.
    """
    chosen: dict[str, Record] = {}
    for name in sorted(records, key=lambda it: _staleness(records[it])):
        with_it = chosen | {name: records[name]}
        if not chosen or elapsed_s(suite_seconds(with_it).values(), jobs) <= budget_s:
            chosen = with_it
    return {name: record for name, record in records.items() if name in chosen}


def _staleness(record: Record) -> tuple[bool, str]:
    return record.result != "failed", record.passed_at


def suite_seconds(records: Mapping[str, Record]) -> dict[str, float]:
    """The time that each suite needs for these tests, the longest first."""
    seconds: dict[str, float] = defaultdict(lambda: _SUITE_START_S)
    for name, record in records.items():
        seconds[suite_of(name)] += record.seconds + record.fixtures_s
    return dict(sorted(seconds.items(), key=lambda item: -item[1]))
