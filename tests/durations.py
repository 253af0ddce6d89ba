"""The recorded durations of the tests, in durations.txt, and the schedule that follows from them.

A line has a name, seconds and a number of cases. The name is one of:

    unit/wal/test_decoder.py::test_it   a slow test, with all its parameters
    unit/wal/test_decoder.py            the file's other tests, and the shared fixtures it sets up
    unit                                a suite's time outside its tests: start and collection
"""

from __future__ import annotations

import heapq
import re
import statistics
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import NamedTuple
from xml.etree.ElementTree import Element

from tests.support.fixture_time import SHARED_FIXTURES_PROPERTY

TESTS = Path(__file__).parent
FILE = TESTS / "durations.txt"
_HEADER = "# Test, seconds, cases. `make durations` writes this file; see tests/durations.py.\n"
_SLOW_S = 2
"""A test that takes at least this long has its own line."""
_TOLERANCE = 0.1
"""A record stays while the new time differs by less than this share, or by `_TOLERANCE_S`."""
_TOLERANCE_S = 0.15
_FEWEST_COMPARED = 3


class Duration(NamedTuple):
    seconds: float
    cases: int


def parse(text: str) -> dict[str, Duration]:
    rows = (line.split() for line in text.splitlines() if line and not line.startswith("#"))
    return {name: Duration(float(seconds), int(cases)) for name, seconds, cases in rows}


def to_text(durations: Mapping[str, Duration]) -> str:
    lines = (f"{name} {s:.1f} {cases}\n" for name, (s, cases) in sorted(durations.items()))
    return _HEADER + "".join(lines)


def load() -> dict[str, Duration]:
    """The committed records, without those of tests that are gone."""
    return {name: each for name, each in parse(FILE.read_text()).items() if _exists(name)}


def _exists(name: str) -> bool:
    file, _, test = name.partition("::")
    if not (TESTS / file).exists():
        return False
    return not test or f"def {test.rpartition('::')[2]}(" in (TESTS / file).read_text()


def file_of(name: str) -> str:
    return name.partition("::")[0]


def name_of(case: Element) -> str:
    """The name of the test of a junit case; of its file, if that could not be collected."""
    dotted = f"{case.get('classname')}.{case.get('name', '').partition('[')[0]}"
    found = re.search(r"\btests\.(.*?\btest_\w+)(.*)", dotted)
    if not found:
        return ""
    return found[1].replace(".", "/") + ".py" + found[2].replace(".", "::")


def shared_fixtures_s(case: Element) -> float:
    """The part of a junit case's time that went to fixtures which it shares with other tests."""
    shared = case.iterfind(f"properties/property[@name='{SHARED_FIXTURES_PROPERTY}']")
    return sum(float(each.get("value", 0)) for each in shared)


def summarize(suite: str, suite_s: float, cases: Iterable[Element]) -> dict[str, Duration]:
    """The records of a suite, from the time that it took and the cases of its junit report."""
    tests: dict[str, Duration] = {}
    records: dict[str, Duration] = {}
    for case in cases:
        name = name_of(case)
        shared_s = shared_fixtures_s(case)
        if name:
            _add(tests, name, Duration(max(0, float(case.get("time", 0)) - shared_s), 1))
            _add(records, file_of(name), Duration(shared_s, 0))
    for name, duration in tests.items():
        _add(records, name if duration.seconds >= _SLOW_S else file_of(name), duration)
    records[suite] = Duration(max(0, suite_s - sum(each.seconds for each in records.values())), 0)
    return records


def _add(records: dict[str, Duration], name: str, more: Duration) -> None:
    seconds, cases = records.get(name, (0, 0))
    records[name] = Duration(seconds + more.seconds, cases + more.cases)


def slowdown(measured: Mapping[str, Duration], recorded: Mapping[str, Duration]) -> float:
    """How many times as long as recorded the median slow test has taken; 1 without such tests."""
    known = (name for name in measured if "::" in name and name in recorded)
    ratios = [measured[name].seconds / recorded[name].seconds for name in known]
    return statistics.median(ratios) if len(ratios) >= _FEWEST_COMPARED else 1.0


def without_noise(
    measured: Mapping[str, Duration], recorded: Mapping[str, Duration]
) -> dict[str, Duration]:
    """`measured`, with the recorded time wherever the two hardly differ. That keeps diffs short."""

    def stable(new: Duration, old: Duration) -> Duration:
        near = abs(new.seconds - old.seconds) <= max(_TOLERANCE_S, _TOLERANCE * old.seconds)
        return new._replace(seconds=old.seconds) if near else new

    return {name: stable(new, recorded.get(name, new)) for name, new in measured.items()}


def elapsed_s(jobs_s: Iterable[float], cores: int = 2) -> float:
    """How long jobs of these durations take, if each starts in turn on the first free core."""
    free_at_s = [0.0] * cores
    for job_s in jobs_s:
        heapq.heapreplace(free_at_s, free_at_s[0] + job_s)
    return max(free_at_s)
