"""Goal: CI and `make test` fit their budgets, and junit reports become short, stable records.

Method: the committed durations are scheduled as the runner would. No test here reads a clock.
"""

from xml.etree import ElementTree

import pytest

from tests import durations
from tests.durations import TESTS, Duration, elapsed_s
from tests.suites import SUITES, suite_of, suite_seconds

MAKE_TEST = ("unit", "unit/aws_api", "unit/warehouse", "smoke")
MAKE_TEST_BUDGET_S = 4 * 60
CI_BUDGET_S = 48 * 60
"""CI is stopped after 90 minutes, and a slow machine takes up to 1.8 times the records."""
SETUP_S = 60
"""What `make setup` adds to CI in a fresh clone. `make check` runs beside `make test`."""


def test_the_recorded_durations_fit_the_budgets():
    recorded = durations.load()
    make_test_s = elapsed_s(suite_seconds(MAKE_TEST, recorded).values())
    others_s = elapsed_s(suite_seconds(set(SUITES) - set(MAKE_TEST), recorded).values())
    remedy = "make tests cheaper or mark some `long`, then run their suites and `make durations`"
    assert make_test_s <= MAKE_TEST_BUDGET_S, remedy
    assert SETUP_S + make_test_s + others_s <= CI_BUDGET_S, remedy


def test_every_test_file_is_in_a_suite():
    files = (str(path.relative_to(TESTS)) for path in TESTS.rglob("test_*.py"))
    assert [file for file in files if not suite_of(file)] == []


def test_records_of_tests_that_are_gone_do_not_count(tmp_path, monkeypatch):
    here = "unit/harness/test_durations.py"
    kept = ("unit", here, f"{here}::test_every_test_file_is_in_a_suite")
    gone = ("unit/test_gone.py", "unit/test_gone.py::test_it", f"{here}::test_every")
    monkeypatch.setattr(durations, "FILE", tmp_path / "durations.txt")
    durations.FILE.write_text(durations.to_text(dict.fromkeys(kept + gone, Duration(1.5, 2))))
    assert durations.load() == dict.fromkeys(kept, Duration(1.5, 2))


def test_a_slow_test_has_a_record_and_its_file_has_the_rest_and_the_shared_fixtures():
    report = ElementTree.fromstring("""<testsuite>
        <testcase classname="tests.unit.test_a" name="test_first" time="10.5">
            <properties><property name="shared_fixtures_s" value="10"/></properties>
        </testcase>
        <testcase classname="tests.unit.test_a" name="test_slow[a.b]" time="1.5"/>
        <testcase classname="tests.unit.test_a" name="test_slow[c]" time="1.5"/>
        <testcase classname="tests.unit.test_a" name="test_quick" time="0.25"/>
    </testsuite>""")
    assert durations.summarize("unit", 15, report) == {
        "unit": (1.25, 0),
        "unit/test_a.py": (10.75, 2),
        "unit/test_a.py::test_slow": (3, 2),
    }


@pytest.mark.parametrize(
    ("attributes", "name"),
    [
        (
            {"classname": "tests.unit.test_a.TestB", "name": "test_c"},
            "unit/test_a.py::TestB::test_c",
        ),
        ({"classname": "", "name": "tests.unit.test_a"}, "unit/test_a.py"),
        ({"classname": "pytest", "name": "internal"}, ""),
        ({}, ""),
    ],
    ids=["method", "collection error", "pytest's error", "interrupted"],
)
def test_the_name_of_a_junit_case(attributes, name):
    assert durations.name_of(ElementTree.Element("testcase", attributes)) == name


def test_a_record_changes_only_if_the_time_differs_clearly():
    recorded = {"same": Duration(10, 1), "slower": Duration(10, 1)}
    measured = {"same": Duration(10.9, 2), "slower": Duration(12, 1), "new": Duration(3, 1)}
    assert durations.without_noise(measured, recorded) == measured | {"same": (10, 2)}


def test_the_machines_speed_is_that_of_the_median_slow_test():
    recorded = {f"test_a.py::test_{n}": Duration(10, 1) for n in range(3)}
    measured = {name: Duration(s, 1) for name, s in zip(recorded, (19, 20, 90), strict=True)}
    assert durations.slowdown(measured | {"test_a.py::test_new": Duration(5, 1)}, recorded) == 2
    assert durations.slowdown(measured, {}) == 1


def test_containers_start_first_and_then_the_longest_suites():
    seconds = {"unit/test_a.py": 5, "unit/aws_api/test_a.py": 6, "unit": 2, "deploy/test_a.py": 1}
    recorded = {name: Duration(each, 1) for name, each in seconds.items()}
    order = suite_seconds(("smoke", "unit/aws_api", "unit", "deploy"), recorded)
    assert list(order.items()) == [("deploy", 1), ("unit", 7), ("unit/aws_api", 6), ("smoke", 0)]
    assert elapsed_s(order.values()) == 7
