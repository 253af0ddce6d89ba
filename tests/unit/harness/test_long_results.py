"""Goal: `make long` records only whole passes, and its slices reach every test in turn.

Method: the pure functions, on invented records and junit reports.
"""

from xml.etree import ElementTree

import pytest

from tests import long_results
from tests.long_results import Record, not_passed, stalest, with_results
from tests.support.seeds import SEED_VARIABLE, sample

TEST = "unit/test_a.py::test_it"
EARLIER = Record(9, 0, "passed", "aaa", "2027-01-01T00:00")
SHARED = '<properties><property name="shared_fixtures_s" value="3"/></properties>'


def after(*bodies):
    """The record of a test with two cases, after a run whose cases have these bodies."""
    case = '<testcase classname="tests.unit.test_a" name="test_it[{}]" time="4">{}</testcase>'
    cases = [ElementTree.fromstring(case.format(*each)) for each in enumerate(bodies)]
    return with_results({TEST: EARLIER}, cases, case_counts={TEST: 2}, commit="bbb", now="now")[
        TEST
    ]


def test_a_pass_of_all_cases_is_recorded_with_its_times():
    assert after(SHARED, "") == Record(5, 3, "passed", "bbb", "now")


@pytest.mark.parametrize("bodies", [(), ("",), ("", "<skipped/>")], ids=["none", "half", "skip"])
def test_less_than_that_changes_nothing(bodies):
    assert after(*bodies) == EARLIER


@pytest.mark.parametrize("bodies", [("<failure/>",), ("", "<error/>")])
def test_a_failure_keeps_the_last_pass_but_counts_as_none(bodies):
    record = after(*bodies)
    assert record == EARLIER._replace(result="failed")
    assert not_passed({TEST: record}, {"aaa"}) == {TEST: record}


def test_only_a_pass_on_one_of_the_commits_counts():
    records = {name: EARLIER._replace(commit=name) for name in ("aaa", "bbb", "bbb+")}
    assert list(not_passed(records | {"new": Record()}, {"bbb"})) == ["aaa", "bbb+", "new"]


def test_slices_take_failures_then_new_tests_then_the_oldest_passes():
    records = {
        "unit/recent": Record(100, 0, "passed", "c", "2027-03"),
        "unit/old": Record(60, 40, "passed", "b", "2027-02"),
        "unit/new": Record(seconds=100),
        "unit/failed": Record(100, 0, "failed", "d", "2027-04"),
    }
    taken = []
    for month in range(5, 9):
        (name,) = stalest(records, budget_s=150, jobs=2)
        taken.append(name)
        records[name] = Record(100, 0, "passed", "e", f"2027-0{month}")
    assert taken == ["unit/failed", "unit/new", "unit/old", "unit/recent"]


def test_a_slice_uses_both_cores_and_keeps_the_order_of_the_tests():
    records = {"unit/b": EARLIER, "unit/a": Record(100), "unit/c": Record(100)}
    records["smoke/a"] = Record(100)
    assert list(stalest(records, budget_s=150, jobs=2)) == ["unit/b", "unit/a", "smoke/a"]


def test_a_test_that_is_longer_than_the_slice_still_has_its_turn():
    assert list(stalest({"unit/a": EARLIER, "unit/b": Record(999)}, 60, 2)) == ["unit/b"]


def test_the_committed_file_is_as_make_long_writes_it():
    text = long_results.FILE.read_text()
    assert long_results.to_text(long_results.parse(text)) == text


def test_a_seed_repeats_its_sample_and_all_takes_every_case(monkeypatch):
    def sampled(seed):
        monkeypatch.setenv(SEED_VARIABLE, seed)
        return sample("kills", range(100), 3)

    assert sampled("1") == sampled("1") != sampled("2")
    assert sampled("all") == list(range(100))
